"""Compiles expressions into functions over single rows, for requests and streams.

Values are Python objects: null is ``None``, a time is an ``int`` in µs. ValueStateError means the
state ``error``. A property test compares the results with those of ``compile_columns``.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.language import scalar_functions as scalar
from tondo.features.language.expressions import Call, Col, Expr, Lit, QueryTime, Ref
from tondo.features.language.scalar_functions import cosine, dot
from tondo.features.language.types import TypedExpr, annotate_types
from tondo.features.language.zones import local_time
from tondo.features.values.dtypes import DType

RowFunction = Callable[[Mapping[str, Any], int], Any]


def compile_row(expr: Expr, schema: Mapping[str, DType]) -> RowFunction:
    """Compiles an expression into a function of (row, query time in µs).

    The row holds columns as ``x`` and features as ``@x``. Compiling can raise DefinitionError, and
    the compiled function can raise ValueStateError.
    """
    return _compile(annotate_types(expr, schema))


def _compile(typed_expr: TypedExpr) -> RowFunction:
    node = typed_expr.node
    if isinstance(node, (Col, Ref)):
        name = node.name if isinstance(node, Col) else f"@{node.name}"
        return lambda row, q: row[name]
    if isinstance(node, Lit):
        constant = node.value
        return lambda row, q: constant
    if isinstance(node, QueryTime):
        return lambda row, q: q
    assert isinstance(node, Call)
    args = [_compile(arg) for arg in typed_expr.args]
    compile_null_aware = _NULL_AWARE_OPS.get(node.op)
    return (
        compile_null_aware(args)
        if compile_null_aware
        else _propagate_nulls(scalar_function_for(node, typed_expr), args)
    )


def _propagate_nulls(function: Callable[..., Any], args: list[RowFunction]) -> RowFunction:
    """Wraps a function so that it returns null if any argument is null."""
    if len(args) == 1:
        return _compile_strict_unary(function, args[0])
    if len(args) == 2:
        return _compile_strict_binary(function, *args)

    def evaluate(row: Mapping[str, Any], q: int) -> Any:
        values = [arg(row, q) for arg in args]
        return None if any(value is None for value in values) else function(*values)

    return evaluate


def _compile_strict_unary(function: Callable[..., Any], arg: RowFunction) -> RowFunction:
    def evaluate(row: Mapping[str, Any], q: int) -> Any:
        value = arg(row, q)
        return None if value is None else function(value)

    return evaluate


def _compile_strict_binary(
    function: Callable[..., Any], left: RowFunction, right: RowFunction
) -> RowFunction:
    def evaluate(row: Mapping[str, Any], q: int) -> Any:
        a, b = left(row, q), right(row, q)
        return None if a is None or b is None else function(a, b)

    return evaluate


def _compile_is_null(args: list[RowFunction]) -> RowFunction:
    (arg,) = args
    return lambda row, q: arg(row, q) is None


def _compile_fill_null(args: list[RowFunction]) -> RowFunction:
    arg, fallback = args

    def fill(row: Mapping[str, Any], q: int) -> Any:
        value = arg(row, q)
        return fallback(row, q) if value is None else value

    return fill


def _compile_conditional(args: list[RowFunction]) -> RowFunction:
    condition, then, otherwise = args
    return lambda row, q: then(row, q) if condition(row, q) else otherwise(row, q)


def _logical_operator(dominant_value: bool) -> Callable[[list[RowFunction]], RowFunction]:
    """Builds three-valued ``and`` (if ``dominant_value`` is False) or ``or`` (if it is True)."""

    def build(args: list[RowFunction]) -> RowFunction:
        left, right = args

        def evaluate(row: Mapping[str, Any], q: int) -> Any:
            a, b = left(row, q), right(row, q)
            if a is dominant_value or b is dominant_value:
                return dominant_value
            return None if a is None or b is None else not dominant_value

        return evaluate

    return build


_NULL_AWARE_OPS: dict[str, Callable[[list[RowFunction]], RowFunction]] = {
    "and": _logical_operator(False),
    "fill_null": _compile_fill_null,
    "if": _compile_conditional,
    "is_null": _compile_is_null,
    "or": _logical_operator(True),
}


def scalar_function_for(node: Call, typed_expr: TypedExpr) -> Callable[..., Any]:
    """Returns the scalar function that implements an operation on non-null values."""
    input_dtype = typed_expr.args[0].dtype
    if node.op == "cast":
        return scalar.CASTS[input_dtype, typed_expr.dtype]
    if node.op == "sub" and input_dtype == "time":
        return scalar.seconds_between
    function = (_INT_OPS.get(node.op) if input_dtype == "int" else None) or _GENERIC_OPS[node.op]
    return (lambda typed_expr: function(typed_expr, *node.params)) if node.params else function


def _with_overflow_check(function: Callable[..., int]) -> Callable[..., int]:
    return lambda *args: scalar.check_int64(function(*args))


_INT_OPS: dict[str, Callable[..., Any]] = {
    "abs": _with_overflow_check(abs),
    "add": _with_overflow_check(operator.add),
    "floordiv": lambda a, b: scalar.check_int64(a // b) if b else None,
    "mul": _with_overflow_check(operator.mul),
    "neg": _with_overflow_check(operator.neg),
    "sub": _with_overflow_check(operator.sub),
}
_GENERIC_OPS: dict[str, Callable[..., Any]] = {
    **scalar.TIME_PARTS,
    "abs": abs,
    "add": operator.add,
    "ceil": scalar.ceil,
    "clip": scalar.clip,
    "contains": lambda value, text: text in value,
    "cosine": cosine,
    "div": lambda a, b: a / b if b else None,
    "dot": dot,
    "ends_with": lambda value, text: value.endswith(text),
    "eq": operator.eq,
    "floor": scalar.floor,
    "floordiv": lambda a, b: a // b if b else None,
    "ge": operator.ge,
    "geo_distance": scalar.geo_distance,
    "gt": operator.gt,
    "hash_bucket": scalar.hash_bucket,
    "in_zone": local_time,
    "le": operator.le,
    "is_in": scalar.is_in,
    "length": len,
    "log": scalar.log,
    "lower": str.lower,
    "lt": operator.lt,
    "mod": lambda a, b: a % b if b else None,
    "mul": operator.mul,
    "ne": operator.ne,
    "neg": operator.neg,
    "not": operator.not_,
    "sqrt": scalar.sqrt,
    "starts_with": lambda value, text: value.startswith(text),
    "strip": str.strip,
    "sub": operator.sub,
    "substring": lambda value, start, count: value[start : start + count],
    "upper": str.upper,
}
