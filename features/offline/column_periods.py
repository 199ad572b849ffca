"""Finds columns of an external table that have values only for a part of its history.

A table format or a database fills in nulls when a writer adds, drops or renames a column, so only
the times of the nulls show what happened.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

import numpy as np
import numpy.typing as npt

from tondo.features.algebra.view import micros
from tondo.features.durations import DAY
from tondo.features.offline.load_review import rows_text
from tondo.features.offline.upkeep import day_of
from tondo.features.outside.table import OutsideTable

_CHANCE = 0.001
"""A run of nulls is reported if it is less likely than this at the column's usual fill rate."""


def column_period_remarks(
    table: OutsideTable, snapshot: int, columns: Sequence[str]
) -> Iterator[str]:
    """Remarks on columns that begin late, end early or are empty. Reads only those with nulls."""
    nulls = table.null_counts(snapshot, columns).nulls if columns else Counter()
    values_by_day = {name: Counter[int]() for name in columns if nulls[name]}
    if not values_by_day:
        return
    rows_by_day, time = Counter[int](), table.source.event_time
    for rows in table.pieces(snapshot, [time, *values_by_day]):
        days = micros(rows[time]) // DAY
        rows_by_day.update(_counts(days))
        for name, counts in values_by_day.items():
            counts.update(_counts(days[rows[name].is_valid().to_numpy()]))
    for name, counts in values_by_day.items():
        for period in _empty_periods(rows_by_day, counts):
            yield (
                f"{table.address} has no value in {name!r} {period}, so features skip those rows. "
                "If the column was renamed, fill it from the other one in that table"
            )


def _counts(days: npt.NDArray[np.int64]) -> dict[int, int]:
    distinct, counts = np.unique(days, return_counts=True)
    return dict(zip(distinct.tolist(), counts.tolist(), strict=True))


def _empty_periods(rows_by_day: Counter[int], values_by_day: Counter[int]) -> Iterator[str]:
    if not values_by_day:
        yield "in any row"
        return
    first, last = min(values_by_day), max(values_by_day)
    before = sum(count for day, count in rows_by_day.items() if day < first)
    after = sum(count for day, count in rows_by_day.items() if day > last)
    null_rate = 1 - values_by_day.total() / (rows_by_day.total() - before - after)
    for side, day, count in (("before", first, before), ("after", last, after)):
        if count > 1 and null_rate**count < _CHANCE:
            yield f"{side} {day_of(day * DAY)} ({rows_text(count)})"
