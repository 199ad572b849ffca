"""Detects arithmetic that drops a duration's unit because the left operand is a float.

``float`` evaluates ``12.5 / hours(1)`` itself, so the mistake is only visible in the source code.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from tondo.features.durations import Duration
from tondo.features.findings import Finding

_DURATION_FUNCTIONS = frozenset({"milliseconds", "seconds", "minutes", "hours", "days"})


def lost_unit_warnings(
    file: Path, node: ast.AST, variables: Mapping[str, Any]
) -> Iterator[Finding]:
    """Yields a warning for each expression that drops a duration's unit.

    ``variables`` contains the module's globals after execution.
    """
    match node:
        case ast.Call(ast.Name("int" | "round")):
            return  # an explicit conversion to microseconds
        case ast.BinOp(ast.BinOp(op=ast.Mult()) as left, ast.Div(), right) if (
            _infer_type(left.right, variables) is Duration is _infer_type(right, variables)
        ):
            return  # the units cancel
        case ast.BinOp(left, operator, right) if (
            _infer_type(left, variables) is float and _infer_type(right, variables) is Duration
        ):
            number, duration = ast.unparse(left), ast.unparse(right)
            hint = f"Put the duration first: ({duration}) * ({number})."
            if not isinstance(operator, ast.Mult):
                hint = f"Apply the duration to the expression instead, as in x / ({duration})."
            yield Finding(
                "bare-duration",
                f"{file}:{node.lineno}: {ast.unparse(node)} is a plain number computed from "
                "microseconds: a duration loses its unit if the left operand is a float",
                hint,
                subject=file.name,
            )
    for child in ast.iter_child_nodes(node):
        yield from lost_unit_warnings(file, child, variables)


def _infer_type(node: ast.expr, variables: Mapping[str, Any]) -> type | None:
    """Infers an expression's type statically, or returns None."""
    match node:
        case ast.Constant(value):
            return type(value)
        case ast.Name(name):
            return type(variables.get(name))
        case ast.Call(ast.Name(name) | ast.Attribute(attr=name)) if name in _DURATION_FUNCTIONS:
            return Duration
        case (
            ast.Call(ast.Name("float"))
            | ast.Call(ast.Attribute(ast.Name("math"), "log" | "log2" | "log10" | "exp" | "sqrt"))
            | ast.Attribute(ast.Name("math" | "np"), "pi" | "tau" | "e")
        ):
            return float
        case ast.UnaryOp(operand=operand):
            return _infer_type(operand, variables)
        case ast.BinOp(left, operator, right):
            return _result_type(
                {_infer_type(left, variables), _infer_type(right, variables)}, operator
            )
    return None


def _result_type(operand_types: set[type | None], operator: ast.operator) -> type | None:
    if operand_types <= {int, float}:
        return float if float in operand_types or isinstance(operator, ast.Div) else int
    return Duration if operand_types == {int, Duration} and isinstance(operator, ast.Mult) else None
