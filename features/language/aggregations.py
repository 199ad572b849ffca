"""Declarative aggregations, such as ``sum`` and ``count``, and their type checks."""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Never

from tondo.features.durations import to_plain_number
from tondo.features.errors import DefinitionError
from tondo.features.language.attributes import SuggestsMethods, method_names
from tondo.features.language.expressions import Expr, raising_method, to_expr, uses_query_time
from tondo.features.language.types import annotate_types, can_fail, infer_dtype
from tondo.features.values.checks import BareNumber, is_round_in_another_unit, validate_duration
from tondo.features.values.dtypes import DType, is_list
from tondo.features.values.frozen import ByValue
from tondo.features.values.naming import did_you_mean

COUNT_AGGREGATIONS = frozenset({"count", "distinct", "approx_distinct"})
NUMERIC_AGGREGATIONS = frozenset({"sum", "mean", "variance", "stddev", "approx_quantiles"})
LIST_AGGREGATIONS = frozenset({"count", "first", "last"})
MAX_GROUPS = 1_000
MAX_DISTINCT_VALUES = 10_000
MAX_HISTOGRAM_ENTRIES = 1_000

_OPERATOR_ERROR = (
    "aggregations do not support operators",
    "Name each aggregation in features={…}, then combine them, as in ref('a') - ref('b').",
)
_METHOD_HINTS = {
    "alias": "A feature is named by its key in features={…}.",
    "filter": "Use where(), as in where(col('x') > 0).",
    "rolling": "Use over(), as in over(days(7)).",
    **dict.fromkeys(("group_by", "groupby"), "Use by(), as in by('origin')."),
}
REVERSIBLE_AGGREGATIONS = ("count", "sum", "mean")
"""Aggregations that can subtract a canceled event exactly, without storing every event."""


@dataclass(frozen=True, slots=True, eq=False)
class Aggregation(ByValue, SuggestsMethods):
    """An aggregation over a key's events, with an optional window, filter and grouping.

    ``window`` is in µs; None means all history.
    """

    kind: str
    of: Expr | None = None
    k: int | None = None
    window: int | None = None
    condition: Expr | None = None
    group: str | None = None
    quantiles: tuple[float, ...] = ()
    _noun = "an aggregation"

    def _hints(self) -> Mapping[str, str]:
        hint_template = (
            "Name the aggregation in features={{…}}, then add a feature ref('name').{}(…)."
        )
        return {name: hint_template.format(name) for name in method_names(Expr)} | _METHOD_HINTS

    def over(self, window: int | timedelta) -> Aggregation:
        """Returns a copy that aggregates over a sliding window, replacing any existing window.

        Args:
            window: The window length, such as ``days(7)``.
        """
        window_us = validate_duration(f"{self.kind}().over({window!r})", "", window)
        if type(window_us) is int and is_round_in_another_unit(window_us):
            window_us = BareNumber(window_us)
        return replace(self, window=to_plain_number(window_us))

    def where(self, condition: Expr, *more: Never) -> Aggregation:
        """Returns a copy that aggregates only the events matching a condition.

        Args:
            condition: A boolean expression. Null is treated as false.
        """
        if more:
            raise DefinitionError(
                "where() takes one condition", "Combine conditions: where((…) & (…))."
            )
        if not isinstance(condition, Expr):
            raise DefinitionError(
                f"where({condition!r}) requires an expression", "For example: where(col('x') > 0)."
            )
        combined_condition = condition if self.condition is None else self.condition & condition
        return replace(self, condition=combined_condition)

    def by(self, column: str, *more: Never) -> Aggregation:
        """Groups the events by a column; the result is a map with one value for each group."""
        if not isinstance(column, str):
            raise DefinitionError(
                f"by({column!r}) requires a column name", "For example: by('origin')."
            )
        if self.group is not None:
            raise DefinitionError(
                f"{self.kind}() is already grouped by {self.group!r}",
                "Group by one column. To group by two, combine them into a single column first.",
            )
        aggregation = replace(self, group=column)
        return aggregation.by(*more) if more else aggregation

    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = raising_method(*_OPERATOR_ERROR)
    __truediv__ = __rtruediv__ = __floordiv__ = __mod__ = __neg__ = raising_method(*_OPERATOR_ERROR)
    __lt__ = __le__ = __gt__ = __ge__ = __and__ = __or__ = __invert__ = raising_method(
        *_OPERATOR_ERROR
    )
    __abs__ = __pow__ = __round__ = raising_method(*_OPERATOR_ERROR)
    __rfloordiv__ = __rmod__ = __rpow__ = __rand__ = __ror__ = raising_method(*_OPERATOR_ERROR)

    def __bool__(self) -> bool:
        # Raising would break `if aggregation:`, which is a valid test for None.
        warnings.warn(
            f"{self.kind}() is always true in Python, so `or`, `and` and `if` ignore its "
            "value. To replace null, add a feature ref('name').fill_null(0). To test for None, "
            "use `is None`.",
            stacklevel=2,
        )
        return True

    def expressions(self) -> tuple[Expr, ...]:
        """The expressions to evaluate for every event."""
        return tuple(expr for expr in (self.of, self.condition) if expr is not None)

    def columns(self) -> tuple[str, ...]:
        """The source columns that the aggregation reads, including the grouping column."""
        names = [name for expr in self.expressions() for name in expr.names()]
        return tuple(dict.fromkeys(names + ([] if self.group is None else [self.group])))


def _build_aggregation(kind: str, value: Any, **options: Any) -> Aggregation:
    if isinstance(value, str):
        raise DefinitionError(
            f"{kind}({value!r}) requires a column expression, not a string",
            f"Use {kind}(col({value!r})).",
        )
    if isinstance(value, Aggregation):
        raise DefinitionError(
            f"{kind}({value.kind}(…)): aggregations cannot be nested",
            "Aggregate a column: col('…').",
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


def check_aggregation_inputs(aggregation: Aggregation) -> None:
    """Raises DefinitionError if the aggregation reads the query time or another feature."""
    for expression in aggregation.expressions():
        if uses_query_time(expression):
            raise DefinitionError(
                "query_time() cannot be used inside an aggregation",
                "Aggregate a timestamp, then subtract it from query_time() in a derived feature.",
            )
        refs = [name for name in expression.names() if name.startswith("@")]
        if refs:
            raise DefinitionError(
                f"an aggregation can read only columns, not the feature {refs[0][1:]!r}",
                "Use col('…') inside an aggregation, and ref('…') in a derived feature.",
            )


def value_dtype(aggregation: Aggregation, schema: Mapping[str, DType]) -> DType:
    """Type-checks an aggregation and returns its input type (``int`` for a bare ``count()``).

    Raises DefinitionError if the expression, filter or grouping column is invalid.
    """
    check_aggregation_inputs(aggregation)
    if aggregation.condition is not None and infer_dtype(aggregation.condition, schema) != "bool":
        raise DefinitionError(
            "where() requires a boolean condition", "Pass a comparison like col('x') > 0."
        )
    if aggregation.group is not None:
        _check_group(aggregation.group, schema)
    return _infer_value_dtype(aggregation, schema)


def _check_group(column: str, schema: Mapping[str, DType]) -> None:
    if column not in schema:
        raise DefinitionError(
            f"by({column!r}): column not found", did_you_mean(column, schema, "columns")
        )
    if schema[column] not in ("str", "int", "bool"):
        raise DefinitionError(
            f"by({column!r}) cannot group by a column of type {schema[column]}",
            "Group by a str, int or bool column.",
        )


def _infer_value_dtype(aggregation: Aggregation, schema: Mapping[str, DType]) -> DType:
    if aggregation.of is None:
        return "int"
    dtype = infer_dtype(aggregation.of, schema)
    if "<" in dtype:
        _check_lists(aggregation, dtype)
    allowed_types = ("int", "float", "bool") if aggregation.kind == "mean" else ("int", "float")
    if aggregation.kind in NUMERIC_AGGREGATIONS and dtype not in allowed_types:
        raise DefinitionError(
            f"{aggregation.kind} does not support type {dtype}", "Cast the input to int or float."
        )
    return dtype


def _check_lists(aggregation: Aggregation, dtype: DType) -> None:
    kind = aggregation.kind
    if not is_list(dtype) or kind not in LIST_AGGREGATIONS:
        raise DefinitionError(
            f"{kind} does not support type {dtype}",
            "Aggregate scalar values. Lists of scalars support only first, last and count.",
        )
    if aggregation.k is not None:
        raise DefinitionError(
            f"{kind}(…, k={aggregation.k}) does not support {dtype}: "
            "it would return a list of lists",
            f"Remove k=, so that {kind}(…) returns a single list.",
        )


def output_dtype(aggregation: Aggregation, schema: Mapping[str, DType]) -> DType:
    """Returns an aggregation's result type, which is a map if it is grouped."""
    dtype = _ungrouped_dtype(aggregation, value_dtype(aggregation, schema))
    return f"map<str,{dtype}>" if aggregation.group else dtype


def _ungrouped_dtype(aggregation: Aggregation, input_dtype: DType) -> DType:
    kind = aggregation.kind
    if kind in COUNT_AGGREGATIONS:
        return "int"
    if kind in {"mean", "variance", "stddev"}:
        return "float"
    if kind == "approx_quantiles":
        return "list<float>"
    if kind == "histogram":
        return "map<str,int>"
    return f"list<{input_dtype}>" if aggregation.k is not None else input_dtype


def check_reversible(view: str, aggregations: Mapping[str, Aggregation], ttl: int | None) -> None:
    """Raises DefinitionError if an aggregation does not support retracting events."""
    for name, aggregation in aggregations.items():
        prefix = f"{view}:{name}: the source can retract rows (before_image=), but"
        if aggregation.kind not in REVERSIBLE_AGGREGATIONS:
            raise DefinitionError(
                f"{prefix} {aggregation.kind} cannot be reversed",
                f"Use one of {', '.join(REVERSIBLE_AGGREGATIONS)}.",
            )
        if aggregation.group is not None:
            raise DefinitionError(
                f"{prefix} grouped aggregations cannot remove empty groups",
                "Define a separate feature with where(…) for each group you need.",
            )
        if ttl is not None and aggregation.window is None:
            raise DefinitionError(
                f"{prefix} ttl= cannot track the newest event after a retraction",
                "Add a window to the feature, or remove ttl=.",
            )


def check_infallible(aggregation: Aggregation, schema: Mapping[str, DType]) -> None:
    """Rejects expressions that can fail, because a before-image cannot undo an error."""
    if any(can_fail(annotate_types(expr, schema)) for expr in aggregation.expressions()):
        raise DefinitionError(
            "sources with before_image= do not support aggregating expressions that can fail",
            "Use float arithmetic, or move the calculation to a derived feature.",
        )
