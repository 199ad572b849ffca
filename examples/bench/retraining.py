"""Times one experiment in a notebook: changing a feature and training again.

The model predicts churn for weekly rows of customers, from 24 features in three views. The baseline
keeps the labels and the other views in memory. It joins the changed view, fits XGBoost with the
same rows, parameters, threads and early stopping, computes the test AUC, and logs the run to MLflow
on SQLite. It names the model's requirements, which MLflow would take seconds to infer.
"""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import xgboost

from tondo import features as f
from tondo.app.client.local import local_store
from tondo.app.client.store import Store
from tondo.examples.bench.cpu import descendants_cpu_seconds
from tondo.examples.bench.temporary_stores import open_installation
from tondo.examples.demo.plain import fit_booster
from tondo.features.offline.retrieval.splits import select_split
from tondo.features.offline.training_set import TrainingSet, list_training_sets
from tondo.features.system.telemetry import disable_telemetry
from tondo.training import CanvasModel, Label, RollingSplit, Spine
from tondo.training.rows.spine import LABEL
from tondo.training.scoring.scores import auc

ROW_COUNT = 50_000
BASELINE = "a join of the changed view, and a plain XGBoost fit that is logged to MLflow"
_TRAIN_WEEKS, _VALIDATE_WEEKS, _TEST_WEEKS = 17, 4, 4
_HISTORY_DAYS = 330
_PARAMETERS = {"max_depth": 6, "learning_rate": 0.1}

_CUSTOMER = f.Entity("customer", key="customer_id", type=int)
_ORDERS = f.Source(
    "orders",
    table="lake.orders",
    event_time="at",
    schema={"customer_id": int, "at": datetime, "amount": float, "items": int},
)


class _Timing(NamedTuple):
    seconds: float
    cpu_s: float
    auc: float


def compare_retraining(rows: int, seed: int, repeats: int = 5) -> dict[str, float]:
    """Returns the median times of alternating repeats, after a first training on each side.

    Call it in a process of its own, since it changes MLflow's global settings.
    """
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as temp_dir:
        platform = open_installation(Path(temp_dir, "home"), {})
        store = local_store(platform)
        store.ingest(_ORDERS, _generate_orders(rows, seed))
        first = _measure(partial(_train, store), 0)
        (training_set,) = list_training_sets(platform.home.training_sets)
        baseline = _Baseline.create(store, training_set, Path(temp_dir))
        baseline.train(0)
        pairs = [
            (_measure(partial(_train, store), number), _measure(baseline.train, number))
            for number in range(1, repeats + 1)
        ]
    values = {"retrain_rows": training_set.rows, "first_train_s": first.seconds}
    for name, timings in zip(("retrain", "plain_retrain"), zip(*pairs, strict=True), strict=True):
        values[f"{name}_s"] = statistics.median(each.seconds for each in timings)
        values[f"{name}_cpu_s"] = statistics.median(each.cpu_s for each in timings)
        values[f"{name}_auc"] = statistics.median(each.auc for each in timings)
    return {name: round(value, 3) for name, value in values.items()}


def _generate_orders(rows: int, seed: int) -> pa.Table:
    """Returns the orders of customers who buy at their own rates, and less before they leave."""
    rng = np.random.default_rng(seed)
    count = rows // (_TRAIN_WEEKS + _VALIDATE_WEEKS + _TEST_WEEKS)
    customers = np.repeat(np.arange(count), rng.integers(15, 120, count))
    days = rng.uniform(0, _HISTORY_DAYS, len(customers))
    interest = np.clip((rng.uniform(150, 900, count)[customers] - days) / 90, 0, 1)
    items = 1 + rng.poisson(1 + 4 * interest)
    start = int(datetime(2024, 1, 1, tzinfo=UTC).timestamp())
    orders = {
        "customer_id": customers,
        "at": pa.array(start + (days * 86_400).astype(np.int64), pa.timestamp("s", "UTC")),
        "amount": np.round(items * rng.lognormal(2, 0.5, len(customers)), 2),
        "items": items,
    }
    return pa.table(orders).filter(rng.random(len(customers)) < interest).sort_by("at")


def _define_views(experiment: int) -> list[f.FeatureView]:
    """Returns the views. One window of the first differs in each experiment."""
    amount, items = f.col("amount"), f.col("items")
    aggregations = {
        "buying": {"orders": f.count(), "spent": f.sum(amount)},
        "prices": {"mean": f.mean(amount), "max": f.max(amount)},
        "baskets": {"items": f.sum(items), "mean": f.mean(items)},
    }
    features = {
        view: {f"{n}_{d}d": a.over(f.days(d)) for n, a in each.items() for d in (7, 14, 30, 90)}
        for view, each in aggregations.items()
    }
    del features["buying"]["orders_30d"]
    features["buying"]["recent_orders"] = f.count().over(f.days(30 + experiment))
    return [
        f.FeatureView(name, entity=_CUSTOMER, source=_ORDERS, features=each)
        for name, each in features.items()
    ]


def _define_model(experiment: int) -> CanvasModel:
    churned = Label(_ORDERS, f.count() == 0, within=f.days(14), on=_CUSTOMER)
    return CanvasModel(
        "bench.churn",
        service=_define_views(experiment),
        spine=Spine(_ORDERS, every=f.days(7), active_within=f.days(365), label=churned),
        split=RollingSplit(
            f.days(7 * _TRAIN_WEEKS), f.days(7 * _VALIDATE_WEEKS), f.days(7 * _TEST_WEEKS)
        ),
        parameters=_PARAMETERS,
    )


def _train(store: Store, experiment: int) -> float:
    return float(store.train(_define_model(experiment))["value"] or 0)


@dataclass(frozen=True, slots=True)
class _Baseline:
    """The experiment without Tondo's training. ``rows`` has the labels and the unchanged views."""

    store: Store
    training_set: TrainingSet
    rows: pa.Table

    @classmethod
    def create(cls, store: Store, training_set: TrainingSet, folder: Path) -> _Baseline:
        disable_telemetry()
        import mlflow

        mlflow.set_tracking_uri(f"sqlite:///{folder}/mlflow.db")
        mlflow.create_experiment("churn", str(folder / "artifacts"))
        mlflow.set_experiment("churn")
        rows = training_set.table()
        changed_columns = [name for name in rows.column_names if name.startswith("buying__")]
        return cls(store, training_set, rows.drop_columns(changed_columns))

    def train(self, experiment: int) -> float:
        import mlflow

        model, views = _define_model(experiment), _define_views(experiment)
        keys, rows = ["customer_id", model.spine.time], self.rows
        joined = self.store.join(rows.select(keys), views[0], time=model.spine.time)
        for name in joined.drop_columns(keys).column_names:
            rows = rows.append_column(name, joined[name])
        columns = [f"{view.name}__{name}" for view in views for name in view.features]

        def read(split: str) -> tuple[np.ndarray, np.ndarray]:
            part = select_split(rows, model.spine.time, self.training_set.splits[split])
            matrix = np.column_stack([part[name].to_numpy() for name in columns])
            return matrix, part[LABEL].to_numpy()

        threads = model.resources.cpus
        parameters = {"objective": model.objective, "eval_metric": "logloss", "nthread": threads}
        parameters |= model.parameters
        matrices = (
            xgboost.QuantileDMatrix(*read("train"), nthread=threads),
            xgboost.DMatrix(*read("validate"), nthread=threads),
        )
        with mlflow.start_run():
            booster = fit_booster(matrices, parameters, model.rounds, model.early_stopping)
            booster, (matrix, labels) = booster[: booster.best_iteration + 1], read("test")
            value = auc(labels, booster.inplace_predict(matrix)) or 0.0
            mlflow.log_params(parameters)
            mlflow.log_metrics({"auc": value})
            mlflow.xgboost.log_model(booster, name="model", pip_requirements=["xgboost"])
        return value


def _measure(train: Callable[[int], float], experiment: int) -> _Timing:
    cpu_before, start = _cpu_seconds(), time.perf_counter()
    value = train(experiment)
    return _Timing(time.perf_counter() - start, _cpu_seconds() - cpu_before, value)


def _cpu_seconds() -> float:
    return time.process_time() + descendants_cpu_seconds()
