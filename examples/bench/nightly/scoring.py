"""Compares scoring into a table with its bare steps, and a night after a year with the first."""

from __future__ import annotations

import time
from pathlib import Path
from statistics import median

import numpy as np
import pyarrow.parquet as pq

from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.app.installation.compose import Platform
from tondo.examples.bench.nightly.stores import DAYS, FAMILY, generate_sales, write_project
from tondo.examples.bench.report import Json
from tondo.examples.bench.temporary_stores import open_installation
from tondo.features.definitions.library import resolve
from tondo.features.offline.join import join_table

_STORES, _TRAINING_ROWS, _ROUNDS, _COMPARED_NIGHTS = 500, 50_000, 100, 5


def measure_table(folder: Path, rows: int) -> tuple[Json, dict[str, float]]:
    """Scores a table in this process. The baseline joins in memory, with the same join."""
    platform, store = _with_champion(folder / "table")
    store.ingest("sales", generate_sales(rows - _TRAINING_ROWS, _STORES, DAYS))
    start_time = time.perf_counter()
    count = store.write_predictions(FAMILY, "lake.sales", "lake.scores")["rows"]
    table_s = time.perf_counter() - start_time

    plan, lake = resolve(platform.library(), "demand"), platform.lake()
    booster, start_time = store.fitted_model(f"{FAMILY}:1"), time.perf_counter()
    sales = lake.scan("lake.sales")
    joined_rows = join_table(plan, lake, sales, time_column="ts")
    join_s = time.perf_counter() - start_time
    columns = [joined_rows[each.column].to_numpy().astype(np.float32) for each in plan.outputs]
    scores = booster.inplace_predict(np.column_stack(columns))
    pq.write_table(sales.append_column("prediction", [scores]), folder / "scores.parquet")
    plain_s = time.perf_counter() - start_time
    seconds = {"table_s": table_s, "plain_s": plain_s, "plain_join_s": join_s}
    values = {"scored_rows": count, **{name: round(each, 2) for name, each in seconds.items()}}
    return values, {"scoring_vs_join_xgboost_parquet": table_s / plain_s}


def measure_nights(folder: Path, nights: int, rows: int) -> tuple[Json, dict[str, float]]:
    """Loads and scores ``rows`` every night, and compares the last nights with the first."""
    store, seconds = _with_champion(folder / "nights", DAYS * rows)[1], []
    store.write_predictions(FAMILY, "lake.sales", "lake.scores")
    for day in range(DAYS, DAYS + nights):
        store.ingest("sales", generate_sales(rows, _STORES, day, 1))
        start_time = time.perf_counter()
        store.write_predictions(FAMILY, "lake.sales", "lake.scores")
        seconds.append(time.perf_counter() - start_time)
    first_s, last_s = median(seconds[:_COMPARED_NIGHTS]), median(seconds[-_COMPARED_NIGHTS:])
    values = {
        "nights": nights,
        "first_night_s": round(first_s, 3),
        "last_night_s": round(last_s, 3),
    }
    return values, {"last_night_vs_first": last_s / first_s}


def _with_champion(folder: Path, rows: int = _TRAINING_ROWS) -> tuple[Platform, Store]:
    store = local_store(platform := open_installation(folder / "home", {}))
    store.apply(write_project(folder / "project"))
    store.ingest("sales", generate_sales(rows, _STORES))
    store.train(FAMILY, local=True, rounds=_ROUNDS, early_stopping=0)
    store.promote(f"{FAMILY}:1", force=True, why="a benchmark")
    return platform, store
