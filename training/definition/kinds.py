"""The output types that a model can have, with their objectives and metrics."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class OutputKind:
    """The training objective and the metrics for one output type.

    ``objective`` is XGBoost's name for it. ``metrics`` are the supported metrics, the default
    first. ``loss`` is the metric for early stopping, or "" to use the primary metric. It is
    separate because AUC and recall can be perfect long before training has converged.
    """

    objective: str
    metrics: tuple[str, ...]
    loss: str = ""


OUTPUT_KINDS: Mapping[str, OutputKind] = {
    "probability": OutputKind(
        "binary:logistic",
        ("auc", "logloss", "average_precision", "brier", "calibration_error"),
        "logloss",
    ),
    "classes": OutputKind("multi:softprob", ("logloss", "accuracy", "f1", "auc"), "logloss"),
    "value": OutputKind("reg:squarederror", ("rmse", "mae", "mape")),
    "values": OutputKind("reg:squarederror", ("rmse", "mae", "mape")),
    "quantiles": OutputKind("reg:quantileerror", ("pinball",)),
    "ranking": OutputKind("rank:ndcg", ("ndcg",), "ndcg"),
    "retrieval": OutputKind("retrieval", ("recall_10", "recall_100", "mrr"), "mrr"),
    "text": OutputKind("next_token", ("logloss", "exact_match")),
}
ROW_KINDS = ("probability", "classes", "value", "values", "quantiles")
"""The output types whose rows are scored one by one, which weights and a ``Metric`` need."""
HEAD_KINDS = ("value", "probability")
"""The output types that one of a model's several outputs can have."""
_KINDS_BY_OBJECTIVE = {
    "binary": "probability",
    "multi": "classes",
    "rank": "ranking",
    "lambdarank": "ranking",
    "retrieval": "retrieval",
    "reg:quantileerror": "quantiles",
    "quantile": "quantiles",
}


def kind_for_objective(objective: str) -> str:
    """Returns the output type of an XGBoost or LightGBM objective; ``value`` by default."""
    matches = (kind for prefix, kind in _KINDS_BY_OBJECTIVE.items() if objective.startswith(prefix))
    return next(matches, "value")
