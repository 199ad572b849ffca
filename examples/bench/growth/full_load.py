"""Measures a view's first load into the embedded store, and how it grows with history."""

from __future__ import annotations

import itertools
import time
from pathlib import Path

from tondo.examples.bench.growth.orders import (
    CUT,
    FULL_VIEW,
    ORDERS_PER_YEAR,
    SOURCE,
    WINDOWED_VIEW,
    append_day,
    append_year,
)
from tondo.examples.bench.report import Json
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Loads twelve features from one year, and the ten windowed ones from one and four years."""
    one_year, four_years = (_create_lake(folder, entities, years) for years in (1, 4))
    first_load_s = _load(FULL_VIEW, one_year, CUT)
    one_year_s, four_years_s = (_load(WINDOWED_VIEW, lake, CUT) for lake in (one_year, four_years))
    refresh_s = {one_year: 0.0, four_years: 0.0}
    for day, lake in itertools.product(range(3), refresh_s):
        append_day(lake, entities, day)
        refresh_s[lake] += _load(WINDOWED_VIEW, lake, CUT + (day + 1) * DAY)
    events = entities * ORDERS_PER_YEAR
    values = {
        "full_load_events": events,
        "full_load_cpu_us_per_event": round(first_load_s / events * 1e6, 2),
        "full_load_one_year_cpu_s": round(one_year_s, 3),
        "full_load_four_years_cpu_s": round(four_years_s, 3),
    }
    ratios = {
        "full_load_four_years_vs_one": four_years_s / one_year_s,
        "refresh_four_years_vs_one": refresh_s[four_years] / refresh_s[one_year],
    }
    return values, ratios


def _create_lake(folder: Path, entities: int, years: int) -> IcebergLake:
    lake = IcebergLake(folder / f"years-{years}" / "lake")
    lake.create(source_table_spec(SOURCE))
    for years_ago in reversed(range(years)):
        append_year(lake, entities, years_ago)
    return lake


def _load(view: FeatureView, lake: IcebergLake, cut: int) -> float:
    """Materializes a view into a store next to the lake, and returns the CPU seconds."""
    folder = lake.root.parent
    store, start = LmdbStore(folder / "online"), time.process_time()
    materialize(view, lake, store, cut, now=cut, scratch=folder)
    return time.process_time() - start
