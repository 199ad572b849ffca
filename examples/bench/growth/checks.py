"""Measures the peak memory of a drift check before and after the events grow tenfold."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.training import run_in_process
from tondo.app.monitoring.quality.service.drift import check_drift
from tondo.examples.bench import report
from tondo.examples.bench.report import Json
from tondo.features.durations import DAY
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock

_NOW = 20_000 * DAY
_GROWTH = 10
_ORDERS_PER_CUSTOMER = 10
_MIN_ORDERS = 3_000
"""Enough orders to train the model."""
_PROJECT = {
    "definitions.py": """
from datetime import datetime

import tondo.features as f

customer = f.Entity("customer", key="customer_id")
orders = f.Source(
    "orders", table="lake.orders", event_time="ordered_at", event_id="order_id",
    schema={"order_id": str, "customer_id": str, "amount": float, "discount": float,
            "weight": float, "returned": bool, "ordered_at": datetime},
)


def view(column):
    features = {"last_value": f.last(f.col(column))}
    for days in (1, 7, 30):
        features[f"count_{days}d"] = f.count().over(f.days(days))
        features[f"sum_{days}d"] = f.sum(f.col(column)).over(f.days(days))
        features[f"mean_{days}d"] = f.mean(f.col(column)).over(f.days(days))
    return f.FeatureView(column, entity=customer, source=orders, features=features)


returns = f.FeatureService("returns", [view("amount"), view("discount"), view("weight")])
""",
    "models/returns/model.py": """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="shop.returns", service="returns", rounds=10,
    spine=Spine(table="lake.orders", time="ordered_at", label="returned"),
    split=RollingSplit(train=days(30), validate=days(15), test=days(15)),
)
""",
    "monitor.yaml": """
apiVersion: tondo/v1
kind: Monitor
metadata: {name: drift}
spec: {family: shop.returns}
""",
}


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Checks 30 features for drift, with ``3 * entities`` events and with ten times as many."""
    home, order_count = folder / "checks-home", max(3 * entities, _MIN_ORDERS)
    platform = _open_platform(home)
    _apply_project(platform, folder / "checks-project" / "shop")
    _add_orders(platform, 0, order_count)
    run_in_process(platform, RunRequest("shop.returns", {}, promote=True), lambda *_: None)
    small = report.run_in_new_process(_measure_check, home)
    for step in range(1, _GROWTH):
        _add_orders(platform, step * order_count, order_count)
    large = report.run_in_new_process(_measure_check, home)
    ratio = large["peak_bytes"] / small["peak_bytes"]
    values = {"checks_drift_small": small, "checks_drift_large": large}
    return values, {"checks_drift_memory_at_ten_times_the_events": ratio}


def _open_platform(home: Path) -> Platform:
    return Platform(load_settings(environ={}).model_copy(update={"home": home}), ManualClock(_NOW))


def _apply_project(platform: Platform, folder: Path) -> None:
    for name, text in _PROJECT.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    local_store(platform).apply(folder)


def _add_orders(platform: Platform, first_id: int, count: int) -> None:
    """Appends a year of orders by new customers."""
    random, ids = np.random.default_rng(first_id), np.arange(first_id, first_id + count)
    times = random.integers(_NOW - 365 * DAY, _NOW, count)
    is_big_spender = ids // _ORDERS_PER_CUSTOMER % 2  # gives the model something to learn
    orders = {
        "order_id": _format_ids(pa.array(ids)),
        "customer_id": _format_ids(pa.array(ids // _ORDERS_PER_CUSTOMER)),
        **{
            n: random.lognormal(3 + 2 * is_big_spender, 0.8).round(2)
            for n in ("amount", "discount", "weight")
        },
        "returned": random.random(count) < 0.1 + 0.7 * is_big_spender,
        "ordered_at": pa.array(times, pa.timestamp("us", "UTC")),
    }
    (source,), lake = platform.library().sources(), platform.lake()
    lake.create(source_table_spec(source))
    lake.append(source.table, pa.table(orders))


def _format_ids(ids: pa.Array) -> pa.Array:
    return pc.utf8_lpad(ids.cast(pa.string()), 13, "0")


def _measure_check(home: Path) -> Json:
    platform, window = _open_platform(home), (_NOW - 30 * DAY, _NOW)
    result, usage = report.measure(
        lambda: check_drift(platform, "drift", window, lambda *_: None), _private_bytes
    )
    return {
        "events": platform.lake().describe("lake.orders").rows,
        "rows_compared": result.rows,
        "cpu_seconds": round(usage.cpu_s, 2),
        "peak_bytes": usage.peak_memory_bytes,
    }


def _private_bytes() -> int:
    """Returns resident memory without mapped files, which the system can reclaim at any time."""
    memory = psutil.Process().memory_info()
    return int(memory.rss - getattr(memory, "shared", 0))
