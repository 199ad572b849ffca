"""Distinguishes identifiers from quantities."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.key_names import (
    is_id_name,
    may_be_a_count,
    may_be_id_name,
    stem,
)
from tondo.app.starter.service.draft.measures import numbers
from tondo.app.starter.service.draft.tables import Column

_MAX_RANKS = 30
"""A column like ``floor_number`` is treated as an id above this many distinct values."""
_CATEGORY_LIMITS = ((100, 5), (1_000, 20))
"""Limits for a category: (maximum distinct values, minimum average rows per value)."""


def has_whole_numbers(column: Column) -> bool:
    """Checks whether a float column contains only integers, like nullable pandas keys."""
    if column.dtype != "float":
        return False
    for values in (column.values[:100], column.values):  # most floats fail in the first rows
        floats = numbers(replace(column, values=values))
        floats = floats[~np.isnan(floats)]
        if not ((floats == np.floor(floats)) & (np.abs(floats) <= 2**53)).all():
            return False
    return bool(len(floats))


def as_key(column: Column) -> Column:
    """Casts a float column of whole numbers to integers. Other columns are unchanged."""
    if not has_whole_numbers(column):
        return column
    floats = numbers(column)
    values = pa.array(np.nan_to_num(floats).astype(np.int64), mask=np.isnan(floats))
    return replace(column, dtype="int", values=values)


def is_named_id(column: Column) -> bool:
    """Checks whether a column's name and values suggest an identifier."""
    if not (may_be_id_name(column.name) and column.is_key):
        return False
    if is_id_name(column.name) or column.dtype == "str":
        return True
    return column.distinct > (_MAX_RANKS if may_be_a_count(column.name) else 2)


def is_row_id(column: Column) -> bool:
    """Checks whether a column identifies rows: unique strings, a unique id or a counter."""
    if not (column.is_key and column.is_unique):
        return False
    # R keeps the row names of a subset, so they need not be consecutive.
    if column.dtype == "str" or may_be_id_name(column.name) or stem(column.name) == "rowname":
        return True
    bounds = pc.min_max(column.values).as_py()
    return bool(bounds["max"] - bounds["min"] == column.distinct - 1)


def is_category(column: Column) -> bool:
    """Checks whether an id has few enough values to be used as a categorical feature."""
    return any(
        column.distinct <= min(limit, column.known // rows) for limit, rows in _CATEGORY_LIMITS
    )
