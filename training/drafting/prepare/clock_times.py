"""Combines a date column and a time-of-day column into timestamps."""

from __future__ import annotations

import re
from collections.abc import Collection

import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.drafting.profile.periods import aligned_period
from tondo.training.drafting.read.inferred_types import MIN_PARSED_FRACTION, RARE_FRACTION
from tondo.training.drafting.steps.functions import add_time_of_day
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import Table

_DATE_WORDS = re.compile(r"date|datum|fecha|day|(?<![a-z])(dt|on)(?![a-z])")
_TIME_WORDS = re.compile(r"time(_?of_?day)?|(uhr)?zeit|hora|heure|hour|(?<![a-z])(tm|at)(?![a-z])")
_TIME_OF_DAY_PATTERN = r"^\s*\d\d?:\d\d"


def with_explicit_time_of_day(table: Table, date: str, time: str) -> Table:
    """Combines the ``date`` and ``time`` columns. Raises BadInput for invalid times of day."""
    if not aligned_period(table.columns[date], table.zone):
        raise BadInput(
            f"column {date} already includes the time of day", f"Remove {time} from --time."
        )
    combined = _combine(table, date, time)
    times = combined.columns[date]
    if times.non_null_count < MIN_PARSED_FRACTION * table.columns[date].non_null_count:
        example = table.columns[time].values.filter(times.values.is_null())[0].as_py()
        raise BadInput(
            f"column {time} in {table.name} contains a valid time of day in only "
            f"{times.non_null_count:,} of {table.rows:,} rows (one value is "
            f"{'empty' if example is None else repr(example)})",
            f"Format times as 14:30, 14:30:05 or 2:30 PM, or remove {time} from --time.",
        )
    return combined


def with_time_of_day(table: Table, date: str, reserved: Collection[str], *, is_main: bool) -> Table:
    """Merges ``date`` with its time-of-day column, such as order_date with order_time.

    Only mentions the column if its name does not match. Skips the ``reserved`` columns.
    """
    prefix, stem = "" if is_main else f"{table.name}.", _DATE_WORDS.sub("", date).strip("_")
    for name, column in table.columns.items():
        if column.dtype != "str" or column.distinct_count < 2 or name in reserved:
            continue
        count = pc.match_substring_regex(column.values, _TIME_OF_DAY_PATTERN).true_count
        if count < MIN_PARSED_FRACTION * table.rows or not aligned_period(
            table.columns[date], table.zone
        ):
            continue
        combined = _combine(table, date, name)
        is_valid = combined.columns[date].non_null_count >= (1 - RARE_FRACTION) * table.rows
        if is_valid and table.is_complete and _TIME_WORDS.sub("", name).strip("_") in ("", stem):
            message = f"The event time of {table.name} is built from {date} and {name}"
            hint = f"To use only the date, add --time {prefix}{date}."
            return combined.with_findings(Finding("inferred", message, hint))
        message = f"{name} is not used as the time of day for {date}"
        return table.with_findings(
            Finding("inferred", message, f"If it is, add --time {prefix}{date},{name}.")
        )
    return table


def _combine(table: Table, date: str, clock: str) -> Table:
    change = f"adds the time of day from {clock} to {date}"
    return run_step(table, add_time_of_day, change, column=date, clock=clock, zone=table.zone)
