"""Gives an external table's rows the times at which their events arrived late on the stream.

Without that, a late event would become available at its event time once the table has it, and
training would see it earlier than serving did.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import Mask, on_time_events, to_micros_array
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import SECOND
from tondo.features.offline.hybrid.boundary import Boundary
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.row_digests import column_digests

MIN_DELAY = 10 * SECOND
"""Events that arrive sooner count as punctual, so that the lake need not keep them forever."""


@dataclass(frozen=True, slots=True)
class LateArrivals:
    """The digests of late events, with their arrival times and the longest delay (µs)."""

    source: Source
    digests: pa.Array
    times: pa.Array
    max_delay: int

    @property
    def columns(self) -> list[str]:
        """The columns that match a row with an event."""
        return _matching_columns(self.source)

    def find(self, rows: pa.Table) -> pa.Array:
        """Returns each row's arrival time, or null if its event was not late."""
        return self.times.take(pc.index_in(_digests(rows, self.source), self.digests))


def read_late_arrivals(
    source: Source, table: LakeEvents, snapshot: int, boundary: Boundary, where: Sequence[Condition]
) -> LateArrivals | None:
    """Returns the late events among those that ``where`` selects by event time, if any."""
    if source.available_at != APPENDED_AT_COLUMN or not boundary.moves:
        return None
    columns = [*dict.fromkeys([*_matching_columns(source), *source.time_columns])]
    pieces = (on_time_events(rows, source) for rows in table.pieces(snapshot, columns, where))
    late = pa.concat_tables(rows.filter(_is_late(rows, source, boundary)) for rows in pieces)
    if not late.num_rows:
        return None
    # A retry is late too, but its first copy decides.
    digests, copies = _digests(late, source), []
    for piece in table.pieces(snapshot, columns, where):
        rows = on_time_events(piece, source)
        rows = rows.append_column("__digest", _digests(rows, source))
        copies.append(rows.filter(pc.is_in(rows["__digest"], digests)))
    rows = pa.concat_tables(copies).sort_by(APPENDED_AT_COLUMN).combine_chunks()
    rows = rows.take(pc.index_in(digests.unique(), rows["__digest"]))
    rows = rows.filter(_is_late(rows, source, boundary))
    times = rows[APPENDED_AT_COLUMN].combine_chunks()
    delays = to_micros_array(times) - to_micros_array(rows[source.event_time])
    return LateArrivals(
        source, rows["__digest"].combine_chunks(), times, int(delays.max(initial=0))
    )


def _is_late(rows: pa.Table, source: Source, boundary: Boundary) -> Mask:
    """Marks the delayed events that serving got from the stream, because the table lacked them."""
    times, arrivals = (to_micros_array(rows[n]) for n in (source.event_time, APPENDED_AT_COLUMN))
    recorded_at, boundaries = np.array(boundary.moves, np.int64).T
    move = np.maximum(np.searchsorted(recorded_at, arrivals, side="right") - 1, 0)
    return np.asarray((arrivals - times > MIN_DELAY) & (times >= boundaries[move]))


def _matching_columns(source: Source) -> list[str]:
    scalars = [name for name, dtype in source.given_columns.items() if "<" not in dtype]
    return [*dict.fromkeys([source.event_time, *(source.id_columns or scalars)])]


def _digests(rows: pa.Table, source: Source) -> pa.Array:
    return pa.array(column_digests(rows, source, _matching_columns(source)))
