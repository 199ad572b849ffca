"""Chooses the hyperparameters of a drafted model."""

from __future__ import annotations

from typing import Any

from tondo.features.durations import DAY, days
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.profile.periods import time_span

_SMALL_DATA_ROW_LIMIT = 5_000
_MAX_ROWS_TO_REFIT = 200_000
"""Above this size, the validation rows add too little to justify refitting."""
_SMALL_DATA_PARAMETERS = {"eta": 0.05, "max_depth": 3, "subsample": 0.7, "colsample_bytree": 0.4}
_LARGE_DATA_PARAMETERS = {"eta": 0.06, "max_depth": 6, "subsample": 0.8, "colsample_bytree": 0.6}
_MIN_LEAF_ROWS = 20
"""Smaller leaves learn single outliers, such as a holiday, and repeat them in later forecasts."""
_MIN_INPUTS = 5
"""The minimum number of features sampled per tree, so that trees capture interactions."""


def training_arguments(draft: Draft) -> dict[str, Any]:
    """Returns the ``CanvasModel`` arguments that say how it is trained."""
    rows, half_life = draft.main.rows, _half_life_days(draft)
    return {
        "parameters": _choose_hyperparameters(draft),
        "rounds": 1000,
        "early_stopping": 50,
        "refit": rows <= _MAX_ROWS_TO_REFIT,
        "half_life": half_life and days(half_life),
    }


def _choose_hyperparameters(draft: Draft) -> dict[str, float]:
    is_small = draft.main.rows < _SMALL_DATA_ROW_LIMIT
    parameters = dict(_SMALL_DATA_PARAMETERS if is_small else _LARGE_DATA_PARAMETERS)
    feature_count = len(draft.features.request) + sum(len(v.features) for v in draft.features.views)
    min_fraction = round(_MIN_INPUTS / max(feature_count, _MIN_INPUTS), 1)
    parameters["colsample_bytree"] = max(parameters["colsample_bytree"], min_fraction)
    if draft.outcome.answer == "value":  # only then is a row's weight 1
        parameters["min_child_weight"] = min(_MIN_LEAF_ROWS, max(1, draft.main.rows // 300))
    return parameters


def _half_life_days(draft: Draft) -> int:
    """Returns the half-life of sample weights in days, which is half the data's time span.

    Returns 0 for a random split or less than a week of data. Favoring recent rows helps the model
    track drift. Without drift, it costs about as much accuracy as dropping 10% of the rows.
    """
    if draft.split.by:
        return 0
    span = time_span(draft.main.columns[draft.time]) // DAY
    return span // 2 if span >= 7 else 0
