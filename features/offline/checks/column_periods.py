"""Detects time ranges in which a column is entirely null.

When a column is added, dropped or renamed upstream, the affected rows are padded with nulls. The
timestamps of those rows are the only evidence of the schema change.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.offline.external.table import ExternalTable
from tondo.features.offline.lake import Condition
from tondo.features.offline.loading.known_rows import LoadReader
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.maintenance import format_day_tag
from tondo.features.values.number_text import format_row_count

PARTIAL_CHECK_PREFIX = "in the time range that was read, "
_SIGNIFICANCE_LEVEL = 0.001
"""The p-value below which a run of nulls is reported."""


def column_period_remarks(
    table: ExternalTable, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
) -> Iterator[Finding]:
    """Reports periods in which a column is empty, in the rows that match ``where``."""
    names, time_column = list(columns), table.source.event_time
    if names and not where:
        null_counts = table.null_counts(snapshot, columns).nulls
        names = [name for name in columns if null_counts[name]]
    if not names:
        return
    scope = PARTIAL_CHECK_PREFIX if where else ""
    rows_by_day, values_by_day = _count_by_day(
        table.pieces(snapshot, [time_column, *names], where), time_column, names
    )
    for name, counts in values_by_day.items():
        if where and not counts:  # a rare value may well be missing from a short range
            continue
        for period in _empty_periods(rows_by_day, counts) if counts else ["in any row"]:
            yield Finding(
                "missing-history",
                f"{scope}{table.address} has no value in {name!r} {period}, "
                "so features skip those rows",
                "If the column was renamed, merge the old and new columns in that table",
                subject=name,
            )


def load_period_remarks(
    read: LoadReader, time_column: str, null_counts: NullCounts
) -> Iterator[Finding]:
    """Warns about time ranges in which a newly loaded column is entirely null.

    ``null_counts`` contains the table's null counts after the load.
    """
    names = [name for name in +null_counts.nulls if name != time_column]
    if not names:
        return
    rows_by_day, values_by_day = _count_by_day(read([time_column, *names]), time_column, names)
    loaded_count = rows_by_day.total()
    for name, counts in values_by_day.items():
        periods = list(_empty_periods(rows_by_day, counts)) if counts else []
        if not counts and null_counts.rows > loaded_count > 1:
            earlier_null_rate = (null_counts.nulls[name] - loaded_count) / (
                null_counts.rows - loaded_count
            )
            periods = ["at all, unlike the stored rows"] * (
                earlier_null_rate**loaded_count < _SIGNIFICANCE_LEVEL
            )
        for period in periods:
            yield Finding(
                "missing-history",
                f"these rows have no value in {name!r} {period}, so features that use this "
                "column skip them",
                subject=name,
            )


def _count_by_day(
    batches: Iterable[pa.Table], time_column: str, columns: Sequence[str]
) -> tuple[Counter[int], dict[str, Counter[int]]]:
    """Counts the rows per day, and each column's non-null values per day."""
    rows_by_day, values_by_day = Counter[int](), {name: Counter[int]() for name in columns}
    for rows in batches:
        days = to_micros_array(rows[time_column]) // DAY
        rows_by_day.update(_day_counts(days))
        for name, counts in values_by_day.items():
            counts.update(_day_counts(days[rows[name].is_valid().to_numpy()]))
    return rows_by_day, values_by_day


def _day_counts(days: npt.NDArray[np.int64]) -> dict[int, int]:
    unique_days, counts = np.unique(days, return_counts=True)
    return dict(zip(unique_days.tolist(), counts.tolist(), strict=True))


def _empty_periods(rows_by_day: Counter[int], values_by_day: Counter[int]) -> Iterator[str]:
    """Describes statistically significant null runs: leading, trailing and largest interior."""
    first_day, last_day = min(values_by_day), max(values_by_day)

    def count_rows(days: Iterable[int]) -> int:
        return sum(rows_by_day[day] for day in days)

    rows_before = count_rows(day for day in rows_by_day if day < first_day)
    rows_after = count_rows(day for day in rows_by_day if day > last_day)
    days_between = sorted(day for day in rows_by_day if first_day <= day <= last_day)
    null_rate = 1 - values_by_day.total() / count_rows(days_between)
    for side, day, count in (("before", first_day, rows_before), ("after", last_day, rows_after)):
        if count > 1 and null_rate**count < _SIGNIFICANCE_LEVEL:
            yield f"{side} {format_day_tag(day * DAY)} ({format_row_count(count)})"
    runs = groupby(days_between, key=lambda day: day in values_by_day)
    gaps = [list(days) for has_values, days in runs if not has_values]
    largest_gap = max(gaps, key=count_rows, default=[])
    # A gap could have started after any day with a value.
    if (
        largest_gap
        and len(values_by_day) * null_rate ** count_rows(largest_gap) < _SIGNIFICANCE_LEVEL
    ):
        suffix = f", or in {len(gaps) - 1:,} smaller gaps" if gaps[1:] else ""
        start, end = format_day_tag(largest_gap[0] * DAY), format_day_tag(largest_gap[-1] * DAY)
        yield f"from {start} to {end} ({format_row_count(count_rows(largest_gap))}){suffix}"
