"""Decides which of a partition's accepted events belong in a head."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress

import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.hybrid.boundary import read_boundary
from tondo.features.offline.lake import Lake
from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.duplicate_window import RecentIds
from tondo.features.stream.tail_ids import TailIds

IDS_SUFFIX = "/ids"
"""The part of a checkpoint space's name by which erasure recognizes a head's event ids."""


def head_boundary(lake: Lake, source: Source, version: Version) -> int | None:
    """Returns the event time (UTC µs) from which a version counts streamed events, if limited."""
    return read_boundary(lake, source, version.snapshot).time if source.is_hybrid else None


class HeadFilter:
    """Skips events from before ``cut`` (UTC µs), and duplicates that the processor has accepted.

    These repeat an event of the tail or, with a duplicate window, of the head. The ids within the
    window are stored in checkpoint spaces below ``space``. Events that happened before
    ``boundary`` (UTC µs) are left to a hybrid source's external table.
    """

    def __init__(
        self,
        source: Source,
        cut: int,
        tail_ids: TailIds | None,
        checkpoint: Checkpoint,
        space: str,
        boundary: int | None = None,
    ) -> None:
        self._source, self._cut, self._tail_ids = source, cut, tail_ids
        self._boundary = boundary
        window = source.duplicate_window
        self._recent_ids = None if window is None else RecentIds(checkpoint, space, window)

    def select(self, events: pa.Table, ids: Sequence[bytes | None] | None) -> pa.Table:
        """Filters the next accepted events. Returns the same table if all belong in the head."""
        times = to_micros_array(events.column(self._source.available_at))
        mask = times >= self._cut
        if self._boundary is not None:
            mask &= to_micros_array(events.column(self._source.event_time)) >= self._boundary
        if self._recent_ids is not None and ids is not None:
            # Before the cut, only the tail's rows matter. They may have been replaced in the lake.
            head_ids = ids if mask.all() else [*compress(ids, mask)]
            mask[mask.nonzero()] = ~self._recent_ids.find_duplicates(head_ids, times[mask])
        if self._tail_ids is not None and ids is not None:
            mask &= ~self._tail_ids.contains(ids, times)
        return events if mask.all() else events.filter(pa.array(mask))

    def commit(self) -> None:
        """Confirms that the events last passed to ``select`` were not quarantined."""
        if self._recent_ids is not None:
            self._recent_ids.commit()

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved ids, with an entry for every checkpoint space in use."""
        return {} if self._recent_ids is None else self._recent_ids.changes()

    def mark_saved(self) -> None:
        """Marks the ids as saved to the checkpoint."""
        if self._recent_ids is not None:
            self._recent_ids.mark_saved()
