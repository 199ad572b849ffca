"""Distinguishes identifiers from quantities."""

from __future__ import annotations

import pyarrow.compute as pc

from tondo.training.drafting.profile.key_names import (
    is_id_name,
    key_stem,
    may_be_count_name,
    may_be_id_name,
)
from tondo.training.drafting.tables import DraftColumn, Table

RECOMMENDER_HINT = "To recommend items, see docs/guides/recommendations.md."
_MAX_ORDINAL_VALUES = 30
"""A column like ``floor_number`` is treated as an id above this many distinct values."""
_CATEGORY_LIMITS = ((100, 5), (1_000, 20))
"""Limits for a category: (maximum distinct values, minimum average rows per value)."""


def looks_like_id(column: DraftColumn) -> bool:
    """Checks whether a column's name and values suggest an identifier."""
    if not (may_be_id_name(column.name) and column.has_key_type):
        return False
    if is_id_name(column.name) or column.dtype == "str":
        return True
    return column.distinct_count > (_MAX_ORDINAL_VALUES if may_be_count_name(column.name) else 2)


def is_id_label(column: DraftColumn) -> bool:
    """Checks whether a label names things. A rank, or one such as ``sales_num``, is a quantity."""
    return (
        looks_like_id(column.as_key)
        and column.distinct_count > 2
        and not may_be_count_name(column.name)
    )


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


def is_identifier(column: DraftColumn) -> bool:
    """Checks whether a column is an id, by its links, its name or its values."""
    if column.is_key or (column.is_kept and not is_id_name(column.name)):
        return column.is_key
    # In a table of a few rows, any measurement may be unique and consecutive.
    return looks_like_id(column) or (column.non_null_count > 10 and is_row_id(column))


def value_columns(table: Table) -> list[DraftColumn]:
    """Returns the columns that vary, except ids, timestamps and lists."""
    return [
        column
        for column in table.columns.values()
        if column.dtype != "time" and not column.is_list and column.distinct_count > 1
        if not is_identifier(column) and all(t.column != column.name for t in table.unread_times)
    ]
