"""Narrows a join's read of a source with event ids, by first reading only the ids.

An older copy of an event decides whether it counts, and any column may break a tie between copies.
Both matter only if an id really repeats.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache

import numpy as np
import pyarrow as pa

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
    time = source.event_time
    recent = [*where] if start is None else [*where, Condition(time, ">=", start)]

    def read_ids(conditions: Sequence[Condition]) -> Iterator[tuple[UInt64Array, pa.Table]]:
        for batch in read([*dict.fromkeys([*source.id_columns, time])], conditions):
            if (rows := batch.drop_null()).num_rows:
                yield (
                    column_digests(rows, source, source.id_columns),
                    rows,
                )

    @cache
    def recent_ids() -> tuple[NumberSet, bool]:
        """Returns the ids' hashes, and whether any repeats. A collision only causes more reads."""
        ids, has_repeats = NumberSet(), False
        for hashes, _ in read_ids(recent):
            has_repeats |= bool(ids.contains(hashes).any() or not np.diff(np.sort(hashes)).all())
            ids.add(hashes)
        return ids, has_repeats

    if start is not None:
        for hashes, rows in read_ids([*where, Condition(time, "<", start)]):
            times = to_micros_array(rows[time])[recent_ids()[0].contains(hashes)]
            start = int(times.min(initial=start))
        where = [*where, Condition(time, ">=", start)]
    unread = tie_columns if tie_columns and not recent_ids()[1] else ()
    for rows in read([name for name in columns if name not in unread], where):
        nulls = {name: pa.nulls(len(rows), to_arrow(source.columns[name])) for name in unread}
        yield pa.table({name: nulls[name] if name in nulls else rows[name] for name in columns})
