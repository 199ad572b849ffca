"""Combines a date column and a time-of-day column into timestamps."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.findings import MIN_PARSED_FRACTION, RARE_FRACTION
from tondo.app.starter.service.draft.prepare_functions import add_time_of_day
from tondo.app.starter.service.draft.steps import AddTimeOfDay
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_DATE_WORDS = re.compile(r"date|datum|fecha|day|(?<![a-z])(dt|on)(?![a-z])")
_TIME_WORDS = re.compile(r"time(_?of_?day)?|(uhr)?zeit|hora|heure|hour|(?<![a-z])(tm|at)(?![a-z])")
_TIME_OF_DAY_PATTERN = r"^\s*\d\d?:\d\d"
_COMPACT_TIME_PATTERN = r"^([0-5]?\d([0-5]\d)?|[0-2]?\d[0-5]\d[0-5]\d)$"


def with_explicit_time_of_day(table: Table, date: str, time: str) -> Table:
    """Combines the ``date`` and ``time`` columns. Raises BadInput for invalid times of day."""
    if not _has_only_dates(table, date):
        raise BadInput(
            f"column {date} already includes the time of day", f"Remove {time} from --time."
        )
    times = _combine_date_and_time(table, date, time)
    if times.non_null_count < MIN_PARSED_FRACTION * table.columns[date].non_null_count:
        example = table.columns[time].values.filter(times.values.is_null())[0].as_py()
        raise BadInput(
            f"column {time} in {table.name} contains a valid time of day in only "
            f"{times.non_null_count:,} of {table.rows:,} rows (one value is "
            f"{'empty' if example is None else repr(example)})",
            f"Format times as 14:30, 14:30:05 or 2:30 PM, or remove {time} from --time.",
        )
    return _with_times(table, times, time)


def with_time_of_day(
    table: Table, date: str, reserved_columns: Collection[str], *, is_main: bool
) -> Table:
    """Merges ``date`` with its time-of-day column, such as order_date with order_time.

    Adds a note instead if the match is uncertain. Skips ``reserved_columns`` columns.
    """
    if not _has_only_dates(table, date):
        return table
    prefix = "" if is_main else f"{table.name}."
    notes = []
    for name, column in table.columns.items():
        if column.distinct_count < 2 or name in reserved_columns:
            continue
        if _is_compact_time(column):
            notes.append(
                f"Check: if {prefix}{name} is the time of day for {date}, format it as 14:30 and "
                f"add --time {prefix}{date},{name}. Otherwise, same-day rows are unordered."
            )
        if column.dtype != "str":
            continue
        if (
            pc.match_substring_regex(column.values, _TIME_OF_DAY_PATTERN).true_count
            < MIN_PARSED_FRACTION * table.rows
        ):
            continue
        times = _combine_date_and_time(table, date, name)
        stems = _DATE_WORDS.sub("", date), _TIME_WORDS.sub("", name)
        is_pair = stems[0].strip("_") == stems[1].strip("_") or not stems[1]
        if (
            is_pair
            and table.is_complete
            and times.non_null_count >= (1 - RARE_FRACTION) * table.rows
        ):
            hint = (
                f"The event time of {table.name} is built from {date} and {name}. To use only the "
                "date,"
            )
            return _with_times(table, times, name, f"{hint} add --time {prefix}{date}.")
        if times.non_null_count >= MIN_PARSED_FRACTION * table.rows:
            option = f"--time {prefix}{date},{name}"
            notes.append(f"Check: if {name} is the time of day for {date}, add {option}.")
    return replace(table, notes=[*table.notes, *notes[:1]])


def _is_compact_time(column: DraftColumn) -> bool:
    """Checks whether a column contains times in HHMM or HHMMSS format."""
    if not (column.has_key_type and _TIME_WORDS.search(column.name)) or column.distinct_count <= 60:
        return False
    strings = column.values.drop_null().unique().cast(pa.string())
    return not pc.match_substring_regex(strings, _COMPACT_TIME_PATTERN).false_count


def _has_only_dates(table: Table, name: str) -> bool:
    times = table.columns[name].values.cast(pa.timestamp("us", table.format.zone or "UTC"))
    local_times = pc.local_timestamp(times)
    return bool(pc.all(pc.equal(local_times, pc.floor_temporal(local_times, unit="day"))).as_py())


def _may_lack_am_and_pm(time_of_day: DraftColumn) -> bool:
    strings, twelve_hour_pattern = (
        time_of_day.values.cast(pa.string()),
        r"^\s*(0?[1-9]|1[0-2]):[\d:.]+\s*$",
    )
    return not pc.match_substring_regex(strings, twelve_hour_pattern).false_count


def _combine_date_and_time(table: Table, date: str, time_of_day: str) -> DraftColumn:
    rows = pa.table({name: table.columns[name].values for name in (date, time_of_day)})
    times = add_time_of_day(rows, date, time_of_day, table.format.zone or "UTC")[date]
    return DraftColumn(date, "time", times.combine_chunks())


def _with_times(table: Table, times: DraftColumn, time_of_day: str, *notes: str) -> Table:
    if missing_count := table.columns[times.name].non_null_count - times.non_null_count:
        notes += (
            f"{missing_count:,} rows of {table.name} have no valid {time_of_day}, "
            "and are not used.",
        )
    if _may_lack_am_and_pm(table.columns[time_of_day]):
        notes += (
            f"Check: {time_of_day} contains only hours 1 to 12, but is parsed as 24-hour time. "
            "If some rows are from the afternoon, format their times as 2:30 PM.",
        )
    columns = {name: column for name, column in table.columns.items() if name != time_of_day}
    return replace(
        table,
        columns=columns | {times.name: times},
        steps=(*table.steps, AddTimeOfDay(times.name, time_of_day, table.format.zone or "UTC")),
        changes=(*table.changes, f"adds the time of day from {time_of_day} to {times.name}"),
        notes=[*table.notes, *notes],
    )
