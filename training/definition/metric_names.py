"""The names of the built-in metrics, including those with a cutoff, such as ``recall_20``."""

from __future__ import annotations

import re

RANKED_KINDS = ("ranking", "retrieval")
"""The output types that have precision and recall at k."""
DEFAULT_TOP_K = 10
_TOP_K_PATTERN = re.compile(r"(precision|recall)_([1-9][0-9]{0,8})")
_SCORES = frozenset(
    {
        *("accuracy", "auc", "average_precision", "exact_match", "f1", "hit_rate", "mrr", "ndcg"),
        *("precision", "recall"),
    }
)
"""Metrics from 0 to 1 for which higher is better, apart from those with a cutoff."""
_OTHER_METRICS = frozenset(
    {"brier", "calibration_error", "coverage", "logloss", "mae", "mape", "pinball", "rmse"}
)


def parse_top_k(metric: str) -> tuple[str, int] | None:
    """Splits ``recall_5`` into ``("recall", 5)``. Returns None for other kinds of metrics."""
    match = _TOP_K_PATTERN.fullmatch(metric)
    return (match[1], int(match[2])) if match else None


def is_ranking_metric(metric: str) -> bool:
    """Whether a ranking model can have this primary metric."""
    return metric == "ndcg" or parse_top_k(metric) is not None


def is_rising(name: str) -> bool:
    """Whether a name is that of a built-in metric that improves as it rises from 0 to 1."""
    return name in _SCORES or parse_top_k(name) is not None


def is_built_in(name: str) -> bool:
    """Whether Tondo computes a metric with this name."""
    return name in _OTHER_METRICS or is_rising(name)
