"""Fills in the start date of validity periods that have no lower bound."""

from __future__ import annotations

from dataclasses import replace

import pyarrow as pa

from tondo.app.starter.service.draft.event_times import find_validity
from tondo.app.starter.service.draft.prepare_functions import fill_start
from tondo.app.starter.service.draft.steps import FillStartDates
from tondo.app.starter.service.draft.tables import Table


def fill_period_starts(table: Table) -> Table:
    """Fills blank start dates with 1900-01-01 if that turns the rows into validity periods."""
    keys = [name for name, column in table.columns.items() if column.has_key_type]
    for name, column in table.columns.items():
        if column.dtype != "time" or not column.values.null_count:
            continue
        starts = fill_start(pa.table({name: column.values}), name)[name].combine_chunks()
        filled_table = replace(
            table, columns={**table.columns, name: replace(column, values=starts)}
        )
        periods = (find_validity(filled_table, [key]) for key in keys)
        if any(period and period.start == name for period in periods):
            change = f"fills blank {name} values with 1900-01-01, meaning no lower bound"
            return replace(
                filled_table,
                steps=(*table.steps, FillStartDates(name)),
                changes=(*table.changes, change),
            )
    return table
