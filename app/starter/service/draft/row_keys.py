"""Infers a table's unique key, so that prepare.py can detect duplicates in new data."""

from __future__ import annotations

import pyarrow as pa

from tondo.app.starter.service.draft.event_times import event_time, is_update_time
from tondo.app.starter.service.draft.ids import as_key
from tondo.app.starter.service.draft.key_names import is_own_key, is_row_number_name, may_be_id_name
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.time_parts import is_calendar_part


def row_key(table: Table) -> tuple[list[str], int]:
    """Returns the key columns and the duplicate count, which is 0 if the key is unique."""
    columns = {name: as_key(each) for name, each in table.columns.items() if "<" not in each.dtype}
    ids = [name for name, column in columns.items() if column.is_key and may_be_id_name(name)]
    # Copies may differ in their row number and in the time of their export.
    counters = [
        name
        for name, column in columns.items()
        if is_row_number_name(name) and column.is_unique and not is_own_key(name, table.name)
    ]
    ids = [name for name in ids if name not in counters]
    time = event_time(table)
    times = [name for name in columns if name == time or is_calendar_part(name)]
    texts = [name for name, column in columns.items() if column.dtype == "str"]
    stable = [n for n in columns if n not in counters and (n == time or not is_update_time(n))]
    primary_keys = [[name] for name in ids if is_own_key(name, table.name)]
    rows = pa.table({name: table.columns[name].values for name in columns})
    for candidate in (*primary_keys, ids + times, ids + times + texts):
        if (names := [*dict.fromkeys(candidate)]) and not _count_duplicates(rows, names):
            return names, 0
    names = stable or [*columns]
    return names, _count_duplicates(rows, names)


def _count_duplicates(rows: pa.Table, names: list[str]) -> int:
    return len(rows) - len(rows.group_by(names).aggregate([]))
