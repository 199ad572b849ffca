"""Compares a backtest of twelve weeks with one join and twelve plain XGBoost trainings.

Both train on the same rows with the same parameters and one thread. The baseline only joins and
trains. The backtest also scores three models per week and computes their intervals.

The first ratio is for equal numbers of rounds. With early stopping, Tondo trains more rounds than
plain XGBoost, because it stops only at a checkpoint.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import numpy as np
import pyarrow as pa
import xgboost

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.times import parse_time
from tondo.examples.bench.report import Json
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY
from tondo.features.offline.join import join_table
from tondo.training.backtest.results import BacktestResult, BacktestRows

SEED = 2013
_START_TIME = 1_672_617_600_000_000  # Monday, 2023-01-02
_HISTORY_DAYS, _PERIODS, _ROWS_PER_CUSTOMER = 308, 12, 50
_PARAMETERS = {"max_depth": 6, "eta": 0.05}
_ROUNDS, _MAX_ROUNDS, _PATIENCE = 150, 300, 20
_PROJECT_FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n",
    "definitions.py": """
from datetime import datetime

import tondo.features as f

VALUES = ("amount", "discount", "weight")
customer = f.Entity("customer", key="customer_id")
orders = f.Source(
    "orders", table="lake.orders", event_time="ordered_at",
    schema={"customer_id": str, "returned": bool, "ordered_at": datetime}
    | dict.fromkeys(VALUES, float),
)
features = {f"count_{days}d": f.count().over(f.days(days)) for days in (7, 30, 90)}
for name in VALUES:
    features[f"last_{name}"] = f.last(f.col(name))
    for days in (30, 90):
        features[f"sum_{name}_{days}d"] = f.sum(f.col(name)).over(f.days(days))
        features[f"mean_{name}_{days}d"] = f.mean(f.col(name)).over(f.days(days))
buying = f.FeatureView("buying", entity=customer, source=orders, features=features)
basket = f.RequestView(
    "basket", request=dict.fromkeys(VALUES, float), features={n: f.col(n) for n in VALUES}
)
history = f.FeatureService("history", [buying, basket])
""",
    "models/returns/model.py": f"""
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="shop.returns", service="history",
    parameters={_PARAMETERS},
    spine=Spine(table="lake.orders", time="ordered_at", label="returned", label_delay=days(3)),
    split=RollingSplit(train=days(180), validate=days(21), test=days(7)),
)
""",
}


def measure(folder: Path, rows: int) -> tuple[Json, dict[str, float]]:
    """Backtests a model on a table of ``rows`` orders, and returns the values and the ratios."""
    project = folder.absolute() / "backtest-project"
    for name, text in _PROJECT_FILES.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    platform = Platform(load_settings(environ={"TONDO_HOME": str(folder / "backtest-home")}))
    store, orders = local_store(platform), _generate_orders(rows)
    store.apply(project)
    store.ingest("orders", orders)
    values, ratio = _compare(platform, orders, _ROUNDS, 0)
    shutil.rmtree(platform.home.steps)  # which has the joined rows
    stopping_values, stopping_ratio = _compare(platform, orders, _MAX_ROUNDS, _PATIENCE)
    values |= {f"early_stopping_{name}": value for name, value in stopping_values.items()}
    return {"backtest_rows": rows, **values}, {
        "backtest_vs_plain_trainings_and_join": ratio,
        "early_stopping_backtest_vs_plain": stopping_ratio,
    }


def _compare(
    platform: Platform, orders: pa.Table, rounds: int, patience: int
) -> tuple[Json, float]:
    plan, lake = resolve(platform.library(), "history"), platform.lake()
    join_table(plan, lake, orders[:10], time_column="ordered_at")  # warms up both sides
    end = _START_TIME + (_HISTORY_DAYS - 7) * DAY

    start_time = time.perf_counter()
    result = local_store(platform).backtest(
        "shop.returns",
        every="7d",
        start=end - _PERIODS * 7 * DAY,
        end=end,
        local=True,
        rounds=rounds,
        early_stopping=patience,
    )
    backtest_s = time.perf_counter() - start_time

    start_time = time.perf_counter()
    joined_rows = join_table(plan, lake, orders, time_column="ordered_at")
    join_s = time.perf_counter() - start_time
    plain_rounds = _train_plain(
        joined_rows, [output.column for output in plan.outputs], result, rounds, patience
    )
    plain_s = time.perf_counter() - start_time

    values = {
        "backtest_s": round(backtest_s, 3),
        "backtest_best_rounds": sum(p["model"]["rounds"] for p in result["periods"] if p["model"]),
        "plain_join_s": round(join_s, 3),
        "plain_trainings_s": round(plain_s - join_s, 3),
        "plain_best_rounds": plain_rounds,
    }
    return values, backtest_s / plain_s


def _train_plain(
    rows: pa.Table, columns: list[str], result: BacktestResult, max_rounds: int, patience: int
) -> int:
    """Trains on the rows of each fold, and returns the sum of the best numbers of rounds."""
    matrix = np.column_stack([rows[name].to_numpy().astype(np.float32) for name in columns])
    labels, times = rows["returned"].to_numpy(), rows["ordered_at"].cast(pa.int64()).to_numpy()

    def locate(split: BacktestRows) -> slice:
        start = int(times.searchsorted(parse_time(split["first"] or "")))
        return slice(start, start + split["rows"])

    rounds = 0
    for model in filter(None, (period["model"] for period in result["periods"])):
        train, validate = locate(model["train"]), locate(model["validate"])
        booster = xgboost.train(
            {**_PARAMETERS, "objective": "binary:logistic", "nthread": 1},
            xgboost.QuantileDMatrix(matrix[train], labels[train], nthread=1),
            max_rounds,
            evals=[(xgboost.DMatrix(matrix[validate], labels[validate], nthread=1), "validate")],
            early_stopping_rounds=patience or None,
            verbose_eval=False,
        )
        rounds += booster.best_iteration + 1 if patience else max_rounds
    return rounds


def _generate_orders(rows: int) -> pa.Table:
    """Generates orders whose return rate depends on the customer and, increasingly, discounts."""
    rng, customer_count = np.random.default_rng(SEED), max(rows // _ROWS_PER_CUSTOMER, 1)
    offsets = np.sort(rng.integers(0, _HISTORY_DAYS * DAY, rows))
    customers = rng.integers(0, customer_count, rows)
    habits = rng.normal(size=customer_count)[customers]
    amount, discount, weight = rng.normal(size=(3, rows))
    log_odds = habits + amount * weight / 2 + discount * offsets / offsets[-1] - 1
    return pa.table(
        {
            "customer_id": pa.array(customers).cast(pa.string()),
            "amount": np.exp(3 + (amount + habits) / 2).round(2),
            "discount": (5 + discount).round(2),
            "weight": np.exp(weight / 2).round(3),
            "returned": rng.logistic(size=rows) < log_odds,
            "ordered_at": pa.array(_START_TIME + offsets, pa.timestamp("us", "UTC")),
        }
    )
