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

from tondo.features.algebra.view import micros
from tondo.features.durations import DAY
from tondo.features.offline.load_review import LoadReader, rows_text
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.upkeep import day_of
from tondo.features.outside.table import ExternalTable

_SIGNIFICANCE_LEVEL = 0.001
"""The p-value below which a run of nulls is reported."""


def column_period_remarks(
    table: ExternalTable, snapshot: int, columns: Sequence[str]
) -> Iterator[str]:
    """Reports periods in which a column is empty. Reads only columns that have nulls."""
    nulls = table.null_counts(snapshot, columns).nulls if columns else Counter()
    names, time = [name for name in columns if nulls[name]], table.source.event_time
    if not names:
        return
    rows_by_day, values = _count_by_day(table.pieces(snapshot, [time, *names]), time, names)
    for name, counts in values.items():
        for period in _empty_periods(rows_by_day, counts) if counts else ["in any row"]:
            yield (
                f"{table.address} has no value in {name!r} {period}, so features skip those rows. "
                "If the column was renamed, merge the old and new columns in that table"
            )


def load_period_remarks(read: LoadReader, time: str, null_counts: NullCounts) -> Iterator[str]:
    """Warns about time ranges in which a newly loaded column is entirely null.

    ``null_counts`` contains the table's null counts after the load.
    """
    names = [name for name in +null_counts.nulls if name != time]
    if not names:
        return
    rows_by_day, values = _count_by_day(read([time, *names]), time, names)
    loaded_count = rows_by_day.total()
    for name, counts in values.items():
        periods = list(_empty_periods(rows_by_day, counts)) if counts else []
        if not counts and null_counts.rows > loaded_count > 1:
            earlier_null_rate = (null_counts.nulls[name] - loaded_count) / (
                null_counts.rows - loaded_count
            )
            periods = ["at all, unlike the stored rows"] * (
                earlier_null_rate**loaded_count < _SIGNIFICANCE_LEVEL
            )
        for period in periods:
            yield (
                f"these rows have no value in {name!r} {period}, so features that use this column "
                "skip them"
            )


def _count_by_day(
    pieces: Iterable[pa.Table], time: str, columns: Sequence[str]
) -> tuple[Counter[int], dict[str, Counter[int]]]:
    """Counts the rows per day, and each column's non-null values per day."""
    rows_by_day, values_by_day = Counter[int](), {name: Counter[int]() for name in columns}
    for rows in pieces:
        days = micros(rows[time]) // DAY
        rows_by_day.update(_day_counts(days))
        for name, counts in values_by_day.items():
            counts.update(_day_counts(days[rows[name].is_valid().to_numpy()]))
    return rows_by_day, values_by_day


def _day_counts(days: npt.NDArray[np.int64]) -> dict[int, int]:
    distinct, counts = np.unique(days, return_counts=True)
    return dict(zip(distinct.tolist(), counts.tolist(), strict=True))


def _empty_periods(rows_by_day: Counter[int], values_by_day: Counter[int]) -> Iterator[str]:
    """Describes statistically significant null runs: leading, trailing and largest interior."""
    first, last = min(values_by_day), max(values_by_day)

    def rows_in(days: Iterable[int]) -> int:
        return sum(rows_by_day[day] for day in days)

    before = rows_in(day for day in rows_by_day if day < first)
    after = rows_in(day for day in rows_by_day if day > last)
    between = sorted(day for day in rows_by_day if first <= day <= last)
    null_rate = 1 - values_by_day.total() / rows_in(between)
    for side, day, count in (("before", first, before), ("after", last, after)):
        if count > 1 and null_rate**count < _SIGNIFICANCE_LEVEL:
            yield f"{side} {day_of(day * DAY)} ({rows_text(count)})"
    runs = groupby(between, key=lambda day: day in values_by_day)
    gaps = [list(days) for has_values, days in runs if not has_values]
    largest = max(gaps, key=rows_in, default=[])
    # A gap could have started after any day with a value.
    if largest and len(values_by_day) * null_rate ** rows_in(largest) < _SIGNIFICANCE_LEVEL:
        others = f", or in {len(gaps) - 1:,} smaller gaps" if gaps[1:] else ""
        start, end = day_of(largest[0] * DAY), day_of(largest[-1] * DAY)
        yield f"from {start} to {end} ({rows_text(rows_in(largest))}){others}"
