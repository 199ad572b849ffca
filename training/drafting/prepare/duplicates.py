"""Finds duplicate rows, and distinguishes true copies from coincidental matches."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import reduce

import numpy as np

from tondo.features.findings import Finding
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.event_times import find_event_time, is_update_time
from tondo.training.drafting.profile.ids import is_row_id, looks_like_id
from tondo.training.drafting.profile.key_names import (
    is_primary_key_name,
    is_row_number_name,
)
from tondo.training.drafting.profile.measures import combine_codes, count_pairs, take_rows
from tondo.training.drafting.read.inferred_types import NO_VALUES_REASON
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import DraftColumn, Ints, Table

_MAX_DUPLICATE_FRACTION, _NEARLY_ALL_FRACTION = 0.1, 0.98
_MIN_ROWS = 20


def without_duplicates(table: Table, options: InitOptions) -> Table:
    """Drops duplicate rows if an id, a timestamp or the user confirms that they are copies."""
    should_drop = options.drops_duplicates.get(table.name)
    # Copies from several exports differ in their row number, export time and newer columns.
    time = find_event_time(table)
    columns = [
        column
        for name, column in table.columns.items()
        if not (_is_counter(column, table) or name in (table.format.optional or ()))
        if name == time or not (is_update_time(name) and column.distinct_count <= len(table.files))
    ]
    if should_drop is False or not columns or any(c.is_unique or c.is_list for c in columns):
        return table
    codes = [column.codes + 1 for column in columns]  # so that nulls are equal
    first_rows = np.unique(reduce(combine_codes, codes), return_index=True)[1]
    if not (count := table.rows - len(first_rows)):
        return table
    summary = f"{table.name} has {count:,} duplicate {'row' if count == 1 else 'rows'}"
    # A column that was not read may tell the rows apart.
    is_whole = set(table.left_out.values()) <= {NO_VALUES_REASON}
    keys = (take_rows(column, first_rows).as_key for column in columns)
    should_drop = should_drop or any(_identifies_rows(key, table, is_whole) for key in keys)
    # Equal rows are common in surveys, and the split keeps them together. But sums would be wrong.
    is_doubtful = not (should_drop or table.name == options.main or _are_coincidences(codes))
    if is_doubtful and table.is_complete:
        should_drop = options.ask_yes_no(f"{summary}. Drop the duplicates?")
    if should_drop and table.is_complete:
        hint = f"To count them, add --duplicates {table.name}=keep."
        names = [column.name for column in columns]
        table = run_step(table, functions.drop_duplicates, "has no duplicate rows", columns=names)
        return table.with_findings(Finding("inferred", f"{summary}, which count once", hint))
    fix = f"add --duplicates {table.name}=drop" if table.is_complete else "remove them"
    message, hint = f"{summary}, which all count", f"If they are copies, {fix}."
    if should_drop or (is_doubtful and should_drop is None):
        return table.with_findings(Finding("duplicate-rows", message, hint, table.name))
    return table.with_findings(Finding("inferred", message, hint, table.name))


def _is_counter(column: DraftColumn, table: Table) -> bool:
    has_counter_name = is_row_number_name(column.name) and not is_primary_key_name(
        column.name, table.name
    )
    return has_counter_name and column.dtype == "int" and column.is_unique


def _identifies_rows(column: DraftColumn, table: Table, is_whole: bool) -> bool:
    """Checks whether a column is an id or a time that only true duplicates would share."""
    rows = len(column.values)
    if column.distinct_count < _NEARLY_ALL_FRACTION * rows:
        return False
    if looks_like_id(column) and is_primary_key_name(column.name, table.name):
        return True
    if rows < _MIN_ROWS or not is_whole:
        return False
    # If most keys repeat, the rows may be the equal installments of loans.
    is_rare = table.rows - rows <= _MAX_DUPLICATE_FRACTION * table.rows
    return column.dtype == "time" or (is_rare and is_row_id(column))


def _are_coincidences(codes: Sequence[Ints]) -> bool:
    """Checks whether equal rows are no more common than rows that differ in one column suggest."""
    everything, expected_pairs = np.zeros_like(codes[0]), 0.0
    equal_pairs = count_pairs(reduce(combine_codes, codes))
    for index, column_codes in enumerate(codes):
        if (chance := count_pairs(column_codes) / count_pairs(everything)) < _NEARLY_ALL_FRACTION:
            others = reduce(combine_codes, [*codes[:index], *codes[index + 1 :]], everything)
            near_misses = count_pairs(others) - equal_pairs
            expected_pairs = max(expected_pairs, near_misses * chance / (1 - chance))
    return equal_pairs <= 1.1 * expected_pairs + 4 * math.sqrt(expected_pairs)
