"""Measures a view's first load into the embedded store, and how it grows with history."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from tondo.examples.bench.growth.orders import (
    CUT,
    FULL_VIEW,
    ORDERS_PER_YEAR,
    SOURCE,
    WINDOWED_VIEW,
    append_year,
)
from tondo.examples.bench.report import Json
from tondo.features import FeatureView
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.staged_join import Result, Work, run_sequentially
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize


class _LoadCost(NamedTuple):
    cpu_s: float
    task_cpu_s: float


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Loads twelve features from one year, and the ten windowed ones from one and four years."""
    lake = IcebergLake(folder / "full-load-lake")
    lake.create(source_table_spec(SOURCE))
    append_year(lake, entities, 0)
    first_load = _load(FULL_VIEW, lake, folder / "full-load-first")
    one_year = _load(WINDOWED_VIEW, lake, folder / "full-load-one-year")
    for years_ago in (1, 2, 3):
        append_year(lake, entities, years_ago)
    four_years = _load(WINDOWED_VIEW, lake, folder / "full-load-four-years")
    events = entities * ORDERS_PER_YEAR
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
    materialize(view, lake, store, CUT, now=CUT, run=run, scratch=folder)
    return _LoadCost(time.process_time() - start, sum(stage_seconds))
