"""A model whose features and labels both come from derived tables."""

import random
import warnings
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow.parquet as pq

import tondo
from tondo.features.online.reader import FeatureReader
from tondo.training.package import load_package

DAY = timedelta(days=1)
TODAY = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
KEYS = [f"customer-{number}" for number in range(6)]
DEFINITIONS = """from tondo.features import *
customer = Entity("customer", key="cid")
orders = Source("orders", table="lake.orders", event_time="ts",
    schema={"cid": str, "ts": "time", "amount": int})
returns = Source("returns", table="lake.returns", event_time="back",
    schema={"cid": str, "ts": "time", "back": "time"})
clean = Source("clean", table="lake.clean", event_time="ts", derived=Select(
    "SELECT cid, ts, amount * 1 AS x FROM orders", inputs=[orders], lookback=0))
examples = Source("examples", table="lake.examples", event_time="ts", available_at="known",
    derived=Select("SELECT o.cid, o.ts, o.ts + INTERVAL 3 DAY AS known, back IS NOT NULL AS y "
    "FROM orders o LEFT JOIN returns r USING (cid, ts)", inputs=[orders, returns]))
v = FeatureView("v", entity=customer, source=clean, features={"x": sum(col("x"))})
svc = FeatureService("svc", [v])
"""
MODEL = """from definitions import *
from tondo.training import CanvasModel, RollingSplit, Spine
MODEL = CanvasModel(family="p.m", service="svc", rounds=3, spine={},
    split=RollingSplit(train=days(20), validate=days(5), test=days({})))
"""
SPINE = 'Spine(examples, label="y", label_known_at="known")'


def is_returned(ts: datetime) -> bool:
    return ts.second % 2 == 1


class LineageShop:
    """Has the orders up to 30 days ago, and their returns up to 36 days ago."""

    def __init__(
        self, folder: Path, *edits: tuple[str, str], spine: str = SPINE, test_days: int = 5
    ) -> None:
        self.folder, self.project, self.text = folder, folder / "p", DEFINITIONS
        self.random, self.orders = random.Random(0), []
        self.open()
        (self.project / "models/m").mkdir(parents=True)
        (self.project / "models/m/model.py").write_text(MODEL.format(spine, test_days))
        (self.project / "project.yaml").write_text(
            "{apiVersion: tondo/v1, kind: Project, metadata: {name: p}}"
        )
        self.edit(*edits)
        self.load(80, 30)
        returned = (row for row in self.orders if is_returned(row["ts"]))
        rows = [{"cid": row["cid"], "ts": row["ts"], "back": row["ts"] + DAY} for row in returned]
        self.store.ingest("returns", [row for row in rows if row["back"] < TODAY - 36 * DAY])

    def open(self) -> None:
        self.store = tondo.open(self.folder / "home")
        self.platform = self.store._transport.platform

    def edit(self, *edits: tuple[str, str], apply: bool = True):
        for old, new in edits:
            assert old in self.text, old
            self.text = self.text.replace(old, new)
        (self.project / "definitions.py").write_text(self.text)
        return self.store.apply(self.project) if apply else None

    def load(self, since: int, until: int, step: int = 1) -> None:
        """Loads orders between two numbers of days ago. With a ``step`` of 2, none is returned."""
        seconds = self.random.sample(range(0, (since - until) * 86_400, step), 12 * (since - until))
        rows = [
            {
                "cid": self.random.choice(KEYS),
                "ts": TODAY - since * DAY + timedelta(seconds=second),
                "amount": self.random.randrange(1, 1_000),
            }
            for second in seconds
        ]
        self.store.ingest("orders", rows)
        self.orders = [*self.orders, *rows]

    def derive(self, name: str = "clean"):
        return self.store.derive(name, skip_check=True)

    def train(self):
        """Derives both tables, and makes a new champion."""
        self.derive(), self.derive("examples")
        result = self.store.train("p.m", local=True)
        self.store.promote(f"p.m:{result['version']}", reason="test", force=True)
        return result

    def training_rows(self) -> list[dict]:
        name = self.store.model("p.m@champion")["lineage"]["training_set"]
        return pq.read_table(self.store.training_set(name)["data"]).to_pylist()

    def package(self):
        digest = self.store.model("p.m@champion")["digest"]
        return load_package(self.platform.artifacts().path(digest), digest)

    def online(self):
        """Reads the champion's features of all customers."""
        clock = self.platform.clock
        reader = FeatureReader(self.package().plan, self.platform.online(), cache_us=0, clock=clock)
        return reader.read([{"cid": key} for key in KEYS], [clock.now()] * len(KEYS))

    def export(self):
        self.store.export_model("p.m@champion", self.folder / "m.tondo", features="all")
        with warnings.catch_warnings(action="ignore"):  # the labels are noise, so gates fail
            return tondo.load(self.folder / "m.tondo")
