"""The functions that create aggregations, such as ``sum`` and ``count``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import numpy as np

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr, to_expr
from tondo.features.language.functions.registry import explain_arguments
from tondo.features.values.checks import require_duration


def _build_aggregation(kind: str, value: Any, **options: Any) -> Aggregation:
    return Aggregation(kind, _to_input(kind, value), **options)


def _to_input(kind: str, value: Any) -> Expr:
    if isinstance(value, str) and re.search(r"(Col|Ref)\(name=", value):
        raise DefinitionError(
            f"{kind}() got an expression that Python formatted as a string",
            "Instead of an f-string or str(), write col('a') + '_' + col('b').cast(str).",
        )
    if isinstance(value, str):
        is_complete = kind not in (
            "slope",
            "corr",
            "cov",
            "quantile",
            "decayed_mean",
            "decayed_sum",
        )
        raise DefinitionError(
            f"{kind}({value!r}) requires a column expression, not a string",
            f"Use {kind}(col({value!r}))." if is_complete else f"Use col({value!r}).",
        )
    return to_expr(value)


def _is_population(kind: str, ddof: int) -> bool:
    if type(ddof) is not int or ddof not in (0, 1):
        raise DefinitionError(
            f"{kind}(ddof={ddof!r}): ddof must be 0 or 1",
            "Use ddof=0 for a population, or ddof=1 for a sample.",
        )
    return ddof == 0


def _validate_flag(kind: str, name: str, flag: bool) -> bool:
    if type(flag) is not bool:
        raise DefinitionError(
            f"{kind}({name}={flag!r}) requires a boolean", f"Use {name}=True or {name}=False."
        )
    return flag


def _first_or_last(kind: str, value: Any, k: int | None, is_distinct: bool) -> Aggregation:
    if _validate_flag(kind, "distinct", is_distinct) and k is None:
        raise DefinitionError(
            f"{kind}(distinct=True) requires k", "Add k=10 for a list of ten different values."
        )
    k = None if k is None else validate_k(kind, k)
    return _build_aggregation(kind, value, k=k, is_distinct=is_distinct)


def validate_k(kind: str, k: int) -> int:
    """Returns the length of a list, or raises DefinitionError."""
    if type(k) is not int or k < 1:
        raise DefinitionError(f"{kind}(k={k!r}): k must be a positive integer", "Use k >= 1.")
    return k


@explain_arguments("count(col('x')). To count different values, use distinct(col('x'))")
def count(value: Any = None) -> Aggregation:
    """Counts events, or an expression's non-null values.

    For example, ``count().where(col("amount") > 100).over(days(7))``.

    Args:
        value: The expression to count. Omit it to count all events.
    """
    return Aggregation("count") if value is None else _build_aggregation("count", value)


@explain_arguments("sum(col('x'))")
def sum(value: Any) -> Aggregation:
    """Sums the non-null values of an expression.

    Booleans are treated as 1 and 0. The result is null if there are no values.
    """
    return _build_aggregation("sum", value)


@explain_arguments("mean(col('x'))")
def mean(value: Any) -> Aggregation:
    """Averages the non-null values of an expression.

    Booleans are treated as 1 and 0. The result is null if there are no values.
    """
    return _build_aggregation("mean", value)


@explain_arguments("min(col('x')). For the smaller of two values, use least(a, b)")
def min(value: Any) -> Aggregation:
    """Computes the minimum of an expression's non-null values."""
    return _build_aggregation("min", value)


@explain_arguments("max(col('x')). For the larger of two values, use greatest(a, b)")
def max(value: Any) -> Aggregation:
    """Computes the maximum of an expression's non-null values."""
    return _build_aggregation("max", value)


@explain_arguments("variance(col('x'), ddof=0)")
def variance(value: Any, *, ddof: int = 1) -> Aggregation:
    """Computes the sample variance. The result is null for fewer than two values.

    Args:
        value: A numeric expression.
        ddof: 0 for the population variance, which is 0 for a single value.
    """
    return _build_aggregation("variance", value, is_population=_is_population("variance", ddof))


@explain_arguments("stddev(col('x'), ddof=0)")
def stddev(value: Any, *, ddof: int = 1) -> Aggregation:
    """Computes the sample standard deviation. The result is null for fewer than two values.

    Args:
        value: A numeric expression.
        ddof: 0 for the population standard deviation, which is 0 for a single value.
    """
    return _build_aggregation("stddev", value, is_population=_is_population("stddev", ddof))


@explain_arguments("first(col('x'), k=3)")
def first(value: Any, k: int | None = None, *, distinct: bool = False) -> Aggregation:
    """Selects the earliest non-null value.

    Args:
        value: The expression to aggregate.
        k: If set, the result is a list of the earliest ``k`` values, oldest first.
        distinct: Whether to list each value only at its earliest occurrence.
    """
    return _first_or_last("first", value, k, distinct)


@explain_arguments("last(col('x'), k=3)")
def last(value: Any, k: int | None = None, *, distinct: bool = False) -> Aggregation:
    """Selects the most recent non-null value. For several columns, see ``last_events``.

    Args:
        value: The expression to aggregate.
        k: If set, the result is a list of the latest ``k`` values, newest first.
        distinct: Whether to list each value only at its latest occurrence.
    """
    return _first_or_last("last", value, k, distinct)


@explain_arguments("distinct(col('x')). For pairs, pass col('a') + '/' + col('b').cast(str)")
def distinct(value: Any) -> Aggregation:
    """Counts distinct non-null values exactly.

    The feature enters the ``error`` state above 10,000 distinct values. Use ``approx_distinct`` for
    higher cardinalities.
    """
    return _build_aggregation("distinct", value)


@explain_arguments("top_k(col('x'), 3)")
def top_k(value: Any, k: int) -> Aggregation:
    """Lists the ``k`` largest non-null values in descending order, including duplicates."""
    return _build_aggregation("top_k", value, k=validate_k("top_k", k))


@explain_arguments("histogram(col('x'))")
def histogram(value: Any) -> Aggregation:
    """Counts the occurrences of each value, as a map from value to count.

    The feature enters the ``error`` state above 1,000 distinct values.
    """
    return _build_aggregation("histogram", value)


@explain_arguments("approx_distinct(col('x')). For pairs, pass col('a') + '/' + col('b').cast(str)")
def approx_distinct(value: Any) -> Aggregation:
    """Estimates the number of distinct non-null values, with a standard error of 1.6%."""
    return _build_aggregation("approx_distinct", value)


@explain_arguments("approx_quantiles(col('x'), [0.5, 0.9])")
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


@explain_arguments("median(col('x'))")
def median(value: Any) -> Aggregation:
    """Computes the middle value, or the mean of the middle two.

    It is exact for up to 100 values, and over ``events(n)``. Otherwise each value is first rounded
    by less than 1%, but not beyond the minimum or maximum.
    """
    return _build_aggregation("median", value)


@explain_arguments("quantile(col('x'), 0.9)")
def quantile(value: Any, quantile: float) -> Aggregation:
    """Computes a quantile, interpolating linearly between the two nearest values.

    It is exact for up to 100 values, and over ``events(n)``. Otherwise each value is first rounded
    by less than 1%, but not beyond the minimum or maximum.

    Args:
        value: A numeric expression.
        quantile: A number from 0 to 1, such as 0.9.
    """
    is_number = isinstance(quantile, int | float | np.number) and not isinstance(quantile, bool)
    if not is_number or not 0 <= quantile <= 1:
        raise DefinitionError(
            f"quantile(…, {quantile!r}) requires a number from 0 to 1",
            "Pass 0.9 for the 90th percentile. For a list, use approx_quantiles(…, [0.5, 0.9]).",
        )
    return _build_aggregation("quantile", value, quantiles=(float(quantile),))


@explain_arguments("mode(col('x'))")
def mode(value: Any) -> Aggregation:
    """Selects the most frequent non-null value, or the smallest of them on a tie.

    The feature enters the ``error`` state above 10,000 distinct values.
    """
    return _build_aggregation("mode", value)


@explain_arguments("slope(col('x'), col('at'))")
def slope(y: Any, x: Any) -> Aggregation:
    """Computes the least-squares slope of ``y`` against ``x``; per day if ``x`` is a time.

    Events in which either is null are skipped. The result is null unless ``x`` varies.
    """
    return _build_aggregation("slope", y, against=_to_input("slope", x))


@explain_arguments("corr(col('x'), col('y'))")
def corr(a: Any, b: Any) -> Aggregation:
    """Computes Pearson's correlation of two numbers or times.

    Events in which either is null are skipped. The result is null unless both vary.
    """
    return _build_aggregation("corr", a, against=_to_input("corr", b))


@explain_arguments("cov(col('x'), col('y'))")
def cov(a: Any, b: Any, *, ddof: int = 1) -> Aggregation:
    """Computes the sample covariance, or with ``ddof=0`` the population covariance.

    Events in which either number is null are skipped. A sample needs at least two events.
    """
    return _build_aggregation(
        "cov", a, against=_to_input("cov", b), is_population=_is_population("cov", ddof)
    )


@explain_arguments("skew(col('x'))")
def skew(value: Any, *, bias: bool = True) -> Aggregation:
    """Computes the skewness. The result is null unless the values vary.

    Args:
        value: A numeric expression.
        bias: False to correct for the sample size, as pandas does. That needs three values.
    """
    return _build_aggregation("skew", value, is_population=_validate_flag("skew", "bias", bias))


@explain_arguments("kurtosis(col('x'))")
def kurtosis(value: Any, *, bias: bool = True) -> Aggregation:
    """Computes the excess kurtosis. The result is null unless the values vary.

    Args:
        value: A numeric expression.
        bias: False to correct for the sample size, as pandas does. That needs four values.
    """
    return _build_aggregation(
        "kurtosis", value, is_population=_validate_flag("kurtosis", "bias", bias)
    )


@explain_arguments("decayed_mean(col('x'), half_life=days(7))")
def decayed_mean(value: Any, half_life: int | timedelta) -> Aggregation:
    """Computes a weighted mean, in which an event's weight halves with every half-life of age.

    Args:
        value: A numeric or boolean expression.
        half_life: A duration such as ``days(7)``.
    """
    half_life = require_duration("decayed_mean()", "half_life", half_life)
    return _build_aggregation("decayed_mean", value, half_life=half_life)


@explain_arguments("decayed_sum(col('x'), half_life=days(7))")
def decayed_sum(value: Any, half_life: int | timedelta) -> Aggregation:
    """Sums values that halve with every half-life from their event time to the query time.

    Args:
        value: A numeric or boolean expression. Pass 1 for a decayed count.
        half_life: A duration such as ``days(7)``.
    """
    half_life = require_duration("decayed_sum()", "half_life", half_life)
    return _build_aggregation("decayed_sum", value, half_life=half_life)
