"""Converts a family's columns to the types that an imported model was fitted on.

The conversions are expressions, so online and batch predictions apply them identically.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.language.expressions import Col, Expr, fits_int64
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType, to_arrow
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    STRING_DTYPE,
    MatrixColumn,
    compute_column,
    output_types,
)
from tondo.training.package.conversions import Conversion
from tondo.training.package.file_columns import join_names
from tondo.training.package.input_checks import check_table

_BOOL_CODES = {"true": 1, "false": 0}


@dataclass(frozen=True, slots=True, eq=False)
class FamilyRows:
    """Sample rows from a family's service, used to inspect its columns' values."""

    plan: ServicePlan
    table: pa.Table

    def dtype(self, column: MatrixColumn) -> DType:
        """Infers a column's type."""
        return infer_dtype(column.expr, output_types(self.plan))

    def values(self, column: MatrixColumn) -> pa.Array:
        """Evaluates a column on the sample rows."""
        return compute_column(column.expr, output_types(self.plan), self.table)

    def distinct_values(self, column: MatrixColumn) -> list[Any]:
        """Returns a column's distinct non-null values."""
        return list(pc.unique(self.values(column).drop_null()).to_pylist())


def as_numbers(column: MatrixColumn, rows: FamilyRows) -> MatrixColumn:
    """Converts a column to numbers. Raises BadInput if it contains non-numeric strings."""
    if rows.dtype(column) != STRING_DTYPE:
        return column
    numeric_column = replace(column, expr=column.expr.cast(float), categories=None)
    invalid_values = rows.values(column).filter(pc.is_null(rows.values(numeric_column))).drop_null()
    if invalid_values := [text for text in pc.unique(invalid_values).to_pylist() if text.strip()]:
        raise BadInput(
            f"the model reads {column.name} as numbers, but the family has strings like "
            f"{invalid_values[0]!r}, and the model does not include a category encoding",
            "Save the encoder with the model in a scikit-learn pipeline, or compute the numbers "
            "with columns= in model.py.",
        )
    return replace(numeric_column, conversion=Conversion(column.expr))


def as_type(
    column: MatrixColumn,
    dtype: str,
    rows: FamilyRows,
    *,
    via: str = "float64",
    allows_missing: bool = True,
    allows_rounding: bool = False,
) -> MatrixColumn:
    """Converts a column to a numeric NumPy type; see ``Conversion``.

    Raises BadInput if a sample value cannot be converted losslessly.
    """
    source = column.conversion.source if column.conversion else column.expr
    conversion = Conversion(source, dtype, via, allows_missing, allows_rounding)
    column = replace(as_numbers(column, rows), conversion=conversion)
    check_table(rows.plan, [column], rows.table)
    return column


def as_strings(column: MatrixColumn, rows: FamilyRows) -> MatrixColumn:
    """Converts a column to strings. Raises BadInput unless it holds strings or integers."""
    dtype = rows.dtype(column)
    if dtype not in (STRING_DTYPE, "int"):
        raise BadInput(
            f"the model reads {column.name} as text, but the family has values of type {dtype}, "
            "whose string format is ambiguous",
            "Use columns= in model.py to produce the strings that the model was trained on.",
        )
    return column if dtype == STRING_DTYPE else replace(column, expr=column.expr.cast(str))


def as_categories(
    column: MatrixColumn, categories: Sequence[Any], rows: FamilyRows
) -> MatrixColumn:
    """Converts a column to strings that match the model's categories, in the model's order.

    Raises BadInput if the column cannot hold these categories.
    """
    dtype, expr = rows.dtype(column), column.expr
    if dtype == STRING_DTYPE and all(isinstance(each, str) for each in categories):
        return replace(column, categories=tuple(categories))
    if dtype == STRING_DTYPE and all(isinstance(each, bool) for each in categories):
        category_names = tuple(str(each).lower() for each in categories)
        return replace(column, expr=expr.lower(), categories=category_names)
    if dtype == STRING_DTYPE:
        dtype = "int" if all(isinstance(each, int) for each in categories) else "float"
        expr = expr.cast(dtype)
    values = [
        _convert_category(each, dtype) if dtype in NUMERIC_DTYPES else None for each in categories
    ]
    valid_values = [value for value in values if value is not None]
    if valid_values:
        table = pa.table({"value": pa.array(values, to_arrow(dtype))})
        keys = compute_column(
            _cast_to_string(Col("value"), dtype), {"value": dtype}, table
        ).to_pylist()
        # A category that the column cannot hold still takes up its code.
        category_names = tuple(
            key or f"not {each!r}" for key, each in zip(keys, categories, strict=True)
        )
        string_column = replace(
            column, expr=_cast_to_string(expr, dtype), categories=category_names
        )
        is_convertible = bool(rows.distinct_values(string_column)) or not rows.distinct_values(
            column
        )
        if is_convertible and len(set(category_names)) == len(category_names):
            return string_column
    raise BadInput(
        f"the model reads {column.name} as the categories "
        f"{join_names(map(repr, categories))}, which "
        f"do not match the family's values of type {rows.dtype(column)}",
        "Use columns= in model.py to convert the column to the format used in training.",
    )


def _cast_to_string(expr: Expr, dtype: DType) -> Expr:
    return (expr + 0.0 if dtype == "float" else expr).cast(str)  # adding turns -0.0 into 0.0


def _convert_category(category: Any, dtype: DType) -> float | None:
    """Converts a category to a numeric type, or returns None if that is not possible."""
    if isinstance(category, str):
        category = _BOOL_CODES.get(category.lower(), category)
    with suppress(TypeError, ValueError, OverflowError):
        number = float(category)
        if dtype == "float":
            return number
        if dtype == "bool":
            return bool(number) if number in (0, 1) else None
        is_exact = isinstance(category, int) or str(category).isdecimal()
        integer = int(category if is_exact else number)
        return integer if number.is_integer() and fits_int64(integer) else None
    return None
