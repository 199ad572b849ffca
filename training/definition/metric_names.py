"""The names of metrics with a cutoff, such as ``precision_5`` and ``recall_20``."""

from __future__ import annotations

import re

RANKED_KINDS = ("ranking", "retrieval")
"""The output types that have precision and recall at k."""
DEFAULT_TOP_K = 10
_TOP_K_PATTERN = re.compile(r"(precision|recall)_([1-9][0-9]{0,8})")


def parse_top_k(metric: str) -> tuple[str, int] | None:
    """Splits ``recall_5`` into ``("recall", 5)``. Returns None for other kinds of metrics."""
    match = _TOP_K_PATTERN.fullmatch(metric)
    return (match[1], int(match[2])) if match else None


def is_ranking_metric(metric: str) -> bool:
    """Whether a ranking model can have this primary metric."""
    return metric == "ndcg" or parse_top_k(metric) is not None


class NamesWithTopK(frozenset[str]):
    """A set of metric names for which ``in`` also accepts precision and recall at any k."""

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or parse_top_k(str(name)) is not None
