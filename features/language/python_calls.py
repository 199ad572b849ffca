"""Connects calls of Python functions to type checking and to both compilers."""

from __future__ import annotations

from collections.abc import Iterator, KeysView, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import MaskedColumn, any_of, as_arrow, from_array, storage_type
from tondo.features.language.expressions import Call, Expr, Operand, walk
from tondo.features.language.functions.registry import Function, Nulls, Overload, Unit
from tondo.features.system.lazy_module import LazyModule
from tondo.features.user_code.specs import PYTHON_OP, FunctionSpec
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

_calls = LazyModule("tondo.features.user_code.calls")  # features without user code never need it

PYTHON_FUNCTION = Function(
    op=PYTHON_OP,
    builder=Call,
    overloads=(),
    examples={},
    unit=Unit.UNKNOWN,
    nulls=Nulls.HANDLE,
    symbol="",
    hint="",
    constants_from=None,
    prepare=None,
    check=None,
    is_reduction=False,
    zone_argument=None,
    calendar=None,
)
"""Stands in for a registry entry. Each call gets its overload from ``python_overload``."""


class RecordCall(Operand):
    """A call whose result has several fields. ``call["name"]`` selects one, and ``**call`` all."""

    __slots__ = ("_fields", "_name")

    def __init__(self, name: str, fields: Mapping[str, Call]) -> None:
        self._name, self._fields = name, fields

    def __repr__(self) -> str:
        return f"{self._name}(…), with the fields {', '.join(self._fields)}"

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        printer.text(repr(self))

    def __getattribute__(self, name: str) -> Any:
        if not name.startswith("_") and name != "keys" and name in self._fields:
            return self._fields[name]
        return super().__getattribute__(name)

    def __getitem__(self, name: Any) -> Expr:
        if not isinstance(name, str) or name not in self._fields:
            raise DefinitionError(
                f"the result of {self._name} has no field {name!r}",
                did_you_mean(str(name), self._fields, "fields"),
            )
        return self._fields[name]

    def keys(self) -> KeysView[str]:  # type: ignore[override]  # as ** requires
        """Returns the names of the fields."""
        return self._fields.keys()

    def _as_expr(self) -> Expr:
        raise DefinitionError(
            f"{self._name} returns the fields {', '.join(self._fields)}",
            f"Select one, as in {self._name}(…)[{next(iter(self._fields))!r}].",
        )


def python_calls(expr: Expr) -> Iterator[Call]:
    """Yields the calls of Python functions in an expression, outer ones first."""
    return (node for node in walk(expr) if isinstance(node, Call) and node.op == PYTHON_OP)


def calls_python(*expressions: Expr) -> bool:
    """Whether any of the expressions calls a Python function."""
    return any(True for expr in expressions for _ in python_calls(expr))


def spec_of(call: Call) -> FunctionSpec:
    """Returns the function that a call runs."""
    spec = call.params[0]
    assert isinstance(spec, FunctionSpec)
    return spec


def parameter_types(call: Call, argument_types: Sequence[DType]) -> tuple[DType, ...]:
    """Returns the types that a function receives. Raises DefinitionError for a mismatch."""
    spec, dtypes = spec_of(call), []
    for parameter, actual in zip(spec.parameters, argument_types, strict=True):
        expected = parameter.dtype or actual
        is_widened = (actual, expected) in (("int", "float"), ("list<int>", "list<float>"))
        if expected == "null" or not (actual in (expected, "null") or is_widened):
            raise DefinitionError(
                f"parameter {parameter.name!r} of {spec.name} has type "
                f"{parameter.dtype or 'array'}, but its argument has type {actual}",
                "Change the annotation, or use cast() on the argument."
                + " For a function of many rows, add batch=True." * (expected == f"list<{actual}>"),
            )
        dtypes.append(expected)
    return tuple(dtypes)


def python_overload(call: Call, dtypes: tuple[DType, ...]) -> Overload:
    """Returns the row and column implementations of a call."""
    spec = spec_of(call)
    index = [result.name for result in spec.results].index(str(call.params[1]))
    required = [i for i, parameter in enumerate(spec.parameters) if not parameter.is_nullable]

    def compute_row(*values: Any) -> Any:
        for position in required:
            if values[position] is None:
                return None
        return _calls.call_row(spec, dtypes, values)[index]

    return Overload(
        f"{', '.join(dtypes)} -> {spec.results[index].dtype}",
        compute_row,
        partial(_compute_column, spec, dtypes, index),
        fails=f"a failure of the function {spec.name}",
    )


def select_inputs(spec: FunctionSpec, args: Sequence[MaskedColumn]) -> tuple[Any, list[pa.Array]]:
    """Returns the positions of the rows that need a call, and their arguments."""
    nulls = (
        arg.nulls for arg, each in zip(args, spec.parameters, strict=True) if not each.is_nullable
    )
    is_skipped = any_of([*(arg.errors for arg in args), *nulls])
    rows = np.flatnonzero(~is_skipped)
    arrays = [as_arrow(arg.values, arg.nulls if arg.nulls.any() else None) for arg in args]
    return rows, arrays if len(rows) == len(is_skipped) else [array.take(rows) for array in arrays]


def _compute_column(
    spec: FunctionSpec, dtypes: tuple[DType, ...], index: int, *args: MaskedColumn
) -> MaskedColumn:
    dtype, errors = spec.results[index].dtype, any_of(arg.errors for arg in args).copy()
    rows, arrays = select_inputs(spec, args)
    if not len(rows):
        return replace(from_array(pa.nulls(len(errors), storage_type(dtype)), dtype), errors=errors)
    results, failed = _calls.call_columns(spec, dtypes, arrays)
    values = results[index]
    if len(rows) < len(errors):
        positions = np.full(len(errors), -1)
        positions[rows] = np.arange(len(rows))
        values = values.take(pa.array(positions, mask=positions < 0))
    if failed is not None:
        errors[rows[failed]] = True
    return replace(from_array(values, dtype), errors=errors)
