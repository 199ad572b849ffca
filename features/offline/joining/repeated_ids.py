"""Narrows a join's read of a source with event ids, by first reading only the ids.

An older copy of an event decides whether it counts, and any column may break a tie between copies.
Both matter only if an id really repeats.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.row_digests import (
    NumberSet,
    UInt64Array,
    column_digests,
)
from tondo.features.values.dtypes import to_arrow

ReadBatches = Callable[[Sequence[str], Sequence[Condition]], Iterator[pa.Table]]


def read_needed_events(
    read: ReadBatches,
    source: Source,
    columns: Sequence[str],
    where: Sequence[Condition],
    start: int | None,
    tie_columns: Collection[str],
) -> Iterator[pa.Table]:
    """Yields rows among which the same events count, from ``start`` on, as among all in ``where``.

    ``start`` is an event time (UTC µs). ``tie_columns`` are null unless a tie may need them.
    """
    ids = RecentIds(read, source, where, start)
    if start is not None:
        where = [*where, Condition(source.event_time, ">=", ids.first_copy_time())]
    unread = tie_columns if tie_columns and not ids.has_repeats() else ()
    for rows in read([name for name in columns if name not in unread], where):
        nulls = {name: pa.nulls(len(rows), to_arrow(source.columns[name])) for name in unread}
        yield pa.table({name: nulls[name] if name in nulls else rows[name] for name in columns})


class RecentIds:
    """The ids of the rows in ``where`` from ``start`` on (UTC µs), which are read when needed."""

    def __init__(
        self, read: ReadBatches, source: Source, where: Sequence[Condition], start: int | None
    ) -> None:
        self._read, self._source, self._where, self._start = read, source, where, start

    def has_repeats(self) -> bool:
        """Whether any id repeats. A collision of hashes only causes more reads."""
        return self._ids[1]

    def first_copy_time(self, *, by_range: bool = False) -> int:
        """Returns the earliest event time of any row with one of the ids, or else ``start``.

        With ``by_range``, a lake table skips the files whose ids are all lower or higher.
        """
        assert self._start is not None
        time, start = self._source.event_time, self._start
        bounds = self._ids[2] if by_range else []
        for hashes, rows in self._read_ids([Condition(time, "<", start), *bounds]):
            times = to_micros_array(rows[time])[self._ids[0].contains(hashes)]
            start = int(times.min(initial=start))
        return start

    @cached_property
    def _ids(self) -> tuple[NumberSet, bool, list[Condition]]:
        source, ids, has_repeats = self._source, NumberSet(), False
        recent = [] if self._start is None else [Condition(source.event_time, ">=", self._start)]
        name, extremes = source.id_columns[0], list[Any]()
        for hashes, rows in self._read_ids(recent):
            has_repeats |= bool(ids.contains(hashes).any() or not np.diff(np.sort(hashes)).all())
            ids.add(hashes)
            if source.columns[name] in ("int", "str"):
                extremes += pc.min_max(rows[name]).as_py().values()
        if not extremes:
            return ids, has_repeats, []
        bounds = [Condition(name, ">=", min(extremes)), Condition(name, "<=", max(extremes))]
        return ids, has_repeats, bounds

    def _read_ids(self, conditions: list[Condition]) -> Iterator[tuple[UInt64Array, pa.Table]]:
        source = self._source
        names = [*dict.fromkeys([*source.id_columns, source.event_time])]
        for batch in self._read(names, [*self._where, *conditions]):
            if (rows := batch.drop_null()).num_rows:
                yield column_digests(rows, source, source.id_columns), rows
