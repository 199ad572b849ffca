"""A baseline without Tondo: recency, frequency and spending in SQL, and LightGBM."""

from __future__ import annotations

from collections.abc import Sequence

import lightgbm
import numpy as np
import pyarrow as pa

from tests.support.training.drafting.events import query

_WINDOWS = ", ".join(
    f"count(e.t) FILTER (e.t >= r.t - INTERVAL {days} DAY), "
    f"ifnull(sum(amount) FILTER (e.t >= r.t - INTERVAL {days} DAY), 0)"
    for days in (7, 14, 28, 56, 112)
)
_FEATURES = f"""
    SELECT r.label, epoch(r.t - max(e.t)), epoch(r.t - min(e.t)), count(e.t), avg(amount),
        epoch(max(e.t) - min(e.t)) / nullif(count(e.t) - 1, 0), {_WINDOWS}
    FROM r LEFT JOIN e ON e.who = r.who AND e.t < r.t
    GROUP BY r.who, r.t, r.label ORDER BY r.t, r.who"""


def baseline_predictions(
    baskets: pa.Table, splits: Sequence[pa.Table], objective: str = "binary"
) -> tuple[np.ndarray, np.ndarray]:
    """Returns the test labels and predictions, after early stopping and a refit."""
    train, validate, test = (
        np.column_stack(query(_FEATURES, r=rows, e=baskets).columns) for rows in splits
    )

    def dataset(rows: np.ndarray) -> lightgbm.Dataset:
        return lightgbm.Dataset(rows[:, 1:].copy(), rows[:, 0].copy())

    parameters = {"objective": objective, "learning_rate": 0.05, "num_leaves": 15}
    parameters |= {"min_data_in_leaf": 100, "num_threads": 1, "verbose": -1}
    stopping = lightgbm.early_stopping(50, verbose=False)
    trial = lightgbm.train(
        parameters, dataset(train), 1_000, [dataset(validate)], callbacks=[stopping]
    )
    model = lightgbm.train(parameters, dataset(np.vstack([train, validate])), trial.best_iteration)
    return test[:, 0], model.predict(test[:, 1:].copy())
