"""Measures a view's first load into the embedded store, and how it grows with history.

Each customer has ten orders a year, with event ids.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.examples.bench.report import Json
from tondo.features import Entity, FeatureView, Source, col, count, days, last, mean
from tondo.features import sum as total
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.staged_join import Result, Work, run_sequentially
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize

_ORDERS_PER_YEAR = 10
_YEAR, _CUT = days(365), days(20_000)
_FILE_ROWS = 250_000
_SHOPS = ("books", "tools", "food", "toys", "garden", "music", "sport", "shoes")

_SOURCE = Source(
    "orders",
    table="lake.orders",
    event_time="at",
    event_id="order_id",
    schema={"order_id": str, "customer_id": str, "shop": str, "amount": float, "at": "time"},
)
_TOTALS = {"count": count(), "sum": total(col("amount")), "mean": mean(col("amount"))}
_WINDOWS = {
    f"{name}_{length}d": aggregation.over(days(length))
    for length in (1, 7, 30)
    for name, aggregation in _TOTALS.items()
} | {"by_shop_30d": total(col("amount")).over(days(30)).by("shop")}
_WINDOWED_VIEW = FeatureView(
    "orders", entity=Entity("customer", key="customer_id"), source=_SOURCE, features=_WINDOWS
)
_FULL_VIEW = replace(
    _WINDOWED_VIEW,
    features=_WINDOWS | {"last_amount": last(col("amount")), "last_shop": last(col("shop"))},
)


class _LoadCost(NamedTuple):
    cpu_s: float
    task_cpu_s: float


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Loads twelve features from one year, and the ten windowed ones from one and four years."""
    lake = IcebergLake(folder / "full-load-lake")
    lake.create(source_table_spec(_SOURCE))
    _append_year(lake, entities, 0)
    first_load = _load(_FULL_VIEW, lake, folder / "full-load-first")
    one_year = _load(_WINDOWED_VIEW, lake, folder / "full-load-one-year")
    for years_ago in (1, 2, 3):
        _append_year(lake, entities, years_ago)
    four_years = _load(_WINDOWED_VIEW, lake, folder / "full-load-four-years")
    events = entities * _ORDERS_PER_YEAR
    values = {
        "full_load_events": events,
        "full_load_cpu_us_per_event": round(first_load.cpu_s / events * 1e6, 2),
        "full_load_one_year_cpu_s": round(one_year.cpu_s, 3),
        "full_load_four_years_cpu_s": round(four_years.cpu_s, 3),
    }
    ratios = {
        "full_load_four_years_vs_one": four_years.cpu_s / one_year.cpu_s,
        "full_load_caller_share": 1 - first_load.task_cpu_s / first_load.cpu_s,
    }
    return values, ratios


def _load(view: FeatureView, lake: IcebergLake, folder: Path) -> _LoadCost:
    stage_seconds = []

    def run(stage: str, task: Callable[[Work], Result], work: Sequence[Work]) -> list[Result]:
        stage_start = time.process_time()
        results = run_sequentially(stage, task, work)
        stage_seconds.append(time.process_time() - stage_start)
        return results

    store = LmdbStore(folder / "online")
    start = time.process_time()
    materialize(view, lake, store, _CUT, now=_CUT, run=run, scratch=folder)
    return _LoadCost(time.process_time() - start, sum(stage_seconds))


def _append_year(lake: IcebergLake, entities: int, years_ago: int) -> None:
    """Appends a year of orders in time order, one file at a time."""
    rng, events = np.random.default_rng(years_ago), entities * _ORDERS_PER_YEAR
    customers = rng.permutation(events) % entities
    year_start = _CUT - (years_ago + 1) * _YEAR
    for start in range(0, events, _FILE_ROWS):
        rows = np.arange(start, min(start + _FILE_ROWS, events))
        orders = {
            "order_id": _format_ids("o", years_ago * events + rows),
            "customer_id": _format_ids("c", customers[rows]),
            "shop": pa.array(_SHOPS).take(rng.integers(0, len(_SHOPS), len(rows))),
            "amount": np.round(rng.lognormal(3.3, 0.8, len(rows)), 2),
            "at": pa.array(year_start + rows * (_YEAR // events), pa.timestamp("us", tz="UTC")),
        }
        lake.append(_SOURCE.table, pa.table(orders))


def _format_ids(prefix: str, numbers: npt.NDArray[np.int64]) -> pa.Array:
    digits = pc.utf8_lpad(pa.array(numbers).cast(pa.string()), 12, "0")
    return pc.binary_join_element_wise(prefix, digits, "")
