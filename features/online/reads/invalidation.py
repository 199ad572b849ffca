"""Tells caches whether the cells that they have are still the store's.

A process polls the version and the change lists of each view that it reads, once for all of its
caches. A poll that finds changes gets the next *stamp*, which is noted in the buckets of the
changed keys. Cached cells have the stamp of the last poll whose offsets their own position has
reached, and are outdated once their bucket has a higher one. So it does not matter who read them,
or when they arrived, and a change costs the same however much is cached.
"""

from __future__ import annotations

import logging
import threading
import weakref
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from operator import gt
from typing import NamedTuple

import numpy as np

from tondo.features.durations import FOREVER, MINUTE, SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.change_list import BUCKETS, OPEN_PAGE_KEY, RING_PAGES, Page, page_key
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.reads.entries import LatestStamps, Receipt, Stamps
from tondo.features.online.scanning import read_undamaged
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.system.clock import Clock

MAX_LAG_US = SECOND
"""How long a cache may hide what is in the store. An event takes at most as long to get there."""
_POLLS_PER_LAG = 3
_IDLE_US = 6 * MINUTE
"""A view is no longer polled if nothing was cached for this long, which exceeds the usual TTLs."""
_EXPECTED_US = 10 * SECOND
_MAX_HISTORY = 1_024
_BUCKETS_PER_CHANGE = 2_048
"""For each change in one poll. A key then shares a changed key's bucket every ten minutes."""
_STAMP_BYTES, _NO_STAMP = 4, -1
_log = logging.getLogger("tondo.features")


class _Poll(NamedTuple):
    stamp: int
    version: Version | None
    offsets: tuple[int, ...]


class ViewChanges:
    """The changes of one view. One thread updates it while others read."""

    __slots__ = ("_history", "_open_pages", "latest", "used_at")

    def __init__(self) -> None:
        self.latest = LatestStamps(Stamps(0, 0, 0, bytearray(_STAMP_BYTES)))
        self.used_at = 0
        self._history = [_Poll(0, None, ())]
        self._open_pages: Sequence[Page | None] = ()

    def stamp_of(self, cells: EntityCells) -> int:
        """Returns the stamp of the last poll whose changes are all in the cells."""
        history, offsets = self._history, [head.offset for head in cells.positions]
        if cells.version != history[0].version:
            return _NO_STAMP
        count = bisect_left(history, True, key=lambda poll: any(map(gt, poll.offsets, offsets)))
        return history[count - 1].stamp if count else _NO_STAMP

    def pages_to_read(self, latest: EntityCells) -> set[bytes]:
        """Returns the keys of the pages that were filled since the last poll."""
        if latest.version != self._history[-1].version:
            return set()
        return {
            page_key(number)
            for partition, page in enumerate(_open_pages(latest))
            if page and (start := self._resume_at(partition, page))
            for number in range(start[0], page.number)
        }

    def update(
        self, latest: EntityCells, pages: Mapping[bytes, EntityCells | None], now: int, lag: int
    ) -> None:
        """Applies a poll that began at ``now``, and that read the open and the full pages."""
        last, open_pages = self._history[-1], _open_pages(latest)
        offsets = tuple(
            page.end if page else head.offset
            for page, head in zip(open_pages, latest.positions, strict=True)
        )
        poll, history = _Poll(last.stamp + 1, latest.version, offsets), self._history
        stamps = self.latest.stamps
        first, buckets = stamps.first, stamps.buckets
        if poll.version != last.version:
            first, history = poll.stamp, [poll]
        elif (changes := self._new_changes(open_pages, offsets, pages)) is None:
            if stamps.begins <= now < stamps.ends:
                return  # a sharded store may show a write's pages a moment after each other
            first, history = poll.stamp, [poll]
        elif changes or offsets != last.offsets:
            buckets, history = _mark(buckets, changes, poll.stamp), [*history, poll][-_MAX_HISTORY:]
        # In this order, so that no cells get a stamp before its changes are known.
        self.latest.stamps = Stamps(now - lag, now + lag, first, buckets)
        self._history, self._open_pages = history, open_pages

    def _new_changes(
        self,
        open_pages: Sequence[Page | None],
        offsets: Sequence[int],
        pages: Mapping[bytes, EntityCells | None],
    ) -> bytes | None:
        """Returns the buckets that have changed since the last poll, or None if any are missing."""
        changes = []
        for partition, page in enumerate(open_pages):
            if page is None:
                if offsets[partition] != self._history[-1].offsets[partition]:
                    return None
                continue
            if (start := self._resume_at(partition, page)) is None:
                return None
            parts = []
            for number in range(start[0], page.number):
                cells = pages.get(page_key(number))
                heads = cells.heads[partition:] if cells else ()
                full = Page.decode(heads[0] if heads else None)
                if full is None or (full.list_id, full.number) != (page.list_id, number):
                    return None
                parts.append(full.buckets)
            changes.append(b"".join([*parts, page.buckets])[start[1] :])
        return b"".join(changes)

    def _resume_at(self, partition: int, page: Page) -> tuple[int, int] | None:
        """Returns the page number and byte at which the unread changes begin, if they are kept."""
        if not page.start <= self._history[-1].offsets[partition] <= page.end:
            return None
        last = self._open_pages[partition]
        is_same_list = last is not None and last.list_id == page.list_id
        start = (last.number, len(last.buckets)) if last and is_same_list else (0, 0)
        return start if 0 <= page.number - start[0] <= RING_PAGES else None


def _open_pages(latest: EntityCells) -> list[Page | None]:
    """Returns each partition's open page, or None if its last writer kept no list."""
    pages = zip(map(Page.decode, latest.heads), latest.positions, strict=True)
    return [page if page and page.end >= head.offset else None for page, head in pages]


def _mark(buckets: bytearray, changes: bytes, stamp: int) -> bytearray:
    """Stamps the changed buckets. A busier view gets more, by splitting each in two."""
    changed = np.frombuffer(changes, "<u4")
    while len(buckets) < _STAMP_BYTES * min(len(changed) * _BUCKETS_PER_CHANGE, BUCKETS):
        buckets = buckets * 2
    stamps = np.frombuffer(buckets, np.int32)
    stamps[changed % len(stamps)] = stamp
    return buckets


class ChangeFeed:
    """Polls a store for a process's caches, so that they hide nothing for longer than ``lag_us``.

    While polls fail or are late, cells can be cached for only that long.
    """

    def __init__(self, store: OnlineReads, clock: Clock, lag_us: int = MAX_LAG_US) -> None:
        self._store, self._clock, self._lag = store, clock, min(lag_us, MAX_LAG_US)
        self._views: dict[str, ViewChanges] = {}

    def watch(self, view: str) -> ViewChanges:
        """Includes a view in the polls of the next minutes."""
        changes = self._views.get(view) or self._views.setdefault(view, ViewChanges())
        changes.used_at = self._clock.now()
        return changes

    def expect(self, view: str) -> None:
        """Includes a view in the next few polls. A replica loads many views that nobody reads."""
        changes = self._views.get(view) or self._views.setdefault(view, ViewChanges())
        changes.used_at = max(changes.used_at, self._clock.now() - _IDLE_US + _EXPECTED_US)

    def receipt(self, cells: EntityCells, asked_at: int | None = None) -> Receipt | None:
        """Returns the receipt for cells, or None if their view is not published.

        ``asked_at`` is when the read began, unless the cells come from a cache.
        """
        if cells.version is None:
            return None
        view = self.watch(cells.version.view)
        trusted_until = -FOREVER if asked_at is None else asked_at + self._lag
        return Receipt(view.latest, view.stamp_of(cells), trusted_until)

    def poll(self) -> None:
        """Reads the changes of all watched views, with at most two reads of the store."""
        now, views = self._clock.now(), self._views.copy()
        for name in [name for name, view in views.items() if now - view.used_at > _IDLE_US]:
            del views[name], self._views[name]
        results = self._read([(name, OPEN_PAGE_KEY) for name in views])
        latest = {name: cells for (name, _), cells in results.items() if cells is not None}
        keys = {name: views[name].pages_to_read(cells) for name, cells in latest.items()}
        results = self._read([(name, key) for name in keys for key in keys[name]])
        for name, cells in latest.items():
            pages = {key: results.get((name, key)) for key in keys[name]}
            views[name].update(cells, pages, now, self._lag)

    def follow(self, stop: threading.Event) -> None:
        """Polls in a thread, until ``stop`` is set or nobody has the feed."""
        arguments = weakref.WeakMethod(self.poll), stop, self._lag / _POLLS_PER_LAG / SECOND
        threading.Thread(target=_repeat, args=arguments, name="tondo:changes", daemon=True).start()

    def _read(self, entities: list[EntityKey]) -> dict[EntityKey, EntityCells | None]:
        try:
            return dict(zip(entities, read_undamaged(self._store, entities, FOREVER), strict=True))
        except Unavailable:  # requests report the outage
            return {}


def _repeat(
    reference: weakref.WeakMethod[Callable[[], None]], stop: threading.Event, interval_s: float
) -> None:
    is_failing = False
    while not stop.wait(interval_s) and (poll := reference()):
        try:
            poll()
            is_failing = False
        except Exception as error:
            if not is_failing:
                _log.error("could not read the changes of online features", exc_info=error)
            is_failing = True
        del poll
