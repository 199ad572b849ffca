"""Evaluates expressions with both compilers, and the examples of the function registry."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import pyarrow as pa

import tondo.features as f
from tondo.features.errors import ValueStateError
from tondo.features.language.columns import storage_type
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.compile_row import compile_row
from tondo.features.language.types import infer_dtype
from tondo.features.language.units.conversion import Units
from tondo.features.values.dtypes import DType, to_arrow

ERROR = "the state error"
EXAMPLE_COLUMNS: dict[str, tuple[DType, Any]] = {
    "n": ("int", 7),
    "x": ("float", 2.5),
    "missing": ("float", None),
    "s": ("str", "red wine"),
    "json": ("str", '{"cart": {"items": [{"price": 9.5}]}}'),
    "zone": ("str", "America/New_York"),
    "t": ("time", 1_710_081_015_000_000),
    "xs": ("list<float>", [3.0, 1.0, 4.0, 1.0]),
    "m": ("map<str,int>", {"a": 2, "7": 5}),
}
EXAMPLE_SCHEMA = {name: dtype for name, (dtype, _) in EXAMPLE_COLUMNS.items()}


def parse_example(code: str) -> f.Expr:
    """Builds the expression, with its units converted as in a view."""
    names = {name: getattr(f, name) for name in f.__all__} | {n: f.col(n) for n in EXAMPLE_COLUMNS}
    return Units(EXAMPLE_SCHEMA).convert(eval(code, names))


def run_example(code: str) -> Any:
    """The result for the example row, with a time as a string and a float to four decimals."""
    expr = parse_example(code)
    expr = expr.cast(str) if infer_dtype(expr, EXAMPLE_SCHEMA) == "time" else expr
    (result,) = evaluate(
        expr, **{name: (dtype, [value]) for name, (dtype, value) in EXAMPLE_COLUMNS.items()}
    )
    return round(result, 4) if isinstance(result, float) else result


def evaluate(expr: f.Expr, **columns: tuple[DType, Sequence[Any]]) -> list[Any]:
    """The result for each row. Fails unless rows and columns agree in type and in every bit."""
    schema = {name: dtype for name, (dtype, _) in columns.items()}
    function, by_row = compile_row(expr, schema), []
    for values in zip(*(values for _, values in columns.values()), strict=True):
        try:
            by_row.append(function(dict(zip(columns, values, strict=True)), 0))
        except ValueStateError:
            by_row.append(ERROR)
    # Slices, because their buffers do not start at the first row.
    arrays = {
        name: pa.array([*values[-1:], *values], to_arrow(dtype))[1:]
        for name, (dtype, values) in columns.items()
    }
    column = compile_columns(expr, schema)(arrays, pa.array([0] * len(by_row), to_arrow("time")))
    dtype = infer_dtype(expr, schema)
    assert column.values.type == to_arrow(dtype)
    column.values.validate(full=True)
    by_column = column.values.cast(storage_type(dtype)).to_pylist(maps_as_pydicts="strict")
    for index in () if column.errors is None else np.flatnonzero(column.errors):
        assert by_column[index] is None
        by_column[index] = ERROR
    for index, (a, b) in enumerate(zip(by_row, by_column, strict=True)):
        assert repr(a) == repr(b), (a, b, expr, [values[index] for _, values in columns.values()])
    return by_row
