"""Formats feature definitions in Python-like syntax for display."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.features.durations import duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import (
    OPERATOR_SYMBOLS,
    Aggregated,
    Call,
    Col,
    DurationLit,
    Expr,
    Lit,
    QueryTime,
    Ref,
)
from tondo.features.language.previous import is_previous, node_by, node_within
from tondo.features.language.python_calls import spec_of
from tondo.features.user_code.specs import PYTHON_OP


def format_feature(feature: Aggregation | Expr) -> str:
    """Formats a feature definition as a single line."""
    if isinstance(feature, Expr):
        return _format_expression(feature)
    if columns := [*map(_format_expression, feature.event_columns)]:
        call = f"last_events([{', '.join(columns)}], k={feature.k})"
        return f"{'.'.join([call, *_modifiers(feature)])}[{columns[feature.position or 0]}]"
    call = f"{feature.kind}({', '.join(_arguments(feature))})"
    return ".".join([call, *_modifiers(feature)])


def _arguments(aggregation: Aggregation) -> Iterator[str]:
    inputs = (aggregation.of, aggregation.against)
    yield from (_format_expression(expr) for expr in inputs if expr is not None)
    if aggregation.k is not None:
        yield f"k={aggregation.k}"
    if aggregation.kind == "approx_quantiles":
        yield str(list(aggregation.quantiles))
    elif aggregation.kind == "quantile":
        yield str(aggregation.quantiles[0])
    if aggregation.half_life is not None:
        yield f"half_life={duration(aggregation.half_life)}"
    if aggregation.is_distinct:
        yield "distinct=True"
    if aggregation.kind in ("skew", "kurtosis"):
        if not aggregation.is_population:
            yield "bias=False"
    elif aggregation.is_population:
        yield "ddof=0"


def _modifiers(aggregation: Aggregation) -> Iterator[str]:
    if aggregation.window is not None:
        ending = "" if aggregation.ending is None else f", ending={duration(aggregation.ending)}"
        yield f"over({duration(aggregation.window)}{ending})"
    if aggregation.event_count is not None:
        yield f"over(events({aggregation.event_count}))"
    if aggregation.condition is not None:
        yield f"where({_format_expression(aggregation.condition)})"
    if (group := aggregation.group) is not None:
        yield f"by({group if isinstance(group, str) else _format_expression(group)})"
    if aggregation.includes_request:
        yield "including_request()"


def _format_expression(expr: Expr) -> str:
    if isinstance(expr, Col | Ref):
        return expr.name
    if isinstance(expr, Aggregated):
        return format_feature(expr.aggregation)
    if isinstance(expr, QueryTime):
        return "query_time()"
    if isinstance(expr, DurationLit) and expr.unit and isinstance(expr.value, int | float):
        return duration(round(expr.value * expr.unit))
    if isinstance(expr, Lit):
        return repr(expr.value)
    assert isinstance(expr, Call)
    parts = [_format_expression(argument) for argument in expr.args]
    if expr.op == PYTHON_OP:
        spec, field = spec_of(expr), expr.params[1]
        return f"{spec.name}@{spec.digest[:8]}({', '.join(parts)})" + (f".{field}" if field else "")
    if is_previous(expr):
        by, within = node_by(expr), node_within(expr)
        options = f", by=[{', '.join(by)}]" if by else ""
        options += "" if within is None else f", within={duration(within)}"
        return f"previous({parts[0]}{options})"
    if expr.op in OPERATOR_SYMBOLS and len(parts) == 2:
        return f"({parts[0]} {OPERATOR_SYMBOLS[expr.op]} {parts[1]})"
    return f"{expr.op}({', '.join([*parts, *(repr(p) for p in expr.params)])})"
