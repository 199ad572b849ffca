"""Deduplicates the stream of a source with ``duplicates_within``, in bounded space.

Every copy of an event extends the window, so the lake needs the duplicates too. The processor drops
only the copies that share an append time, and each head skips the others itself. A head sees every
event once and in order, so it can forget old ids, whereas the processor rereads the log.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from tondo.features.algebra.view import Mask, Times, event_ids, to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.online.store import Cell
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import ACCEPTED, DUPLICATE, EventBlock, EventClassifier
from tondo.features.stream.ids import id_digests
from tondo.features.stream.landing import BLOCK
from tondo.features.stream.log import Event, EventLog

_TIME_BYTES = 8


class RecentIds:
    """Remembers when each id last arrived, for one to two windows (µs).

    Time is divided into periods of one window. Each has a checkpoint space below ``space``, so old
    ids are forgotten by dropping a space.
    """

    def __init__(self, checkpoint: Checkpoint, space: str, window: int) -> None:
        self._checkpoint, self._prefix, self._window = checkpoint, f"{space}/", window
        self._unsaved_by_period: dict[int, dict[bytes, int]] = {
            int(name.removeprefix(self._prefix)): {}
            for name in checkpoint.spaces()
            if name.startswith(self._prefix)
        }
        self._pending_times: dict[bytes, int] = {}

    def find_duplicates(self, ids: Sequence[bytes | None], times: Times) -> Mask:
        """Returns a mask of the duplicates among the next events. Their times must not decrease.

        The events are only remembered if ``commit`` is called next.
        """
        last_times = self._last_times([*filter(None, ids)])
        is_duplicate = np.zeros(len(ids), dtype=bool)
        for row, (digest, time) in enumerate(zip(ids, times.tolist(), strict=True)):
            if digest is not None:
                if digest in last_times:
                    is_duplicate[row] = time - last_times[digest] <= self._window
                last_times[digest] = time
        self._pending_times = last_times
        return is_duplicate

    def commit(self) -> None:
        """Remembers the events last passed to ``find_duplicates``, and forgets old periods."""
        periods = self._unsaved_by_period
        for digest, time in self._pending_times.items():
            periods.setdefault(time // self._window, {})[digest] = time
        oldest = max(periods, default=0) - 1
        self._unsaved_by_period = {n: times for n, times in periods.items() if n >= oldest}
        self._pending_times = {}

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved ids, with an entry for every space that is still needed."""
        return {
            f"{self._prefix}{period}": [
                (digest, time.to_bytes(_TIME_BYTES, "big", signed=True))
                for digest, time in times.items()
            ]
            for period, times in self._unsaved_by_period.items()
        }

    def mark_saved(self) -> None:
        """Clears the in-memory ids after they have been saved to the checkpoint."""
        for times in self._unsaved_by_period.values():
            times.clear()

    def _last_times(self, digests: Sequence[bytes]) -> dict[bytes, int]:
        last_times = {}
        for period, unsaved_times in sorted(self._unsaved_by_period.items()):
            saved_times = self._checkpoint.get(f"{self._prefix}{period}", digests)
            for digest, saved_time in zip(digests, saved_times, strict=True):
                if digest in unsaved_times:
                    last_times[digest] = unsaved_times[digest]
                elif saved_time is not None:
                    last_times[digest] = int.from_bytes(saved_time, "big", signed=True)
        return last_times


class SameTimeCopies:
    """Classifies events, and marks those that repeat both an id and its append time as duplicates.

    In the lake, such ties would be broken by value and not by log order. The result depends only on
    the log, so blocks can be classified in any order and nothing is checkpointed.
    """

    def __init__(
        self, source: Source, partition: int, log: EventLog, classifier: EventClassifier
    ) -> None:
        self._source, self._partition = source, partition
        self._log, self._classifier = log, classifier
        self._next_offset: int | None = None
        self._time: int | None = None
        self._first_offsets: dict[bytes, int] = {}  # of the ids appended at that time

    def classify(self, events: Sequence[Event]) -> EventBlock:
        """Converts a non-empty sequence of consecutive events to a block."""
        is_next_block, self._next_offset = events[0].offset == self._next_offset, None
        if not is_next_block:
            self._seek(events[0])
        block = self._mark_duplicates(self._classifier(events))
        self._next_offset = block.end
        return block

    def _seek(self, event: Event) -> None:
        """Rereads the earlier events that have this event's append time."""
        self._time = None
        offset = self._log.offset_at(self._partition, event.appended_at)
        while offset < event.offset:
            events = self._log.read(self._partition, offset, min(BLOCK, event.offset - offset))
            offset = self._mark_duplicates(self._classifier(events)).end

    def _mark_duplicates(self, block: EventBlock) -> EventBlock:
        ids = id_digests(event_ids(block.events, self._source))
        offsets = block.events.column(OFFSET_COLUMN).to_pylist()
        times = to_micros_array(block.accepted_events.column(self._source.available_at)).tolist()
        outcomes, original_offsets = block.outcomes.copy(), {}
        for row, time in zip(np.flatnonzero(outcomes == ACCEPTED).tolist(), times, strict=True):
            if time != self._time:
                self._time, self._first_offsets = time, {}
            if (digest := ids[row]) is not None:
                first_offset = self._first_offsets.setdefault(digest, offsets[row])
                if first_offset < offsets[row]:
                    outcomes[row], original_offsets[row] = DUPLICATE, first_offset
        return replace(block, ids=ids, outcomes=outcomes, originals=original_offsets)
