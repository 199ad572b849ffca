"""Statistics of a list, or of a map's values.

All of them skip nulls, and none depends on the order of the values.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import (
    Array,
    Mask,
    Result,
    Values,
    to_numpy,
)
from tondo.features.language.functions.building import (
    call,
    require_choice,
    require_int,
)
from tondo.features.language.functions.lists import sort_values, unique_values
from tondo.features.language.functions.registry import (
    NUMBERS,
    OVERFLOW,
    SCALARS,
    Overload,
    Unit,
    define,
)
from tondo.features.language.list_sums import exact_mean, exact_means, exact_sum, exact_sums
from tondo.features.language.segments import Segments
from tondo.features.values.dtypes import DType
from tondo.features.values.integers import check_int64

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

_SUMMABLE = ("bool", *NUMBERS)
_COLLECTION = "list<T>|map<str,T>"


def _non_null(values: Any) -> list[Any]:
    if not isinstance(values, list):
        values = [*(values.values() if isinstance(values, Mapping) else values)]
    return [value for value in values if value is not None] if None in values else values


def _reduction(
    result: str,
    row: Callable[..., Any],
    column: Callable[..., Result],
    types: tuple[DType, ...],
    *,
    empty: Any = None,
    fails: str = "",
) -> Overload:
    """Builds an overload from functions of a non-empty list and of ``Segments``, without nulls."""

    def reduce_row(collection: Any, *params: Any) -> Any:
        values = _non_null(collection)
        return row(values, *params) if values else empty

    def reduce_column(collections: pa.Array, *params: Any) -> Result:
        rows = Segments.of(collections).drop_nulls()
        blocks = [column(block, *params) for block in rows.blocks()]
        merged = Result(*map(_concatenate, zip(*blocks, strict=True)))
        if empty is not None:
            return merged
        is_empty = rows.lengths == 0
        return merged._replace(nulls=is_empty if merged.nulls is None else is_empty | merged.nulls)

    return Overload(f"{_COLLECTION} -> {result}", reduce_row, reduce_column, types, fails)


def _concatenate(parts: Sequence[Any]) -> Any:
    if parts[0] is None:
        return None
    return np.concatenate(parts) if isinstance(parts[0], np.ndarray) else pa.concat_arrays(parts)


def _floats(rows: Segments) -> Array:
    return to_numpy(rows.elements).astype(np.float64, copy=False)


def _sum_ints(rows: Segments, limit: float = 2.0**62) -> Result:
    totals = rows.reduce(np.add, to_numpy(rows.elements).astype(np.int64, copy=False))
    return Result(totals, deferred=rows.reduce(np.add, np.abs(_floats(rows))) >= limit)


def _mean_ints(rows: Segments) -> Result:
    totals = _sum_ints(rows, limit=2.0**53)
    return totals._replace(values=totals.values / rows.lengths)


def _exactly(function: Callable[[Segments, Array], tuple[Array, Mask]], rows: Segments) -> Result:
    values, deferred = function(rows, _floats(rows))
    return Result(values, deferred=deferred)


def _extreme(pick: Callable[..., Any], ufunc: np.ufunc, index: int) -> Overload:
    def row(values: list[Any]) -> Any:
        if isinstance(values[0], float):
            return math.nan if any(map(math.isnan, values)) else pick(values) + 0.0
        return pick(values)

    def column(rows: Segments) -> Result:
        if pa.types.is_string(rows.elements.type):
            return Result(rows.sort().at(np.full(len(rows.starts), index)))
        values = rows.reduce(ufunc, to_numpy(rows.elements))
        return Result(values + 0.0 if values.dtype == np.float64 else values)

    return _reduction("T", row, column, SCALARS)


def _variance_row(values: list[Any], ddof: int) -> float | None:
    if len(values) <= ddof:
        return None
    mean = exact_mean([*map(float, values)])
    return exact_sum([(value - mean) * (value - mean) for value in values]) / (len(values) - ddof)


def _deviations(rows: Segments) -> tuple[Array, Mask]:
    values = _floats(rows)
    means, deferred = exact_means(rows, values)
    return values - rows.spread(means), deferred


def _variance_column(rows: Segments, ddof: int) -> Result:
    deviations, deferred = _deviations(rows)
    squares, deferred_squares = exact_sums(rows, deviations * deviations)
    return Result(
        squares / (rows.lengths - ddof), rows.lengths <= ddof, deferred=deferred | deferred_squares
    )


def _stddev_row(values: list[Any], ddof: int) -> float | None:
    variance = _variance_row(values, ddof)
    return None if variance is None else math.sqrt(variance)


def _stddev_column(rows: Segments, ddof: int) -> Result:
    variances = _variance_column(rows, ddof)
    return variances._replace(values=np.sqrt(variances.values))


def _shape(order: int) -> Overload:
    """Builds the skewness (order 3) or the excess kurtosis (order 4)."""

    def power(deviation: Any) -> Any:
        square = deviation * deviation
        return square * (deviation if order == 3 else square)

    def finish(ratio: Any, n: Any, bias: bool, sqrt: Callable[[Any], Any]) -> Any:
        if order == 3:
            return ratio if bias else ratio * sqrt(n * (n - 1)) / (n - 2)
        return ratio - 3 if bias else ((n + 1) * (ratio - 3) + 6) * (n - 1) / ((n - 2) * (n - 3))

    def row(values: list[Any], bias: bool) -> Any:
        n, mean = len(values), exact_mean([*map(float, values)])
        deviations = [value - mean for value in values]
        variance = exact_sum([each * each for each in deviations]) / n
        scale = variance * (math.sqrt(variance) if order == 3 else variance)
        if not scale or (not bias and n < order):
            return None
        return finish(exact_sum([*map(power, deviations)]) / n / scale, n, bias, math.sqrt)

    def column(rows: Segments, bias: bool) -> Result:
        n, (deviations, deferred) = rows.lengths, _deviations(rows)
        squares, deferred_squares = exact_sums(rows, deviations * deviations)
        powers, deferred_powers = exact_sums(rows, power(deviations))
        deferred |= deferred_squares | deferred_powers
        variance = squares / n
        scale = variance * (np.sqrt(variance) if order == 3 else variance)
        nulls = ((scale == 0) & ~deferred) | (n < (1 if bias else order))
        return Result(finish(powers / n / scale, n, bias, np.sqrt), nulls, deferred=deferred)

    return _reduction("float", row, column, _SUMMABLE)


def _quantile_row(values: list[Any], q: float) -> float:
    ordered, position = sort_values(values), (len(values) - 1) * q
    low, high = (
        float(ordered[index]) + 0.0 for index in (math.floor(position), math.ceil(position))
    )
    return low if low == high else low * (1 - position % 1) + high * (position % 1)


def _quantile_column(rows: Segments, q: float) -> Result:
    ordered, position = rows.sort(), (rows.lengths - 1) * q
    low, high = (
        to_numpy(ordered.at(index.astype(np.int64))) + 0.0
        for index in (np.floor(position), np.ceil(position))
    )
    return Result(np.where(low == high, low, low * (1 - position % 1) + high * (position % 1)))


def _count_matches_column(collections: pa.Array, values: Values) -> Array:
    rows = Segments.of(collections)
    return rows.count(rows.matches(values))


def _hint(aggregation: str = "", of: str = "numbers") -> str:
    hint = f"Use a list or a map of {of}."
    return f"{hint} To aggregate events, write {aggregation}." if aggregation else hint


_define_reduction = partial(define, is_reduction=True)


class ReductionMethods:
    """The methods that reduce a list, or the values of a map, to one value."""

    __slots__ = ()

    @_define_reduction(
        _reduction(
            "int",
            lambda values: check_int64(sum(values)),
            _sum_ints,
            ("bool", "int"),
            empty=0,
            fails=OVERFLOW,
        ),
        _reduction("float", exact_sum, partial(_exactly, exact_sums), ("float",), empty=0.0),
        unit=Unit.KEEP,
        hint=_hint("sum(col('x'))"),
        examples={"xs.sum()": 9.0},
    )
    def sum(self) -> Expr:
        """Returns the exact sum of a list, rounded once, or 0 if it has no values."""
        return call("sum", self)

    @_define_reduction(
        _reduction("float", lambda values: sum(values) / len(values), _mean_ints, ("bool", "int")),
        _reduction("float", exact_mean, partial(_exactly, exact_means), ("float",)),
        unit=Unit.KEEP,
        hint=_hint("mean(col('x'))"),
        examples={"m.values().mean()": 3.5},
    )
    def mean(self) -> Expr:
        """Returns the exact mean of a list, rounded once."""
        return call("mean", self)

    @_define_reduction(
        _extreme(min, np.minimum, 0),
        unit=Unit.KEEP,
        hint=_hint("min(col('x'))", "scalars"),
        examples={"xs.min()": 1.0},
    )
    def min(self) -> Expr:
        """Returns the smallest value of a list, or NaN if it has one."""
        return call("min", self)

    @_define_reduction(
        _extreme(max, np.maximum, -1),
        unit=Unit.KEEP,
        hint=_hint("max(col('x'))", "scalars"),
        examples={"xs.max()": 4.0},
    )
    def max(self) -> Expr:
        """Returns the largest value of a list, or NaN if it has one."""
        return call("max", self)

    @_define_reduction(
        _reduction("float", _variance_row, _variance_column, _SUMMABLE),
        unit=Unit.SQUARE,
        hint=_hint("variance(col('x'))"),
        examples={"xs.variance()": 2.25, "xs.variance(ddof=0)": 1.6875},
    )
    def variance(self, ddof: int = 1) -> Expr:
        """Returns the variance of a list: of a sample, or with ``ddof=0`` of a population."""
        return call("variance", self, params=(require_int("variance", ddof, 0, 1),))

    @_define_reduction(
        _reduction("float", _stddev_row, _stddev_column, _SUMMABLE),
        unit=Unit.KEEP,
        hint=_hint("stddev(col('x'))"),
        examples={"xs.stddev()": 1.5},
    )
    def stddev(self, ddof: int = 1) -> Expr:
        """Returns the standard deviation of a list, or null with at most ``ddof`` values."""
        return call("stddev", self, params=(require_int("stddev", ddof, 0, 1),))

    @_define_reduction(
        _shape(3),
        unit=Unit.COUNT,
        hint=_hint(),
        examples={"xs.skew()": 0.2138, "xs.skew(bias=False)": 0.3704},
    )
    def skew(self, *, bias: bool = True) -> Expr:
        """Returns the skewness of a list, or null if all its values are equal.

        ``bias=False`` corrects for the sample size, as pandas does, and needs three values.
        """
        return call("skew", self, params=(require_choice("skew", bias, True, False),))

    @_define_reduction(
        _shape(4),
        unit=Unit.COUNT,
        hint=_hint(),
        examples={"xs.kurtosis()": -1.7202, "xs.kurtosis(bias=False)": -3.9012},
    )
    def kurtosis(self, *, bias: bool = True) -> Expr:
        """Returns the excess kurtosis of a list, or null if all its values are equal.

        ``bias=False`` corrects for the sample size, as pandas does, and needs four values.
        """
        return call("kurtosis", self, params=(require_choice("kurtosis", bias, True, False),))

    @_define_reduction(
        _reduction("float", _quantile_row, _quantile_column, NUMBERS),
        unit=Unit.KEEP,
        hint=_hint("median(col('x')) or quantile(col('x'), 0.9)"),
        examples={"xs.quantile(0.75)": 3.25},
    )
    def quantile(self, q: float) -> Expr:
        """Returns the quantile ``q`` of a list, interpolated linearly. NaN is the lowest number."""
        if not (isinstance(q, int | float | np.number) and 0 <= q <= 1):
            raise DefinitionError(
                f"quantile() does not accept {q!r}", "Use a number from 0 to 1, such as 0.9."
            )
        return call("quantile", self, params=(float(q),))

    @define(examples={"xs.median()": 2.0})
    def median(self) -> Expr:
        """Returns the middle value of a list, or the mean of the two middle values."""
        return self.quantile(0.5)

    @_define_reduction(
        _reduction(
            "int",
            lambda values: len(unique_values(values)),
            lambda rows: Result(rows.count(rows.first_occurrences())),
            SCALARS,
            empty=0,
        ),
        unit=Unit.COUNT,
        hint=_hint("distinct(col('x'))", "scalars"),
        examples={"xs.n_unique()": 3},
    )
    def n_unique(self) -> Expr:
        """Counts the distinct non-null values of a list. All NaNs count as one value."""
        return call("n_unique", self)

    @_define_reduction(
        Overload(
            f"{_COLLECTION}, T -> int",
            lambda values, value: _non_null(values).count(value) if value == value else 0,
            _count_matches_column,
            SCALARS,
        ),
        Overload("str, str -> int", str.count),
        unit=Unit.COMPARE,
        examples={"xs.count_matches(1)": 2, "s.count_matches('e')": 2},
    )
    def count_matches(self, value: Any) -> Expr:
        """Counts the elements of a list that equal ``value``, or a literal substring."""
        if value is None:
            raise DefinitionError(
                "count_matches(None) is always null",
                "To count nulls, write x.length() - x.drop_nulls().length().",
            )
        return call("count_matches", self, value)
