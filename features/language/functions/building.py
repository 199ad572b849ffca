"""Builds calls and validates their constant arguments."""

from __future__ import annotations

import reprlib
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from tondo.features.errors import DefinitionError
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.system.lazy_module import LazyModule

if TYPE_CHECKING:
    from tondo.features.language import expressions as nodes
    from tondo.features.language.expressions import Expr, Lit, Scalar
else:
    # Its classes inherit from the families, so it is imported after them.
    nodes = LazyModule("tondo.features.language.expressions")

__all__ = [
    "call",
    "nodes",
    "require_choice",
    "require_constants",
    "require_int",
    "require_operands",
    "require_string",
]


def call(op: str, *args: Any, params: tuple[Scalar, ...] = ()) -> Expr:
    """Builds a call. The arguments can be expressions, aggregations or constants."""
    if params and (prepare := FUNCTIONS[op].prepare):
        prepare(*params)  # reports an invalid pattern or format on the line that has it
    return nodes.Call(op, tuple(map(nodes.to_expr, args)), params)


def require_string(function: str, value: Any) -> str:
    """Returns a constant string, or raises DefinitionError."""
    if not isinstance(value, str):
        raise _wrong_constant(function, value, "a constant str")
    return str(nodes.lit(value).value)


def require_int(function: str, value: Any, minimum: int, maximum: int | None = None) -> int:
    """Returns a constant integer in the range, or raises DefinitionError."""
    number = int(value) if isinstance(value, np.integer) else value
    if type(number) is int and minimum <= number <= (2**63 - 1 if maximum is None else maximum):
        return number
    bounds = f">= {minimum}" if maximum is None else f"from {minimum:,} to {maximum:,}"
    raise _wrong_constant(function, value, f"an int {bounds}")


def require_choice[Choice: (str, bool)](function: str, value: Any, *choices: Choice) -> Choice:
    """Returns one of the choices, or raises DefinitionError."""
    if isinstance(value, type(choices[0])) and value in choices:
        return choices[choices.index(value)]
    raise _wrong_constant(function, value, " or ".join(map(repr, choices)))


def _wrong_constant(function: str, value: Any, expected: str) -> DefinitionError:
    text = "an expression" if isinstance(value, nodes.Operand) else reprlib.repr(value)
    return DefinitionError(f"{function}() does not accept {text}", f"Use {expected}.")


def require_constants(function: str, values: Any, example: str) -> list[Lit]:
    """Converts a list of non-null constants to literals, or raises DefinitionError."""
    if isinstance(values, (str, nodes.Operand)) or not isinstance(values, Iterable):
        raise DefinitionError(f"{function}({values!r}) requires a list", f"For example: {example}.")
    if getattr(values, "ndim", 1) != 1:  # a data frame would give its column names
        raise DefinitionError(
            f"{function}() requires a list, not a table", f"Pass a column: {function}(table['a'])."
        )
    constants = [nodes.lit(value) for value in values]
    if not constants or any(constant.value is None for constant in constants):
        raise DefinitionError(
            f"{function}() requires non-null constants",
            "Use is_null() to test for null." if constants else f"For example: {example}.",
        )
    return constants


def require_operands(function: str, values: Sequence[Any], minimum: int = 2) -> Sequence[Any]:
    """Returns the arguments of a function that takes either several values or one list of them."""
    if len(values) == 1 and isinstance(values[0], list | tuple | Iterator):
        values, minimum = list(values[0]), 1
    if len(values) < minimum:
        raise DefinitionError(
            f"{function}() has too few values", f"For example: {function}(col('a'), col('b'))."
        )
    if values and all(isinstance(value, str) for value in values):
        raise DefinitionError(
            f"{function}() takes strings as constants, not as column names",
            f"Write col({values[0]!r}) for a column, or lit({values[0]!r}) for a constant.",
        )
    return values
