"""What a user does from a laptop, on a cluster whose head has no CPUs and shares no disk.

``create_project`` comes first. ``join_large`` and ``derive_tables`` need ``load_large``.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow import csv

from tests.support.offline import OFFLINE_ENV, offline_home
from tests.support.paths import ROOT

FAMILY = "shop.returns"
_CLICKS, _CUSTOMERS = 1_000_000, 100
_TIMEOUT_S = 900
_DEFINITIONS = """
clicks = f.Source(
    "clicks",
    table="lake.clicks",
    event_time="clicked_at",
    schema={"customer_id": str, "page": str, "seconds": int, "clicked_at": datetime},
)

@f.function
def doubled(seconds: int) -> int:
    return 2 * seconds

clicking = f.FeatureView(
    "clicking",
    entity=customer,
    source=clicks,
    features={"seconds_7d": f.sum(doubled(f.col("seconds"))).over(f.days(7))},
)
long_clicks = f.Source(
    "long_clicks",
    table="lake.long_clicks",
    event_time="clicked_at",
    derived=f.Select(
        "SELECT customer_id, clicked_at FROM clicks WHERE seconds = 9", inputs=[clicks]
    ),
)

def drop_order_ids(returns):
    return returns.drop_columns(["order_id"])

return_times = f.Source(
    "return_times",
    table="lake.return_times",
    event_time="returned_at",
    derived=f.RayData(drop_order_ids, inputs=[returns]),
)
"""
_STEPS = """
from dataclasses import replace
from tondo.app.installation.compose import open_platform
from tondo.training import Resources, steps

def prepare(context):
    assert not any(open_platform().home.training.glob("*")), "this is the head"
    return steps.prepare(context)

def evaluate(context, dataset, package):
    assert not any(open_platform().home.training.glob("*")), "this is the head"
    return steps.evaluate(context, dataset, package)

MODEL = replace(MODEL, prepare=prepare, evaluate=evaluate, rounds=10, report_every=5)
"""
_CALL = """
import os, orjson, tondo
from datetime import UTC, datetime
store = tondo.connect(os.environ["TONDO_URL"], os.environ["TONDO_API_KEY"])
print(orjson.dumps({}).decode())
"""


@dataclass(frozen=True)
class Laptop:
    """A machine that knows only the platform's URL and a key. ``variables`` may name a CA."""

    url: str
    key: str
    folder: Path
    variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def project(self) -> Path:
        """The project's folder, in which commands run."""
        return self.folder / "shop"

    def run(self, *command: str, fails: bool = False) -> str:
        """Returns a command's output, or its error message if it ``fails`` as expected."""
        self.project.mkdir(parents=True, exist_ok=True)
        offline_home(self.folder)
        environment = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": str(self.folder),
            "TONDO_URL": self.url,
            "TONDO_API_KEY": self.key,
            "RAY_API_SERVER_ADDRESS": self.url,
            "RAY_JOB_HEADERS": orjson.dumps({"Authorization": f"Bearer {self.key}"}).decode(),
            **OFFLINE_ENV,
            **self.variables,
        }
        result = subprocess.run(
            command, cwd=self.project, env=environment,
            capture_output=True, text=True, timeout=_TIMEOUT_S, check=False,
        )  # fmt: skip
        assert bool(result.returncode) == fails, f"{command}\n{result.stdout}\n{result.stderr}"
        return " ".join(result.stderr.split()) if fails else result.stdout

    def tondo(self, *arguments: str) -> Any:
        """Returns the result of a ``tondo`` command."""
        return orjson.loads(self.run("tondo", *arguments, "-o", "json"))

    def call(self, expression: str) -> Any:
        """Evaluates Python in which ``store`` comes from ``tondo.connect``."""
        return orjson.loads(self.run("python", "-c", _CALL.format(expression)))


def create_project(laptop: Laptop) -> None:
    """Applies the starter project, with steps that fail on the head, and loads its small tables."""
    laptop.run("env", "-u", "TONDO_URL", "tondo", "init", str(laptop.project))
    for name, text in (("definitions.py", _DEFINITIONS), ("models/returns/model.py", _STEPS)):
        with (laptop.project / name).open("a") as file:
            file.write(text)
    laptop.run("tondo", "apply", ".", "--yes")
    laptop.call("[store.ingest(name, f'data/{name}.csv') for name in ('orders', 'returns')]")
    # Trainings upload the project, and an erasure would report these files as left.
    (laptop.project / "data").rename(laptop.folder / "data")


def load_large(laptop: Laptop) -> None:
    """Uploads and loads 300 MB: a Parquet file, and a compressed CSV file with the last rows."""
    numbers, start = np.arange(_CLICKS), datetime.now(UTC) - timedelta(days=2)
    times = pa.array(int(start.timestamp()) + numbers // 100, pa.timestamp("s", "UTC"))
    rows = pa.table(
        {
            "customer_id": pa.array([f"c{n}" for n in range(_CUSTOMERS)]).take(
                numbers % _CUSTOMERS
            ),
            "page": pa.repeat("/" * 280, _CLICKS),
            "seconds": numbers % 10,
            "clicked_at": times,
        }
    )
    (folder := laptop.folder / "clicks").mkdir()
    options = {"compression": "none", "use_dictionary": False, "row_group_size": 100_000}
    pq.write_table(rows[:-100], folder / "a.parquet", **options)
    with pa.output_stream(folder / "b.csv.gz") as file:
        csv.write_csv(rows[-100:], file)
    assert (folder / "a.parquet").stat().st_size > 300_000_000
    assert laptop.call(f"store.ingest('clicks', {str(folder)!r})")["rows"] == _CLICKS
    shutil.rmtree(folder)


def join_large(laptop: Laptop) -> None:
    """Joins and materializes a million events through a Python function."""
    rows = "[{'customer_id': 'c3', 'event_time': datetime.now(UTC)}]"
    (row,) = laptop.call(f"store.join({rows}, 'clicking:seconds_7d').to_pylist()")
    assert [*row.values()][-1] == 2 * 3 * _CLICKS // _CUSTOMERS
    assert laptop.call("store.materialize('clicking')")["keys"] == _CUSTOMERS


def derive_tables(laptop: Laptop) -> None:
    """Derives one table with SQL and one with Ray Data."""
    table = laptop.call("store.derive('long_clicks')")
    assert table["rows"] == _CLICKS // 10
    table = laptop.call("store.derive('return_times', skip_check=True)")
    assert table["rows"] == csv.read_csv(laptop.folder / "data" / "returns.csv").num_rows


def train_with_ray_job(laptop: Laptop) -> None:
    """Trains and promotes a version with Ray's own client."""
    command = "tondo", "train", FAMILY, "--promote", "-o", "json"
    output = laptop.run("ray", "job", "submit", "--working-dir", ".", "--", *command)
    assert '"promoted":true' in output.replace(" ", ""), output


def train_with_step_resources(laptop: Laptop, worker_cpus: int) -> None:
    """Trains in a step that takes a whole worker, and sees a step that fits nowhere refused."""
    file = laptop.project / "models" / "returns" / "model.py"
    code = file.read_text()
    change = "MODEL = replace(MODEL, rounds=8, step_resources=dict(train=Resources(cpus={})))"
    try:
        file.write_text(code + change.format(worker_cpus))
        assert laptop.tondo("train", FAMILY)["version"]
        file.write_text(code + change.format(999))
        assert "999 CPUs, which no node has" in laptop.run("tondo", "train", FAMILY, fails=True)
    finally:
        file.write_text(code)


def tune(laptop: Laptop, method: str = "pbt", trials: int = 4) -> None:
    """Searches for a parameter, and registers the best model."""
    options = "--search", method, "--trials", str(trials), "--set", "eta=0.1..0.3"
    assert laptop.tondo("tune", FAMILY, *options)["version"]


def backtest(laptop: Laptop) -> None:
    """Trains and scores a few folds."""
    assert laptop.call(f"store.backtest({FAMILY!r}, every='7d', project='.')")["on_ray"]
