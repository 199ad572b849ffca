"""Formats feature definitions in Python-like syntax for display."""

from __future__ import annotations

from tondo.features.durations import duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import (
    OPERATOR_SYMBOLS,
    Call,
    Col,
    DurationLit,
    Expr,
    Lit,
    QueryTime,
    Ref,
)


def format_feature(feature: Aggregation | Expr) -> str:
    """Formats a feature definition as a single line."""
    if isinstance(feature, Expr):
        return _format_expression(feature)
    arguments = [] if feature.of is None else [_format_expression(feature.of)]
    arguments += [] if feature.k is None else [f"k={feature.k}"]
    arguments += [str(list(feature.quantiles))] if feature.quantiles else []
    text = f"{feature.kind}({', '.join(arguments)})"
    text += f".over({duration(feature.window)})" if feature.window is not None else ""
    text += (
        f".where({_format_expression(feature.condition)})" if feature.condition is not None else ""
    )
    return text + (f".by({feature.group})" if feature.group is not None else "")


def _format_expression(expr: Expr) -> str:
    if isinstance(expr, Col | Ref):
        return expr.name
    if isinstance(expr, QueryTime):
        return "query_time()"
    if isinstance(expr, DurationLit) and expr.unit and isinstance(expr.value, int | float):
        return duration(round(expr.value * expr.unit))
    if isinstance(expr, Lit):
        return repr(expr.value)
    assert isinstance(expr, Call)
    parts = [_format_expression(argument) for argument in expr.args]
    if expr.op in OPERATOR_SYMBOLS and len(parts) == 2:
        return f"({parts[0]} {OPERATOR_SYMBOLS[expr.op]} {parts[1]})"
    return f"{expr.op}({', '.join([*parts, *(repr(p) for p in expr.params)])})"
