"""Checks what replacing a range of a table removes without putting anything in its place."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import date, timedelta

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import micros
from tondo.features.durations import DAY
from tondo.features.errors import BadInput

_SHOWN = 5


def rows_by_day(times: Iterable[pa.ChunkedArray]) -> Counter[int]:
    """How many of the times are on each UTC day, counted from 1970; nulls are left out."""
    days = Counter[int]()
    for column in times:
        numbers, counts = np.unique(micros(column.drop_null()) // DAY, return_counts=True)
        days.update(dict(zip(numbers.tolist(), counts.tolist(), strict=True)))
    return days


def refuse_emptying(
    old: Counter[int],
    new: Counter[int],
    rejected: Iterable[pa.ChunkedArray],
    reasons: Mapping[str, int],
) -> None:
    """Raises BadInput if a day would lose all its rows because the new ones were rejected.

    ``rejected`` are the event times of those rows. One without a time may be of any day.
    """
    times = list(rejected)
    emptied = old.keys() - new.keys()
    if not any(column.null_count for column in times):
        emptied &= rows_by_day(times).keys()
    if emptied:
        why = "; ".join(f"{reason} ({count:,})" for reason, count in reasons.items())
        raise BadInput(
            f"replacing would leave {_days(emptied)} empty, because new rows are rejected: {why}",
            "Nothing was changed. Correct the rows, and replace the range again.",
        )


def losses(table: str, old: Counter[int], new: Counter[int]) -> Iterator[str]:
    """Remarks on the days that have no rows, or fewer, after a replacement."""
    if emptied := old.keys() - new.keys():
        yield (
            f"{table} is now empty for {_days(emptied)}: the files have no rows in place of the "
            f"{sum(old[day] for day in emptied):,} that were removed"
        )
    if shrunk := [day for day in new if new[day] < old[day]]:
        before, after = (sum(counts[day] for day in shrunk) for counts in (old, new))
        yield f"{table} now has fewer rows for {_days(shrunk)}: {after:,} instead of {before:,}"


def _days(days: Iterable[int]) -> str:
    ordered = sorted(days)
    shown = ", ".join(str(date(1970, 1, 1) + timedelta(day)) for day in ordered[:_SHOWN])
    return f"{shown} and {len(ordered) - _SHOWN:,} more days" if len(ordered) > _SHOWN else shown
