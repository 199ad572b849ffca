"""Infers a table's unique key, so that prepare.py can detect duplicates in new data."""

from __future__ import annotations

import pyarrow as pa

from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.event_times import find_event_time, is_update_time
from tondo.training.drafting.profile.key_names import (
    is_primary_key_name,
    is_row_number_name,
    may_be_id_name,
)
from tondo.training.drafting.tables import Table


def infer_row_key(table: Table) -> tuple[list[str], int]:
    """Returns the key columns and the duplicate count, which is 0 if the key is unique."""
    columns = {name: each.as_key for name, each in table.columns.items() if not each.is_list}
    id_columns = [
        name for name, column in columns.items() if column.has_key_type and may_be_id_name(name)
    ]
    # Copies may differ in their row number and in the time of their export.
    counter_columns = [
        name
        for name, column in columns.items()
        if is_row_number_name(name)
        and column.is_unique
        and not is_primary_key_name(name, table.name)
    ]
    id_columns = [name for name in id_columns if name not in counter_columns]
    time = find_event_time(table)
    time_columns = [name for name in columns if name == time or is_calendar_part(name)]
    string_columns = [name for name, column in columns.items() if column.dtype == "str"]
    stable_columns = [
        n for n in columns if n not in counter_columns and (n == time or not is_update_time(n))
    ]
    primary_keys = [[name] for name in id_columns if is_primary_key_name(name, table.name)]
    rows = pa.table({name: table.columns[name].values for name in columns})
    for candidate in (
        *primary_keys,
        id_columns + time_columns,
        id_columns + time_columns + string_columns,
    ):
        if (names := [*dict.fromkeys(candidate)]) and not _count_duplicates(rows, names):
            return names, 0
    names = stable_columns or [*columns]
    return names, _count_duplicates(rows, names)


def _count_duplicates(rows: pa.Table, names: list[str]) -> int:
    return len(rows) - len(rows.group_by(names).aggregate([]))
