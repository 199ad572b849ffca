"""Warns about rows with the same id and timestamp but different values."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.file_rows import FileRows
from tondo.app.starter.service.draft.ids import as_key, looks_like_id
from tondo.app.starter.service.draft.key_names import is_primary_key_name
from tondo.app.starter.service.draft.measures import Ints, combine_codes, count_groups, key_codes
from tondo.app.starter.service.draft.tables import Table

_MAX_CHANGED_COLUMNS = 2
"""Rows that differ in more columns are more likely the lines of one order."""


def revised_row_notes(table: Table, *, is_main: bool) -> Iterator[str]:
    """Warns if rows share an id but have different values. Reports at most one id column."""
    time = find_event_time(table)
    id_columns = [column for column in map(as_key, table.columns.values()) if looks_like_id(column)]
    has_row_id = any(
        each.is_unique and is_primary_key_name(each.name, table.name) for each in id_columns
    )
    if has_row_id or not (time or is_main):  # linked lists have a note of their own
        return
    rows = FileRows(table)
    for column in (each for each in id_columns if each.distinct_count < each.non_null_count):
        is_primary = is_primary_key_name(column.name, table.name)
        is_mostly_unique = column.distinct_count > column.non_null_count / 2
        if sum((is_primary, is_mostly_unique, bool(time))) < 2:
            continue
        codes = key_codes(table, [column.name, time] if time else [column.name])
        if not is_primary and count_groups(codes) > column.distinct_count:
            continue  # it comes back at other times, as a customer does
        count, changed_columns = _count_revisions(rows, codes)
        if count and (is_primary or len(changed_columns) <= _MAX_CHANGED_COLUMNS):
            yield (
                f"Check: in {table.name}, {count:,} of {table.rows:,} rows have the same "
                f"{column.name}{f' and {time}' if time else ''} as another row, but differ in "
                f"{', '.join(changed_columns[:3])}. All rows are used. If they are versions of "
                "one row, counts, sums and the score are wrong: "
                "remove the outdated rows from the file."
            )
            return


def _count_revisions(rows: FileRows, codes: Ints) -> tuple[int, Sequence[str]]:
    """Returns the number of revised rows within files, and the columns that changed."""
    keyed_rows = np.flatnonzero(codes >= 0)
    groups = combine_codes(codes[keyed_rows], rows.files[keyed_rows])
    _, first_rows, inverse = np.unique(groups, return_index=True, return_inverse=True)
    is_revised, changed_columns = np.zeros(len(keyed_rows), bool), []
    for name in rows.table.columns if len(first_rows) < len(keyed_rows) else ():
        values = rows.codes([name])[keyed_rows]
        is_different = values != values[first_rows][inverse]
        is_revised |= is_different
        changed_columns += [name] if is_different.any() else []
    return int(is_revised.sum()), changed_columns
