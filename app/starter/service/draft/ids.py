"""Tells identifiers from quantities."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.key_names import may_be_a_count, may_say_id, says_id, stem
from tondo.app.starter.service.draft.measures import numbers
from tondo.app.starter.service.draft.tables import Column

_MOST_RANKS = 30
"""A column such as ``floor_number`` with more values than this is taken for an identifier."""
_CATEGORIES = ((100, 5), (1_000, 20))
"""Up to so many values, each needs so many rows on average."""


def has_whole_numbers(column: Column) -> bool:
    """Whether a float column only has integers, as pandas writes keys that have gaps."""
    if column.dtype != "float":
        return False
    for values in (column.values[:100], column.values):  # most floats fail in the first rows
        floats = numbers(replace(column, values=values))
        floats = floats[~np.isnan(floats)]
        if not ((floats == np.floor(floats)) & (np.abs(floats) <= 2**53)).all():
            return False
    return bool(len(floats))


def as_key(column: Column) -> Column:
    """A column of whole floats as integers; any other column as it is."""
    if not has_whole_numbers(column):
        return column
    floats = numbers(column)
    values = pa.array(np.nan_to_num(floats).astype(np.int64), mask=np.isnan(floats))
    return replace(column, dtype="int", values=values)


def is_named_id(column: Column) -> bool:
    """Whether its name and values say that a column identifies something."""
    if not (may_say_id(column.name) and column.is_key):
        return False
    if says_id(column.name) or column.dtype == "str":
        return True
    return column.distinct > (_MOST_RANKS if may_be_a_count(column.name) else 2)


def is_row_id(column: Column) -> bool:
    """Whether a column names the rows: unique text, a unique id, or 1, 2, 3, …"""
    if not (column.is_key and column.is_unique):
        return False
    # R keeps the row names of a subset, so they need not be consecutive.
    if column.dtype == "str" or may_say_id(column.name) or stem(column.name) == "rowname":
        return True
    ends = pc.min_max(column.values).as_py()
    return bool(ends["max"] - ends["min"] == column.distinct - 1)


def is_category(column: Column) -> bool:
    """Whether an identifier has so few values that a model can learn something about each."""
    return any(column.distinct <= min(most, column.known // rows) for most, rows in _CATEGORIES)
