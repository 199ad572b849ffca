"""Compares a model with 500 partitions with a loop of XGBoost fits, and with a single model.

The loop gets the joined rows, and has the same parameters, early stopping and one thread. Tondo's
training also fits the global model. Its whole run adds the join, the comparison of each partition
with the global model, the package, its validation and the evaluation. The single model has as
many trees as a typical partition.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np
import psutil
import pyarrow as pa
import xgboost

import tondo
from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.examples.bench.nightly.stores import (
    DAYS,
    FAMILY,
    PARAMETERS,
    TRAIN_DAYS,
    VALIDATION_DAYS,
    VALUES,
    generate_sales,
    write_project,
)
from tondo.examples.bench.report import Json
from tondo.examples.bench.temporary_stores import open_installation
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY
from tondo.features.offline.join import join_table

_ROWS_PER_STORE, _ROUNDS, _PATIENCE = 2_000, 300, 20
_REQUESTS, _REPEATS = 2_000, 7


def measure(folder: Path, stores: int) -> tuple[Json, dict[str, float]]:
    """Trains on this many stores, and returns the values and the ratios."""
    platform = open_installation(folder / "partitions-home", {})
    store, start = local_store(platform), platform.clock.now() - DAYS * DAY
    sales = generate_sales(stores * _ROWS_PER_STORE, stores, start=start)
    store.apply(write_project(folder / "partitions-project"))
    store.ingest("sales", sales)
    store.train(FAMILY, local=True, rounds=1)  # starts the processes that check models
    with _cpu_seconds() as run_s:
        run = store.train(FAMILY, local=True, partition_by="store_id")
    boosters = [each for value, each in store.fitted_model(run).items() if value is not None]
    rounds = round(median(each.num_boosted_rounds() for each in boosters))
    single = store.train(FAMILY, local=True, rounds=rounds, early_stopping=0)
    plan = resolve(platform.library(), "demand")
    rows = join_table(plan, platform.lake(), sales, time_column="ts")
    with _cpu_seconds() as loop_s:
        _fit_in_a_loop(rows, [output.column for output in plan.outputs])
    step_s = run["trainingSeconds"]
    single_us, partitioned_us = _time_predictions(store, folder, [single, run], sales)
    values = {
        "partitions": stores,
        "partitions_with_a_model": int((store.partitions(run).model == "own").sum()),
        "rmse_single": single["metrics"]["rmse"],
        "rmse_partitioned": run["metrics"]["rmse"],
        "loop_cpu_s": round(loop_s[0], 2),
        "training_s": round(step_s, 2),
        "whole_run_cpu_s": round(run_s[0], 2),
        "prediction_single_us": round(single_us, 1),
        "prediction_partitioned_us": round(partitioned_us, 1),
    }
    return values, {
        "training_partitions_vs_loop": step_s / loop_s[0],
        "whole_run_vs_loop": run_s[0] / loop_s[0],
        "partitioned_vs_single_prediction": partitioned_us / single_us,
    }


@contextmanager
def _cpu_seconds() -> Iterator[list[float]]:
    """Yields a list that gets the CPU time of this process and its children."""

    def read() -> float:
        processes = [psutil.Process(), *psutil.Process().children(recursive=True)]
        return float(sum(sum(each.cpu_times()[:4]) for each in processes))

    result, start = list[float](), read()
    yield result
    result.append(read() - start)


def _fit_in_a_loop(rows: pa.Table, columns: list[str]) -> list[xgboost.Booster]:
    frame, models = rows.to_pandas(), []
    frame["day"] = (frame.ts - frame.ts.min()).dt.days
    for _, sales in frame[frame.day < TRAIN_DAYS + VALIDATION_DAYS].groupby("store_id"):
        train, validate = (
            xgboost.DMatrix(part[columns].to_numpy(), part.units.to_numpy(), nthread=1)
            for part in (sales[sales.day < TRAIN_DAYS], sales[sales.day >= TRAIN_DAYS])
        )
        options: Any = {"early_stopping_rounds": _PATIENCE, "verbose_eval": False}
        parameters = {**PARAMETERS, "nthread": 1}
        models.append(xgboost.train(parameters, train, _ROUNDS, evals=[(validate, "v")], **options))
    return models


def _time_predictions(store: Store, folder: Path, runs: list[Any], sales: pa.Table) -> list[float]:
    """Returns each model's µs per request, for stores in random order."""
    store.materialize("selling")
    requests = [
        ({"store_id": row["store_id"]}, {name: row[name] for name in VALUES})
        for row in sales[-_REQUESTS:].to_pylist()
    ]
    models = []
    for index, run in enumerate(runs):
        store.export_model(run, folder / f"{index}.tondo", features="all")
        models.append(tondo.load(folder / f"{index}.tondo"))
    seconds = np.empty((_REPEATS, len(models)))
    for repeat, index in np.ndindex(seconds.shape):
        start_time = time.perf_counter()
        for keys, fields in requests:
            models[index].predict(keys, request=fields)
        seconds[repeat, index] = time.perf_counter() - start_time
    return [float(median(each)) * 1e6 / len(requests) for each in seconds.T]
