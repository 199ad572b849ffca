"""Finds the event times at which an input has changed."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence

from tondo.features.derived.connection import quote
from tondo.features.derived.database import column_list, open_database
from tondo.features.derived.recomputation import RowFiles
from tondo.features.durations import DAY
from tondo.features.values.time_ranges import Ranges, merge

_CHECKSUM_MODULUS = 1 << 63
_AGE_PER_RANGE_LENGTH = 4


def changed_times(added: RowFiles, removed: RowFiles, current: RowFiles) -> Ranges:
    """Returns, for each day, the span of the rows that differ between added and removed files.

    Rows in ``current`` with the same ids are included, since they may start or stop counting.
    """
    source = added.source
    changes = "FROM added"
    if removed.paths:
        changes = (
            "(FROM added EXCEPT ALL FROM removed) UNION ALL (FROM removed EXCEPT ALL FROM added)"
        )
    time = f"epoch_us({quote(source.event_time)})"
    times = f"SELECT {time} AS t FROM changes"
    if current.paths:
        ids = column_list(source.id_columns)
        times += f" UNION ALL SELECT {time} FROM stored SEMI JOIN changes USING ({ids})"
    query = f"WITH changes AS ({changes}) SELECT min(t), max(t) + 1 FROM ({times})"
    with open_database({"added": added, "removed": removed, "stored": current}) as db:
        return merge(db.execute(f"{query} GROUP BY {_day('t')}").fetchall())


def daily_checksums(rows: RowFiles) -> dict[int, int]:
    """Returns the sum of the row hashes of each day, by the day's start."""
    day = _day(f"epoch_us({quote(rows.source.event_time)})")
    row_hash = f"hash(row({column_list(rows.source.columns)})::VARCHAR)"
    with open_database({"input": rows}) as db:
        return dict(db.execute(f"SELECT {day}, sum({row_hash}) FROM input GROUP BY 1").fetchall())


def summarize_checksums(by_day: Mapping[int, int]) -> tuple[tuple[int, int, int], ...]:
    """Merges daily checksums into a few dozen ranges, which get longer the older they are."""
    days, checksums = sorted(by_day, reverse=True), []
    age = 0
    while age < len(days):
        group = days[age : age + 1 + age // _AGE_PER_RANGE_LENGTH]
        checksums.append((group[-1], group[0] + DAY, _add(by_day, group)))
        age += len(group)
    return tuple(checksums)


def changed_days(by_day: Mapping[int, int], checksums: Sequence[tuple[int, int, int]]) -> Ranges:
    """Returns the ranges whose checksums no longer match, and the days outside all ranges."""
    new_days, ranges = set(by_day), []
    for start, end, checksum in checksums:
        days = [day for day in by_day if start <= day < end]
        new_days.difference_update(days)
        if _add(by_day, days) != checksum:
            ranges.append((start, end))
    return merge(itertools.chain(ranges, ((day, day + DAY) for day in new_days)))


def _add(by_day: Mapping[int, int], days: Sequence[int]) -> int:
    return sum(by_day[day] for day in days) % _CHECKSUM_MODULUS


def _day(time: str) -> str:
    """Rounds µs down to a day in SQL, whose remainder is negative before 1970."""
    return f"({time} - ({time} % {DAY} + {DAY}) % {DAY})"
