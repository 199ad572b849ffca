"""Distinguishes identifiers from quantities."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.key_names import (
    is_id_name,
    key_stem,
    may_be_count_name,
    may_be_id_name,
)
from tondo.app.starter.service.draft.measures import to_floats
from tondo.app.starter.service.draft.tables import DraftColumn

_MAX_ORDINAL_VALUES = 30
"""A column like ``floor_number`` is treated as an id above this many distinct values."""
_CATEGORY_LIMITS = ((100, 5), (1_000, 20))
"""Limits for a category: (maximum distinct values, minimum average rows per value)."""


def has_whole_numbers(column: DraftColumn) -> bool:
    """Checks whether a float column contains only integers, like nullable pandas keys."""
    if column.dtype != "float":
        return False
    for values in (column.values[:100], column.values):  # most floats fail in the first rows
        floats = to_floats(replace(column, values=values))
        floats = floats[~np.isnan(floats)]
        if not ((floats == np.floor(floats)) & (np.abs(floats) <= 2**53)).all():
            return False
    return bool(len(floats))


def as_key(column: DraftColumn) -> DraftColumn:
    """Casts a float column of whole numbers to integers. Other columns are unchanged."""
    if not has_whole_numbers(column):
        return column
    floats = to_floats(column)
    values = pa.array(np.nan_to_num(floats).astype(np.int64), mask=np.isnan(floats))
    return replace(column, dtype="int", values=values)


def looks_like_id(column: DraftColumn) -> bool:
    """Checks whether a column's name and values suggest an identifier."""
    if not (may_be_id_name(column.name) and column.has_key_type):
        return False
    if is_id_name(column.name) or column.dtype == "str":
        return True
    return column.distinct_count > (_MAX_ORDINAL_VALUES if may_be_count_name(column.name) else 2)


def is_row_id(column: DraftColumn) -> bool:
    """Checks whether a column identifies rows: unique strings, a unique id or a counter."""
    if not (column.has_key_type and column.is_unique):
        return False
    # R keeps the row names of a subset, so they need not be consecutive.
    if column.dtype == "str" or may_be_id_name(column.name) or key_stem(column.name) == "rowname":
        return True
    bounds = pc.min_max(column.values).as_py()
    return bool(bounds["max"] - bounds["min"] == column.distinct_count - 1)


def is_category(column: DraftColumn) -> bool:
    """Checks whether an id has few enough values to be used as a categorical feature."""
    return any(
        column.distinct_count <= min(limit, column.non_null_count // rows)
        for limit, rows in _CATEGORY_LIMITS
    )
