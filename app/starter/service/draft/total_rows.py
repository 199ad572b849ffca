"""Warns about rows that appear to be totals or subtotals.

File readers work in chunks, so they miss totals that span chunks or files.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.measures import group_codes, is_numeric, to_floats
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.reading.subtotals import find_subtotal_rows

_TOTAL_LABEL_PATTERN = r"(?i)^\s*((grand |sub[ -]?)?totals?|summe|gesamt|zwischensumme):?\s*$"
_POSSIBLE_TOTAL_PATTERN = r"(?i)\b((sub)?totals?|all|overall|sum|summe|gesamt|zwischensumme)\b"
"""Ordinary values have these words too, so they only count if the numbers add up."""
_MIN_ROWS, _ROUNDING_TOLERANCE = 5, 0.001


def total_row_notes(table: Table) -> Iterator[str]:
    """Yields a note for each column whose values appear to mark total rows."""
    for column in table.columns.values():
        if column.has_key_type and (note := _total_note(table, column)):
            yield note


def _total_note(table: Table, column: DraftColumn) -> str:
    patterns = (_TOTAL_LABEL_PATTERN, _POSSIBLE_TOTAL_PATTERN) if column.dtype == "str" else ()
    label_masks = [
        pc.match_substring_regex(column.values, pattern).fill_null(False) for pattern in patterns
    ]
    for is_marked in (*label_masks, column.values.is_null()):
        if is_marked.true_count and _are_total_rows(table, is_marked):
            return (
                f"Check: {_describe_marked_rows(table, column, is_marked)}, with about "
                "the same sum as all "
                "other rows. These rows are treated as data: if they are totals, remove them from "
                "the file."
            )
    if label_masks and 0 < label_masks[0].true_count < table.rows:
        return (
            f"{_describe_marked_rows(table, column, label_masks[0])}. Such rows are "
            "treated as data: "
            "if they are totals, remove them from the file."
        )
    return _unlabeled_total_note(table, column)


def _unlabeled_total_note(table: Table, column: DraftColumn) -> str:
    """Returns a warning if one group, such as World or store 0, is the sum of all other rows."""
    if not 2 < column.distinct_count <= column.non_null_count / _MIN_ROWS:
        return ""
    codes = group_codes([column.values]) + 1
    sizes = np.bincount(codes)
    for quantity in filter(is_numeric, table.columns.values()):
        if quantity.name == column.name or quantity.distinct_count < 2 * _MIN_ROWS:
            continue
        sums = np.bincount(codes, np.nan_to_num(to_floats(quantity), posinf=0, neginf=0))
        top_group = int(sums.argmax())
        is_half_of_total = (
            abs(sums.sum() - 2 * sums[top_group]) < _ROUNDING_TOLERANCE * sums[top_group]
        )
        if is_half_of_total and _MIN_ROWS <= sizes[top_group] <= 0.35 * table.rows:
            return (
                "Check: "
                f"{_describe_marked_rows(table, column, pa.array(codes == top_group))}, with the "
                f"same sum of {quantity.name} as all other rows. If they are totals, remove them."
            )
    return ""


def _are_total_rows(table: Table, is_marked: pa.Array) -> bool:
    labels = pc.if_else(is_marked, "Total", "")
    quantities = filter(is_numeric, table.columns.values())
    return bool(find_subtotal_rows([labels], lambda: map(to_floats, quantities)))


def _describe_marked_rows(table: Table, column: DraftColumn, is_marked: pa.Array) -> str:
    first_value, *other_values = column.values.filter(is_marked).unique().to_pylist()
    value = (
        "empty"
        if first_value is None
        else f"{first_value!r}{' or similar' if other_values else ''}"
    )
    return f"{table.name}.{column.name} is {value} in {is_marked.true_count:,} of its rows"
