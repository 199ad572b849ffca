"""Compiles expressions into functions over single rows, for requests and streams.

Values are Python objects: null is ``None``, a time is an ``int`` in µs. ValueStateError means the
state ``error``. A property test compares the results with those of ``compile_columns``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.language.expressions import Col, Expr, Lit, QueryTime, Ref
from tondo.features.language.functions.casts import CAST_OPS
from tondo.features.language.functions.registry import Nulls
from tondo.features.language.types import TypedCall, TypedExpr, annotate_types
from tondo.features.user_code.specs import PYTHON_OP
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
    assert isinstance(typed_expr, TypedCall)
    typed_args, params = split_arguments(typed_expr)
    args, function = [_compile(arg) for arg in typed_args], typed_expr.overload.row
    if typed_expr.function.nulls is Nulls.LAZY:
        compiled: RowFunction = function(*args, *params)
        return compiled
    if typed_expr.function.nulls is Nulls.HANDLE:
        return lambda row, q: function(*[arg(row, q) for arg in args], *params)
    if params and len(args) == 1:
        (arg,) = args
        return lambda row, q: None if (value := arg(row, q)) is None else function(value, *params)
    return _propagate_nulls(bind_parameters(function, params), args)


def split_arguments(call: TypedCall) -> tuple[tuple[TypedExpr, ...], tuple[Any, ...]]:
    """Returns the arguments to evaluate for each row, and the implementations' parameters."""
    function, args = call.function, call.args
    is_bound = function.op in CAST_OPS or function.op == PYTHON_OP  # they chose the overload
    params = () if is_bound else call.node.params
    if (index := function.constants_from) is not None:
        args, params = args[:index], tuple(_compile(arg)({}, 0) for arg in args[index:])
    return args, (function.prepare(*params),) if function.prepare else params


def bind_parameters(function: Callable[..., Any], params: tuple[Any, ...]) -> Callable[..., Any]:
    """Returns a function that passes ``params`` after its own arguments."""
    return (lambda *args: function(*args, *params)) if params else function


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
