"""One expression, two compiled forms: Arrow columns and a Python row give the same value."""

from __future__ import annotations

import math
import struct
from typing import Any

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.expression_trees import (
    EXPRESSIONS,
    ROWS,
    SCHEMA,
    TIMES,
)
from tondo.features.errors import DefinitionError, ValueStateError
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.compile_row import compile_row
from tondo.features.language.expressions import (
    Expr,
)
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import to_arrow

ERROR = "the state error"


def _bits(value: Any) -> Any:
    """A float by its bits, one NaN for all; so −0.0 and 0.0 are told apart."""
    if isinstance(value, float):
        return "nan" if math.isnan(value) else struct.pack("<d", value)
    if isinstance(value, list):
        return list(map(_bits, value))
    return value


def _by_row(expr: Expr, rows: list[dict[str, Any]], times: list[int]) -> list[Any]:
    function, results = compile_row(expr, SCHEMA), []
    for row, q in zip(rows, times, strict=True):
        try:
            results.append(function(row, q))
        except ValueStateError:
            results.append(ERROR)
    return results


def _by_column(expr: Expr, rows: list[dict[str, Any]], times: list[int]) -> list[Any]:
    columns = {n: pa.array([row[n] for row in rows], to_arrow(t)) for n, t in SCHEMA.items()}
    column = compile_columns(expr, SCHEMA)(columns, pa.array(times, to_arrow("time")))
    values = column.values
    assert values.type == to_arrow(infer_dtype(expr, SCHEMA))
    shown = (values.cast(pa.int64()) if pa.types.is_timestamp(values.type) else values).to_pylist()
    if column.errors is None:
        return shown
    assert all(value is None for value, error in zip(shown, column.errors, strict=True) if error)
    return [ERROR if error else v for v, error in zip(shown, column.errors, strict=True)]


@given(EXPRESSIONS, ROWS, st.data())
def test_both_forms_give_the_same_value(
    expr: Expr, rows: list[dict[str, Any]], data: st.DataObject
) -> None:
    """Value, null or error: the row form and the column form never differ, to the last bit."""
    times = data.draw(st.lists(TIMES, min_size=len(rows), max_size=len(rows)))
    try:
        infer_dtype(expr, SCHEMA)
    except DefinitionError:
        return
    by_row, by_column = _by_row(expr, rows, times), _by_column(expr, rows, times)
    assert [_bits(v) for v in by_row] == [_bits(v) for v in by_column]
    assert [type(v) for v in by_row] == [type(v) for v in by_column]
