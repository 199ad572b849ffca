"""Compares scoring into a table with its bare steps, and a night after a year with the first."""

from __future__ import annotations

import time
from pathlib import Path
from statistics import median

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.examples.bench.nightly.stores import DAYS, FAMILY, generate_sales, write_project
from tondo.examples.bench.report import Json
from tondo.examples.bench.temporary_stores import open_installation

_STORES, _TRAINING_ROWS, _ROUNDS, _COMPARED_NIGHTS = 500, 50_000, 100, 5
_WINDOW_DAYS = 30


def measure_table(folder: Path, rows: int) -> tuple[Json, dict[str, float]]:
    """Scores a table in this process. The baseline calls ``store.write_join``."""
    store = _with_champion(folder / "table", generate_sales(_TRAINING_ROWS, _STORES))
    store.ingest("sales", generate_sales(rows - _TRAINING_ROWS, _STORES, DAYS))
    start_time = time.perf_counter()
    count = store.write_predictions(FAMILY, "lake.sales", "lake.scores")["rows"]
    table_s = time.perf_counter() - start_time

    booster, start_time = store.fitted_model(f"{FAMILY}:1"), time.perf_counter()
    store.write_join(store.read_table("lake.sales"), "demand", folder / "joined.parquet", time="ts")
    join_s = time.perf_counter() - start_time
    joined_rows = pq.read_table(folder / "joined.parquet")
    names = [name for name in joined_rows.column_names if "__" in name]
    columns = [joined_rows[name].to_numpy().astype(np.float32) for name in names]
    scores = booster.inplace_predict(np.column_stack(columns))
    scored_rows = joined_rows.drop_columns(names).append_column("prediction", [scores])
    pq.write_table(scored_rows, folder / "scores.parquet")
    plain_s = time.perf_counter() - start_time
    seconds = {"table_s": table_s, "plain_s": plain_s, "plain_join_s": join_s}
    values = {"scored_rows": count, **{name: round(each, 2) for name, each in seconds.items()}}
    return values, {"scoring_vs_join_xgboost_parquet": table_s / plain_s}


def measure_nights(folder: Path, nights: int, rows: int) -> tuple[Json, dict[str, float]]:
    """Loads and scores ``rows`` every night, and compares the last nights with the first."""
    old_days = DAYS - _WINDOW_DAYS
    # The first night's windows are as full as the last one's, but it has hardly any older rows.
    history = [
        generate_sales(rows, _STORES, 0, old_days),
        generate_sales(_WINDOW_DAYS * rows, _STORES, old_days, _WINDOW_DAYS),
    ]
    store, seconds = _with_champion(folder / "nights", pa.concat_tables(history)), []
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


def _with_champion(folder: Path, sales: pa.Table) -> Store:
    store = local_store(open_installation(folder / "home", {}))
    store.apply(write_project(folder / "project"))
    store.ingest("sales", sales)
    store.train(FAMILY, local=True, rounds=_ROUNDS, early_stopping=0)
    store.promote(f"{FAMILY}:1", force=True, reason="a benchmark")
    return store
