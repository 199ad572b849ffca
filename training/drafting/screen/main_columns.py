"""Decides which of the main table's columns are known at prediction time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow.compute as pc

from tondo.training.drafting.profile.event_times import (
    fraction_later,
    is_period_of,
    late_time_reason,
)
from tondo.training.drafting.profile.ids import is_row_id
from tondo.training.drafting.profile.measures import (
    correlation,
    is_numeric,
    is_unique,
    key_codes,
    take_rows,
)
from tondo.training.drafting.screen.evidence import has_same_nulls
from tondo.training.drafting.screen.lifetime_totals import LifetimeTotals
from tondo.training.drafting.screen.running_values import RunningValues
from tondo.training.drafting.screen.screening import Screening
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.drafting.target.main_table import MainTable

_MAX_GROUPINGS, _MAX_TIME_CORRELATION = 3, 0.9999
_MAX_LATE_FRACTION = 0.05
"""A time column is omitted if it follows the event time in more than this fraction of rows."""


def informative_columns(main: MainTable, screening: Screening) -> list[DraftColumn]:
    """Returns the columns that vary, repeat, and are not later than the row."""
    columns = []
    for column in main.other_columns:
        if (
            column.is_kept
            or column.name in main.series
            or not (reason := _omission_reason(main.table, column, main.time))
        ):
            columns.append(column)
        else:
            screening.exclude(column, reason)
    return columns


def without_leaks(
    main: MainTable,
    columns: Sequence[DraftColumn],
    link_keys: Sequence[tuple[str, ...]],
    totals: LifetimeTotals,
    screening: Screening,
) -> list[DraftColumn]:
    """Returns the columns that do not leak the label on their own."""
    table, label = main.table, main.outcome.column
    keys = [key for key in main.ids.values() if not is_unique(table, key)][:_MAX_GROUPINGS]
    histories = [
        RunningValues(
            key_codes(table, key) if key else np.zeros(table.rows, np.int64),
            table.columns[main.time].floats,
            main.outcome.numbers(),
        )
        for key in ([*keys, ()] if main.time else ())
    ]

    def reasons(column: DraftColumn) -> Iterator[str]:
        if has_same_nulls(column, label):
            yield f"it is empty in nearly the same rows as {label.name}"
        yield from (totals.reason(key, column) for key in dict.fromkeys([*keys, *link_keys]))
        if any(history.includes_label(column) for history in histories):
            yield f"it seems to be a running sum or mean that includes its own row's {label.name}"

    def is_leak(column: DraftColumn) -> bool:
        if column.name in main.ids:
            return False
        return screening.reveals_label(
            take_rows(column, screening.evidence.rows)
        ) or screening.is_leak(column, next(filter(None, reasons(column)), ""))

    return [column for column in columns if not is_leak(column)]


def _omission_reason(table: Table, column: DraftColumn, time: str) -> str:
    if time and column.dtype == "time":
        if is_period_of(column, table.columns[time]):
            return f"it is only a rounded form of {time}"
        if (fraction := fraction_later(column, table.columns[time], or_equal=True)) > 0.5:
            return f"it is at or after {time} in {fraction:.0%} of the rows where both are set"
        if fraction_later(column, table.columns[time]) > _MAX_LATE_FRACTION:
            return late_time_reason(column.name, time)

    times = table.columns[time].floats if time and is_numeric(column) else None
    if times is not None and correlation(column.floats, times) > _MAX_TIME_CORRELATION:
        return f"it only repeats {time}"
    if column.is_list:
        has_one_length = len(pc.list_value_length(column.values).unique()) == 1
        reason = "init only uses list lengths, and all its lists have the same length"
        return (
            f"{reason}. To use the items, store each in a separate column" if has_one_length else ""
        )
    if column.distinct_count < 2 and column.non_null_count < table.rows:
        return (
            f"it is constant in {column.non_null_count:,} rows and is empty in the other "
            f"{table.rows - column.non_null_count:,}. If that matters, add --keep {column.name}"
        )
    if column.distinct_count < 2:
        return "it has the same value in all rows"
    if is_row_id(column):
        return "it is unique in every row"
    if column.dtype == "str" and column.distinct_count > column.non_null_count // 2:
        return (
            f"it has too many distinct values: {column.distinct_count:,} in "
            f"{column.non_null_count:,} cells"
        )
    return ""
