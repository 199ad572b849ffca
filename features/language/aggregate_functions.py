"""The functions that create aggregations, such as ``sum`` and ``count``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import to_expr


def _build_aggregation(kind: str, value: Any, **options: Any) -> Aggregation:
    if isinstance(value, str):
        raise DefinitionError(
            f"{kind}({value!r}) requires a column expression, not a string",
            f"Use {kind}(col({value!r})).",
        )
    return Aggregation(kind, to_expr(value), **options)


def _validate_k(kind: str, k: int) -> int:
    if type(k) is not int or k < 1:
        raise DefinitionError(f"{kind}(k={k!r}): k must be a positive integer", "Use k >= 1.")
    return k


def count(value: Any = None) -> Aggregation:
    """Counts events, or an expression's non-null values.

    For example, ``count().where(col("amount") > 100).over(days(7))``.

    Args:
        value: The expression to count. Omit it to count all events.
    """
    return Aggregation("count") if value is None else _build_aggregation("count", value)


def sum(value: Any) -> Aggregation:
    """Sums the non-null values of an expression. The result is null if there are none."""
    return _build_aggregation("sum", value)


def mean(value: Any) -> Aggregation:
    """Averages the non-null values of an expression.

    Booleans are treated as 1 and 0. The result is null if there are no values.
    """
    return _build_aggregation("mean", value)


def min(value: Any) -> Aggregation:
    """Computes the minimum of an expression's non-null values."""
    return _build_aggregation("min", value)


def max(value: Any) -> Aggregation:
    """Computes the maximum of an expression's non-null values."""
    return _build_aggregation("max", value)


def variance(value: Any) -> Aggregation:
    """Computes the sample variance. The result is null for fewer than two values."""
    return _build_aggregation("variance", value)


def stddev(value: Any) -> Aggregation:
    """Computes the sample standard deviation. The result is null for fewer than two values."""
    return _build_aggregation("stddev", value)


def first(value: Any, k: int | None = None) -> Aggregation:
    """Selects the earliest non-null value.

    Args:
        value: The expression to aggregate.
        k: If set, the result is a list of the earliest ``k`` values, oldest first.
    """
    return _build_aggregation("first", value, k=k if k is None else _validate_k("first", k))


def last(value: Any, k: int | None = None) -> Aggregation:
    """Selects the most recent non-null value.

    Args:
        value: The expression to aggregate.
        k: If set, the result is a list of the latest ``k`` values, newest first.
    """
    return _build_aggregation("last", value, k=k if k is None else _validate_k("last", k))


def distinct(value: Any) -> Aggregation:
    """Counts distinct non-null values exactly.

    The feature enters the ``error`` state above 10,000 distinct values. Use ``approx_distinct`` for
    higher cardinalities.
    """
    return _build_aggregation("distinct", value)


def top_k(value: Any, k: int) -> Aggregation:
    """Lists the ``k`` largest non-null values in descending order, including duplicates."""
    return _build_aggregation("top_k", value, k=_validate_k("top_k", k))


def histogram(value: Any) -> Aggregation:
    """Counts the occurrences of each value, as a map from value to count.

    The feature enters the ``error`` state above 1,000 distinct values.
    """
    return _build_aggregation("histogram", value)


def approx_distinct(value: Any) -> Aggregation:
    """Estimates the number of distinct non-null values, with a standard error of 1.6%."""
    return _build_aggregation("approx_distinct", value)


def approx_quantiles(value: Any, quantiles: Sequence[float]) -> Aggregation:
    """Estimates nearest-rank quantiles, with a relative error of at most 1%.

    Args:
        value: A numeric expression.
        quantiles: Numbers from 0 to 1, such as ``[0.5, 0.9]``.
    """
    has_items = isinstance(quantiles, (list, tuple)) and len(quantiles) > 0
    if not has_items or not all(type(q) in (int, float) and 0 <= q <= 1 for q in quantiles):
        raise DefinitionError(
            f"approx_quantiles(…, {quantiles!r}) requires a list of numbers from 0 to 1",
            "Pass a list such as [0.5, 0.9].",
        )
    return _build_aggregation("approx_quantiles", value, quantiles=tuple(map(float, quantiles)))
