"""Measures the peak private memory of ``tondo train``, relative to the size of its data.

The data's size is rows × features × 8 bytes. The peak includes the join and Python's libraries, but
not mapped files, whose pages the system can reclaim.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa

from tondo.app.client.local import local_store
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import latest_progress
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.report import Json
from tondo.features.durations import DAY
from tondo.features.system.child_process import with_tondo_on_path

_SEED = 2013
_ROWS_PER_ENTITY, _FEATURE_COUNT = 10, 30
_START_TIME = 1_672_531_200_000_000  # 2023-01-01
_POLL_INTERVAL_S = 0.02
_PROJECT_FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n",
    "definitions.py": """
from datetime import datetime

import tondo.features as f

VALUES = ("amount", "discount", "weight")
customer = f.Entity("customer", key="customer_id")
orders = f.Source(
    "orders", table="lake.orders", event_time="ordered_at", event_id="order_id",
    schema={"order_id": str, "customer_id": str, "returned": bool, "ordered_at": datetime}
    | dict.fromkeys(VALUES, float),
)


def build_view(name):
    features = {"last": f.last(f.col(name))}
    for days in (1, 7, 30):
        features[f"count_{days}d"] = f.count().over(f.days(days))
        features[f"sum_{days}d"] = f.sum(f.col(name)).over(f.days(days))
        features[f"mean_{days}d"] = f.mean(f.col(name)).over(f.days(days))
    return f.FeatureView(name, entity=customer, source=orders, features=features)


history = f.FeatureService("history", [build_view(name) for name in VALUES])
""",
    "models/returns/model.py": """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="shop.returns", service="history", rounds=10,
    spine=Spine(table="lake.orders", time="ordered_at", label="returned"),
    split=RollingSplit(train=days(293), validate=days(36), test=days(36)),
)
""",
}


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Trains XGBoost on ten rows per entity, and returns the values and the ratios."""
    project, rows = folder.absolute() / "training-project", entities * _ROWS_PER_ENTITY
    for name, text in _PROJECT_FILES.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    platform = Platform(load_settings(environ={"TONDO_HOME": str(folder / "training-home")}))
    store = local_store(platform)
    store.apply(project)
    store.ingest("orders", _generate_orders(entities, rows))
    peaks, data_bytes = _train(platform.home, project), rows * _FEATURE_COUNT * 8
    values = {
        "training_rows": rows,
        "training_data_mb": round(data_bytes / 1e6, 1),
        "training_peak_mb": round(max(peaks.values()) / 1e6),
        **{f"training_{step}_mb": round(peak / 1e6) for step, peak in peaks.items()},
    }
    return values, {"training_memory_vs_data": max(peaks.values()) / data_bytes}


def _generate_orders(entities: int, rows: int) -> pa.Table:
    rng = np.random.default_rng(_SEED)
    times = _START_TIME + np.sort(rng.integers(0, 365 * DAY, rows))
    amounts = rng.lognormal(3.3, 0.8, rows).round(2)
    return pa.table(
        {
            "order_id": pa.array(10**12 + np.arange(rows)).cast(pa.string()),
            "customer_id": pa.array(10**12 + rng.permutation(rows) % entities).cast(pa.string()),
            "amount": amounts,
            "discount": rng.uniform(0, 10, rows).round(2),
            "weight": rng.uniform(0, 5, rows).round(3),
            "returned": rng.random(rows) < amounts / 150,
            "ordered_at": pa.array(times, pa.timestamp("us", "UTC")),
        }
    )


def _train(home: Home, project: Path) -> Counter[str]:
    """Trains in a new process, and returns its peak private memory in bytes by step."""
    # The caller's settings could point to the servers of a real installation.
    env = {k: v for k, v in os.environ.items() if not k.startswith(("RAY_", "TONDO_"))}
    env = with_tondo_on_path(env | {"TONDO_HOME": str(home.root)})
    command = [sys.executable, "-m", "tondo.app.cli", "train", "shop.returns", "--local"]
    log_path, peaks = project.with_name("training.log"), Counter[str]()
    with (
        log_path.open("wb") as log,
        subprocess.Popen(command, cwd=project, env=env, stdout=log, stderr=log) as child,
    ):
        process = psutil.Process(child.pid)
        while child.poll() is None:
            with suppress(psutil.NoSuchProcess):
                step, memory = _current_step(home), process.memory_info()
                peaks[step] = max(peaks[step], memory.rss - getattr(memory, "shared", 0))
            time.sleep(_POLL_INTERVAL_S)
    if child.returncode:
        raise Unavailable(f"the benchmark's training run failed: {log_path.read_text().strip()}")
    return peaks


def _current_step(home: Home) -> str:
    for run_folder in home.training.glob("*"):
        if progress := latest_progress(run_folder):
            return progress[0].split()[0].rstrip(":")
    return "start"
