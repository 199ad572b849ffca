"""Looks for a request's own event among an entity's newest stored events."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

from tondo.features.algebra.finishing import WindowReader
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.request_events import (
    ID_MARK,
    RECENT_EVENTS,
    RECENT_IDS,
    column_hash,
    compared_columns,
    id_text,
    own_columns,
)
from tondo.features.durations import MINUTE
from tondo.features.language.compile_row import compile_row
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.entries import CachedEntity

REQUEST_DELAY_US = 10 * MINUTE
"""How long a stored event that cannot be compared with a request may still be that request's."""


class StoredEvent(NamedTuple):
    """The stored summary of a recent event. Times are in UTC µs."""

    time: int
    available_at: int
    hashes: tuple[str, ...]
    id: str | None


class RecentEvents:
    """An entity's newest events at a query time, which are decoded when they are first needed.

    ``compared`` are the indexes of the hashes for which requests have values.
    """

    def __init__(self, entry: CachedEntity, query_time: int, compared: Sequence[int]) -> None:
        self._cells, self._query_time, self._compared = entry.cells(), query_time, compared
        self._slots = entry.coverage.slots
        indexes = self._slots.index_by_name if self._cells else {}
        self._index = indexes.get(RECENT_EVENTS, indexes.get(RECENT_IDS))

    @cached_property
    def events(self) -> list[StoredEvent]:
        """The events, newest first. Raises DamagedData."""
        if self._index is None:
            return []
        slot, stored = self._slots[self._index], self._slots.storage.slots[self._index]
        partial = WindowReader([stored]).partial(self._cells, self._query_time)
        events = []
        for time, available_at, _, text in partial[1] if slot.can_fail else partial:
            if slot.name == RECENT_IDS:
                text = ID_MARK + text
            hashes, has_id, event_id = text.partition(ID_MARK)
            parts = hashes.split(",")
            compared = tuple(parts[index] for index in self._compared) if hashes else ()
            events.append(StoredEvent(time, available_at, compared, event_id if has_id else None))
        return events

    @cached_property
    def time_by_hashes(self) -> dict[tuple[str, ...], int]:
        """The newest event time (µs) for each combination of values. Raises DamagedData."""
        return {each.hashes: each.time for each in reversed(self.events) if each.hashes}

    @cached_property
    def without_hashes(self) -> list[StoredEvent]:
        """The events that have no values to compare, and arrived lately. Raises DamagedData."""
        start = self._query_time - REQUEST_DELAY_US
        return [each for each in self.events if not each.hashes and each.available_at >= start]

    @cached_property
    def last_before_forgotten(self) -> StoredEvent | None:
        """The oldest event, if there may be older ones. Raises DamagedData."""
        if self._index is None:
            return None
        limit = self._slots[self._index].spec.k or 0
        group = self._slots.storage.slots[self._index].group.number
        # Each event takes at least the eight bytes of its time, so few lists need decoding.
        if sum(len(cell.block(group)) for cell in self._cells) < 8 * limit:
            return None
        return self.events[-1] if len(self.events) >= limit else None

    def find(self, event_id: str) -> int | None:
        """Returns the event time (µs) of the event with an id, if there is one."""
        if self._index is None:
            return None
        # Searching the bytes is far cheaper than decoding them, and most requests are new.
        encoded = event_id.encode(errors="replace")
        group = self._slots.storage.slots[self._index].group.number
        if not any(cell.waiting or encoded in cell.block(group) for cell in self._cells):
            return None
        return next((each.time for each in self.events if each.id == event_id), None)


class RequestMatcher:
    """Compares requests with a view's recent events."""

    def __init__(self, plan: ViewPlan) -> None:
        source, names = plan.view.source, own_columns(*plan.request_aggregations.values())
        schema = source.columns
        self._read_id = compile_row(id_text(source), schema) if source.id_columns else None
        columns = compared_columns(source, plan.view.aggregations.values())
        self.compared = [index for index, name in enumerate(columns) if name in names]
        self._hashers = [
            compile_row(column_hash(source, columns[i]), schema) for i in self.compared
        ]

    def match(
        self, recent: RecentEvents, request: Row, start: int, now: int
    ) -> tuple[int | None, bool]:
        """Returns the time (µs) of the request's stored copy, and whether it may be unrecognized.

        ``start`` is the earliest event time that counts. Raises DamagedData.
        """
        event_id = self._read_id(request, 0) if self._read_id else None
        if event_id is not None and (time := recent.find(event_id)) is not None:
            return time, False
        unknown = [oldest] if (oldest := recent.last_before_forgotten) else []
        if event_id is None:
            time = recent.time_by_hashes.get(tuple([read(request, 0) for read in self._hashers]))
            if time is not None and time >= start:
                return None, True
            unknown += recent.without_hashes
        for event in unknown:
            if event.time >= start and event.available_at >= now - REQUEST_DELAY_US:
                return None, True
        return None, False
