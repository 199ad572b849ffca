"""Finds duplicate rows, and distinguishes true copies from coincidental matches."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate

import numpy as np

from tondo.app.starter.service.draft.file_rows import FileRows
from tondo.app.starter.service.draft.findings import NO_VALUES_REASON
from tondo.app.starter.service.draft.guidance import InitOptions
from tondo.app.starter.service.draft.ids import as_key, is_row_id, looks_like_id
from tondo.app.starter.service.draft.key_names import is_primary_key_name, is_row_number_name
from tondo.app.starter.service.draft.measures import (
    Ints,
    combine_codes,
    count_groups,
    count_pairs,
    take_rows,
)
from tondo.app.starter.service.draft.steps import DropDuplicates
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.reading.names import is_named_like_an_id

_MAX_DUPLICATE_FRACTION, _NEARLY_ALL_FRACTION = 0.1, 0.98
_MIN_ROWS = 20


def without_duplicates(table: Table, guidance: InitOptions) -> Table:
    """Drops duplicate rows if an id, a timestamp or the user confirms they are copies.

    Otherwise keeps all rows and adds a note. The note is a warning if there are more duplicates
    than expected by chance.
    """
    should_drop = guidance.drops_duplicates.get(table.name)
    # An export may number its rows after they were duplicated.
    names = [name for name, column in table.columns.items() if not _is_counter(column, table)]
    scalar_columns = [table.columns[name] for name in names if "<" not in table.columns[name].dtype]
    if should_drop is False or not names or any(column.is_unique for column in scalar_columns):
        return table
    rows = FileRows(table)
    codes = rows.codes(names)
    if count_groups(combine_codes(codes, rows.files)) == table.rows:
        return table
    unique_rows = np.sort(np.unique(codes, return_index=True)[1])
    count = table.rows - len(unique_rows)
    summary = f"{table.name} has {count:,} duplicate {'row' if count == 1 else 'rows'}"
    id_column = next(
        (
            c.name
            for c in scalar_columns
            if _identifies_rows(as_key(take_rows(c, unique_rows)), table)
        ),
        "",
    )
    unreadable_columns = [
        n
        for n, reason in table.left_out.items()
        if reason != NO_VALUES_REASON and (is_named_like_an_id(n) or "binary" in reason)
    ]
    if unreadable_columns and not (id_column and is_primary_key_name(id_column, table.name)):
        # An id that was not read may tell the rows apart.
        id_column, summary = (
            "",
            f"{summary}, ignoring {' and '.join(unreadable_columns)}, which init cannot read",
        )
    if should_drop is None and not id_column:
        if unreadable_columns and _are_coincidences(rows, names):
            return table.with_note(f"{summary}. All rows are retained.")
        if len(names) < len(table.columns) or _are_coincidences(rows, names):
            return table.with_note(_equal_rows_note(table, names, count))
        if table.is_complete:
            should_drop = guidance.ask_yes_no(f"{summary}. Drop the duplicates?")
    if should_drop is False:
        return table
    option = f"--duplicates {table.name}"
    if not (table.is_complete and (should_drop or id_column)):
        fix = f"add {option}=drop" if table.is_complete else "remove them from the files"
        return table.with_note(
            f"Check: {summary}. All rows are retained. Accidental duplicates distort counts, sums "
            f"and the score; to fix this, {fix}."
        )
    note = (
        f"{summary} with the same {id_column}. Duplicates are dropped. To retain them, add "
        f"{option}=keep."
    )
    return _drop_duplicates(rows, unique_rows, names).with_note(
        f"{summary}. Duplicates are dropped." if should_drop else note
    )


def _equal_rows_note(table: Table, compared_columns: Sequence[str], count: int) -> str:
    counters = " and ".join(name for name in table.columns if name not in compared_columns)
    rows = "1 row" if count == 1 else f"{count:,} rows"
    qualifier = f" apart from {counters}" if counters else ", possibly by chance"
    fix = f"add --duplicates {table.name}=drop" if table.is_complete else "remove them"
    return (
        f"{table.name} has {rows} identical to an earlier row{qualifier}. All rows are retained; "
        f"if these are duplicates, {fix}."
    )


def _is_counter(column: DraftColumn, table: Table) -> bool:
    has_counter_name = is_row_number_name(column.name) and not is_primary_key_name(
        column.name, table.name
    )
    return has_counter_name and column.dtype == "int" and column.is_unique


def _identifies_rows(column: DraftColumn, table: Table) -> bool:
    """Checks whether a column is an id or a time that only true duplicates would share."""
    rows = len(column.values)
    if column.distinct_count < _NEARLY_ALL_FRACTION * rows:
        return False
    if looks_like_id(column) and is_primary_key_name(column.name, table.name):
        return True
    if rows < _MIN_ROWS:
        return False
    # If most keys repeat, the rows may be the equal installments of loans.
    is_rare = table.rows - rows <= _MAX_DUPLICATE_FRACTION * table.rows
    return column.dtype == "time" or (is_rare and is_row_id(column))


def _are_coincidences(rows: FileRows, names: Sequence[str]) -> bool:
    """Checks whether duplicates are likely coincidental, based on the near-duplicate rate."""
    codes = [rows.codes([name]) for name in names]
    prefix_codes = list(accumulate(codes, combine_codes, initial=rows.codes([])))
    equal_pairs, expected_pairs, suffix_codes = count_pairs(prefix_codes.pop()), 0.0, rows.codes([])
    for name, column_codes in zip(reversed(names), reversed(codes), strict=True):
        if (match_probability := rows.match_probability([name])) < _NEARLY_ALL_FRACTION:
            near_misses = count_pairs(combine_codes(prefix_codes[-1], suffix_codes)) - equal_pairs
            expected_pairs = max(
                expected_pairs, near_misses * match_probability / (1 - match_probability)
            )
        prefix_codes.pop()
        suffix_codes = combine_codes(suffix_codes, column_codes)
    return equal_pairs <= 1.1 * expected_pairs + 4 * math.sqrt(expected_pairs)


def _drop_duplicates(rows: FileRows, unique_rows: Ints, names: Sequence[str]) -> Table:
    table = rows.table
    return replace(
        rows.subset(unique_rows),
        steps=(*table.steps, DropDuplicates(tuple(names))),
        changes=(*table.changes, "has no duplicate rows"),
    )
