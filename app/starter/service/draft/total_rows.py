"""Warns about rows that appear to be totals or subtotals.

File readers work in chunks, so they miss totals that span chunks or files.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.measures import group_codes, is_number, numbers
from tondo.app.starter.service.draft.tables import Column, Table
from tondo.features.reading.subtotals import subtotal_rows

_TOTAL = r"(?i)^\s*((grand |sub[ -]?)?totals?|summe|gesamt|zwischensumme):?\s*$"
_MAY_BE_TOTAL = r"(?i)\b((sub)?totals?|all|overall|sum|summe|gesamt|zwischensumme)\b"
"""Ordinary values have these words too, so they only count if the numbers add up."""
_MIN_ROWS, _ROUNDING = 5, 0.001


def total_notes(table: Table) -> Iterator[str]:
    """Yields a note for each column whose values appear to mark total rows."""
    for column in table.columns.values():
        if column.is_key and (note := _total_note(table, column)):
            yield note


def _total_note(table: Table, column: Column) -> str:
    patterns = (_TOTAL, _MAY_BE_TOTAL) if column.dtype == "str" else ()
    label_masks = [
        pc.match_substring_regex(column.values, pattern).fill_null(False) for pattern in patterns
    ]
    for is_marked in (*label_masks, column.values.is_null()):
        if is_marked.true_count and _adds_up(table, is_marked):
            return (
                f"Check: {_describe(table, column, is_marked)}, with about the same sum as all "
                "other rows. These rows are treated as data: if they are totals, remove them from "
                "the file."
            )
    if label_masks and 0 < label_masks[0].true_count < table.rows:
        return (
            f"{_describe(table, column, label_masks[0])}. Such rows are treated as data: "
            "if they are totals, remove them from the file."
        )
    return _unlabeled_note(table, column)


def _unlabeled_note(table: Table, column: Column) -> str:
    """Returns a warning if one group, such as World or store 0, is the sum of all other rows."""
    if not 2 < column.distinct <= column.known / _MIN_ROWS:
        return ""
    codes = group_codes([column.values]) + 1
    sizes = np.bincount(codes)
    for quantity in filter(is_number, table.columns.values()):
        if quantity.name == column.name or quantity.distinct < 2 * _MIN_ROWS:
            continue
        sums = np.bincount(codes, np.nan_to_num(numbers(quantity), posinf=0, neginf=0))
        largest_group = int(sums.argmax())
        is_half_of_total = (
            abs(sums.sum() - 2 * sums[largest_group]) < _ROUNDING * sums[largest_group]
        )
        if is_half_of_total and _MIN_ROWS <= sizes[largest_group] <= 0.35 * table.rows:
            return (
                f"Check: {_describe(table, column, pa.array(codes == largest_group))}, with the "
                f"same sum of {quantity.name} as all other rows. If they are totals, remove them."
            )
    return ""


def _adds_up(table: Table, is_marked: pa.Array) -> bool:
    labels = pc.if_else(is_marked, "Total", "")
    quantities = filter(is_number, table.columns.values())
    return bool(subtotal_rows([labels], lambda: map(numbers, quantities)))


def _describe(table: Table, column: Column, is_marked: pa.Array) -> str:
    first_value, *other_values = column.values.filter(is_marked).unique().to_pylist()
    value = (
        "empty"
        if first_value is None
        else f"{first_value!r}{' or similar' if other_values else ''}"
    )
    return f"{table.name}.{column.name} is {value} in {is_marked.true_count:,} of its rows"
