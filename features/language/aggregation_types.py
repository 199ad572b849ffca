"""Type-checks aggregations, and rejects those that a source cannot support."""

from __future__ import annotations

from collections.abc import Mapping

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Aggregated, Expr, uses_query_time, walk
from tondo.features.language.internal_names import public_name
from tondo.features.language.types import annotate_types, can_fail, infer_dtype
from tondo.features.values.dtypes import DType, field_dtypes, is_list
from tondo.features.values.naming import did_you_mean

_AGE_HINT = "Aggregate a timestamp, then subtract it from query_time() in a derived feature."
_PERIOD_HINT = (
    "For recent events, use over(days(7)). For the current calendar period, group by it, as in "
    "count().over(days(32)).by(col('at').truncate('month'))"
    ".get(query_time().truncate('month'), default=0)."
)


def check_aggregation_inputs(aggregation: Aggregation) -> None:
    """Raises DefinitionError if the aggregation reads the query time or another feature."""
    for expression in aggregation.expressions():
        if any(isinstance(node, Aggregated) for node in walk(expression)):
            raise DefinitionError(
                "aggregations cannot be nested",
                "Aggregate a column: col('…'). For an aggregate of aggregates, reduce a map, as in "
                "sum(col('amount')).by('order_id').values().mean().",
            )
        if uses_query_time(expression):
            raise DefinitionError(
                "query_time() cannot be used inside an aggregation",
                _PERIOD_HINT if expression is aggregation.condition else _AGE_HINT,
            )
        refs = [name for name in expression.names() if name.startswith("@")]
        if refs:
            raise DefinitionError(
                f"an aggregation can read only columns, not the feature {refs[0][1:]!r}",
                "Use col('…') inside an aggregation, and ref('…') in a derived feature.",
            )


def value_dtype(aggregation: Aggregation, schema: Mapping[str, DType]) -> DType:
    """Type-checks an aggregation and returns its input type (``int`` for a bare ``count()``).

    Two inputs have a type such as ``pair<float,time>``, and the columns of ``last_events`` one such
    as ``record<str,float>``. Raises DefinitionError for an invalid input, filter or group.
    """
    if aggregation.condition is not None and infer_dtype(aggregation.condition, schema) != "bool":
        raise DefinitionError(
            "where() requires a boolean condition", "Pass a comparison like col('x') > 0."
        )
    if aggregation.group is not None:
        _check_group(aggregation.group, schema)
    return _infer_value_dtype(aggregation, schema)


def _check_group(group: str | Expr, schema: Mapping[str, DType]) -> None:
    if isinstance(group, Expr):
        dtype, problem = infer_dtype(group, schema), "by() cannot group by an expression"
    elif group in schema:
        dtype, problem = schema[group], f"by({group!r}) cannot group by a column"
    else:
        raise DefinitionError(
            f"by({group!r}): column not found", did_you_mean(group, schema, "columns")
        )
    if dtype not in ("str", "int", "bool", "time"):
        hint = " For a float, use .bins([0, 10]) or .floor().cast(int)." * (dtype == "float")
        raise DefinitionError(
            f"{problem} of type {dtype}", f"Group by a str, int, bool or time.{hint}"
        )


def _infer_value_dtype(aggregation: Aggregation, schema: Mapping[str, DType]) -> DType:
    if aggregation.of is None:
        return "int"
    if columns := aggregation.event_columns:
        return f"record<{','.join(_event_column_dtype(column, schema) for column in columns)}>"
    kind, dtype = KINDS[aggregation.kind], infer_dtype(aggregation.of, schema)
    _check_input(aggregation, dtype, kind.accepts)
    if aggregation.against is None:
        return dtype
    other_dtype = infer_dtype(aggregation.against, schema)
    _check_input(aggregation, other_dtype, kind.accepts_second)
    return f"pair<{dtype},{other_dtype}>"


def _event_column_dtype(column: Expr, schema: Mapping[str, DType]) -> DType:
    if "<" in (dtype := infer_dtype(column, schema)):
        raise DefinitionError(
            f"last_events does not support a column of type {dtype}",
            "List scalar columns, or reduce this one, as in "
            "last_events({'tag': col('tags')[0]}, k=8).",
        )
    return dtype


def _check_input(
    aggregation: Aggregation, dtype: DType, accepted_types: tuple[DType, ...] | None
) -> None:
    if "<" in dtype:
        _check_lists(aggregation, dtype)
    kind = aggregation.kind
    if accepted_types is None or dtype in accepted_types:
        return
    if kind in ("median", "quantile", "approx_quantiles") and dtype == "time":
        raise DefinitionError(
            f"{kind} does not support type time",
            "Rounding could move a time by months. Over a number of events it is exact: "
            "median(col('at').cast(int)).over(events(1000)).floor().cast(int).cast(datetime).",
        )
    if kind == "slope" and dtype == "time":
        raise DefinitionError(
            "slope does not support a time as its first input",
            "Pass the time second, as in slope(col('price'), col('at')).",
        )
    raise DefinitionError(
        f"{kind} does not support type {dtype}", "Cast the input to int or float."
    )


def _check_lists(aggregation: Aggregation, dtype: DType) -> None:
    kind = aggregation.kind
    if not is_list(dtype) or not KINDS[kind].accepts_lists:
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
    return f"map<str,{dtype}>" if aggregation.group is not None else dtype


def _ungrouped_dtype(aggregation: Aggregation, input_dtype: DType) -> DType:
    if aggregation.position is not None:
        input_dtype = field_dtypes(input_dtype)[aggregation.position]
    result = KINDS[aggregation.kind].result or input_dtype
    dtype = result if isinstance(result, str) else result(input_dtype)
    return dtype if aggregation.k is None else f"list<{dtype}>"


def check_reversible(view: str, aggregations: Mapping[str, Aggregation], ttl: int | None) -> None:
    """Raises DefinitionError if an aggregation does not support retracting events."""
    for name, aggregation in aggregations.items():
        prefix = f"{view}:{public_name(name)}: the source can retract rows (before_image=), but"
        if not KINDS[aggregation.kind].is_reversible:
            kinds = (name for name, kind in KINDS.items() if kind.is_reversible)
            raise DefinitionError(
                f"{prefix} {aggregation.kind} cannot be reversed",
                f"Use one of {', '.join(kinds)}.",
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
