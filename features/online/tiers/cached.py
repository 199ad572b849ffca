"""Reads an online store through a cache that several readers share."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import struct
import threading
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import astuple
from hashlib import blake2b
from itertools import chain
from typing import Generic, Protocol, TypeVar

from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online import catalog
from tondo.features.online.cache import life_of
from tondo.features.online.sealing import (
    HEAD_BYTES,
    opened_cell,
    pack_head,
    sealed_cell,
    unpack_head,
)
from tondo.features.online.store import EntityKey, Found, Head, OnlineReads, Origin, Version
from tondo.features.system.breaker import Breaker
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import ENDLESS, current_deadline

Item = tuple[bytes, bytes, int]
"""A name, its value, and how long to keep it (µs)."""


class CacheTier(Protocol):
    """Keeps bytes by name for a while. It may lose them at any time, and raise Unavailable."""

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        """The value of each name, in order; None if there is none."""
        ...

    def put(self, items: Sequence[Item]) -> None:
        """Stores the items, replacing older ones."""
        ...


class MemoryTier(CacheTier):
    """Keeps at most ``capacity`` bytes in this process; the oldest items are removed first."""

    def __init__(self, clock: Clock, capacity: int = 256 * 2**20) -> None:
        self._clock = clock
        self._capacity = capacity
        self._kept: dict[bytes, tuple[bytes, int]] = {}
        self._lock = threading.Lock()
        self.size = 0

    def __len__(self) -> int:
        return len(self._kept)

    def get(self, names: Sequence[bytes]) -> list[bytes | None]:
        now = self._clock.now()
        kept = [self._kept.get(name) for name in names]
        return [None if one is None or one[1] <= now else one[0] for one in kept]

    def put(self, items: Sequence[Item]) -> None:
        now = self._clock.now()
        with self._lock:
            for name, raw, life in items:
                self._drop(name)
                self._kept[name] = (raw, now + life)
                self.size += len(name) + len(raw)
            while self.size > self._capacity:
                self._drop(next(iter(self._kept)))

    def _drop(self, name: bytes) -> None:
        kept = self._kept.pop(name, None)
        if kept is not None:
            self.size -= len(name) + len(kept[0])


_SPREAD = 50  # lifetimes differ by up to 2 %: more costs hits, less makes too many expire together

Sought = Mapping[bytes, tuple[EntityKey, Version]]
"""By name in the cache, the view and key that it is for, and the version."""
_FETCHED = struct.Struct("<q")
_LENGTH = struct.Struct("<i")
_NOTHING = _LENGTH.pack(-1)
_NAME_BYTES = 20
Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


def shared_life(life_us: int, key: bytes, *, is_known: bool = True) -> int:
    """How long shared caches keep an entity's cells: at most ``life_us``."""
    return life_of(life_us, key, is_known=is_known, spread=_SPREAD)


class CachedReads(OnlineReads):
    """Implements OnlineReads: reads from ``tier`` first, and the rest once from ``below``.

    An answer is valid for ``life_us`` after the store returned it, however many caches it passed
    through. That is measured by the times of the queries, so replays of history see caches as old
    as they were in reality. Its name in the cache contains the version, so a new version never
    finds old cells. A tier that does not answer is bypassed. Answers that are not available
    anywhere are None.
    """

    def __init__(
        self,
        below: OnlineReads,
        tier: CacheTier,
        clock: Clock,
        *,
        name: str,
        life_us: int,
        breaker: Breaker | None = None,
    ) -> None:
        self._below = below
        self._tier = tier
        self._clock = clock
        self._name = name
        self._life = life_us
        self._breaker = breaker or Breaker(clock)
        self._versions: dict[str, tuple[int, tuple[Version, ...]]] = {}
        self._flights: Flights[bytes, Found] = Flights()

    def versions(self, view: str) -> tuple[Version, ...]:
        """The versions of a view, which are read once a second, or the last ones if that fails.

        That is safe for as long as caches keep cells, because the content of a version never
        changes. Raises Unavailable if the versions are unknown, or older than that.
        """
        now = self._clock.now()
        latest = self._versions.get(view)
        if latest is None or not 0 <= now - latest[0] < SECOND:
            try:
                latest = self._versions[view] = now, self._below.versions(view)
            except Unavailable:
                if latest is None or now - latest[0] >= self._life:
                    raise
        return latest[1]

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[Found | None]:
        versions = self._versions_at({view for view, _ in entities}, at)
        answers: dict[EntityKey, Found | None] = {}
        sought: dict[bytes, tuple[EntityKey, Version]] = {}
        for view, key in entities:
            version = versions.get(view)
            if version is not None:
                sought[name_of(version, key)] = (view, key), version
            else:
                answers[view, key] = Found() if view in versions else None
        cached = self._flights.get(list(sought), lambda mine: self._looked(mine, sought, at))
        if self._has_flipped(cached, sought):
            with contextlib.suppress(Unavailable):
                return self._below.read(entities, at)
        answers |= {sought[name][0]: answer for name, answer in cached.items()}
        return [answers[each] for each in entities]

    def _versions_at(self, views: Iterable[str], at: int) -> dict[str, Version | None]:
        """The version of each view that answers; views with unknown versions are left out."""
        versions: dict[str, Version | None] = {}
        for view in views:
            with contextlib.suppress(Unavailable):
                versions[view] = catalog.version_at(self.versions(view), at)
        return versions

    def _has_flipped(self, answers: Mapping[bytes, Found | None], sought: Sought) -> bool:
        """Whether a view has got another version; if so, everything is read again together."""
        has_flipped = False
        for name, answer in answers.items():
            (view, _), version = sought[name]
            if answer is not None and answer.version != version:
                self._versions.pop(view, None)
                has_flipped = True
        return has_flipped

    def _looked(self, names: list[bytes], sought: Sought, at: int) -> dict[bytes, Found | None]:
        """Answers from the tier, and the rest from below, which is then stored in the tier."""
        result: dict[bytes, Found | None] = dict.fromkeys(names)
        result |= self._kept(names, sought, at)
        missing = [name for name in names if result[name] is None]
        if missing:
            with contextlib.suppress(Unavailable):
                answers = self._below.read([sought[name][0] for name in missing], at)
                for name, answer in zip(missing, answers, strict=True):
                    if answer is not None and answer.origin is None:  # from no other cache
                        origin = self._origin("store", answer, sought[name][0][1], at)
                        answer = dataclasses.replace(answer, origin=origin)
                    result[name] = answer
                self._keep([(result[name], sought[name][0][1]) for name in missing], at)
        return result

    def _kept(self, names: list[bytes], sought: Sought, at: int) -> dict[bytes, Found]:
        try:
            kept = self._breaker.call(lambda: self._tier.get(names))
        except Unavailable:
            return {}
        answers = {}
        for name, raw in zip(names, kept, strict=True):
            (_, key), version = sought[name]
            opened = None if raw is None else unpack_found(name, raw, version)
            if opened is not None:
                origin = self._origin(self._name, opened[0], key, opened[1])
                if origin.fetched <= at < origin.until:
                    answers[name] = dataclasses.replace(opened[0], origin=origin)
        return answers

    def _keep(self, answers: Iterable[tuple[Found | None, bytes]], at: int) -> None:
        items: list[Item] = []
        for found, key in answers:
            if found is None or found.version is None or found.origin is None:
                continue
            left = found.origin.until - at
            if left > 0:
                name = name_of(found.version, key)
                items.append((name, pack_found(name, found, found.origin.fetched), left))
        if items:
            with contextlib.suppress(Unavailable):
                self._breaker.call(lambda: self._tier.put(items))

    def _origin(self, tier: str, found: Found, key: bytes, fetched: int) -> Origin:
        is_known = found.tail is not None or any(cell is not None for cell in found.heads)
        return Origin(tier, fetched, fetched + shared_life(self._life, key, is_known=is_known))


def name_of(version: Version, key: bytes) -> bytes:
    """The name of an entity's cells in a version: a hash that does not reveal the key."""
    return blake2b(key, digest_size=_NAME_BYTES, key=_digest(version)).digest()


@functools.lru_cache(maxsize=4_096)
def _digest(version: Version) -> bytes:
    return blake2b(repr(astuple(version)).encode(), digest_size=32).digest()


def pack_found(name: bytes, found: Found, fetched: int) -> bytes:
    """An answer that has a version, and the time when the store returned it (µs), as bytes."""
    cells = (b"" if cell is None else cell for cell in (found.tail, *found.heads))
    lengths = (
        _NOTHING if cell is None else _LENGTH.pack(len(cell)) for cell in (found.tail, *found.heads)
    )
    parts = chain([_FETCHED.pack(fetched)], lengths, map(pack_head, found.positions), cells)
    return sealed_cell(name, b"".join(parts))


def unpack_found(name: bytes, raw: bytes, version: Version) -> tuple[Found, int] | None:
    """The answer and the time when the store returned it; None if the bytes are damaged."""
    try:
        raw = opened_cell(name, raw, "a cached cell")
    except DamagedData:
        return None
    (fetched,) = _FETCHED.unpack_from(raw)
    count, place = version.partitions + 1, _FETCHED.size
    lengths = [_LENGTH.unpack_from(raw, place + i * _LENGTH.size)[0] for i in range(count)]
    place += count * _LENGTH.size
    positions: list[Head] = []
    for _ in range(version.partitions):
        positions.append(unpack_head(raw[place : place + HEAD_BYTES]))
        place += HEAD_BYTES
    cells: list[bytes | None] = []
    for length in lengths:
        cells.append(None if length < 0 else raw[place : place + length])
        place += max(length, 0)
    return Found(version, cells[0], tuple(cells[1:]), tuple(positions)), fetched


class Flights(Generic[Key, Value]):
    """The fetches in progress, by key: what several threads need at once is fetched once."""

    def __init__(self) -> None:
        self._under_way: dict[Key, Future[Value | None]] = {}
        self._lock = threading.Lock()

    def get(
        self, keys: Sequence[Key], fetch: Callable[[list[Key]], Mapping[Key, Value | None]]
    ) -> dict[Key, Value | None]:
        """The value of each key, fetched here or by a thread that is already fetching it.

        If a fetch fails, all threads that wait for it get the same error. A None is not shared,
        because the fetching thread may only have had less time. The others then fetch the key
        themselves, as they do after waiting for most of their time. ``fetch`` must look into the
        cache first, so that values that have just arrived are not fetched again.
        """
        mine, others = self._claimed(keys)
        values = dict(self._fetched(mine, fetch)) if mine else {}
        # Wait only after fetching: two threads may need each other's keys.
        for key, flight in others.items():
            values[key] = _landed(flight)
        missed = [key for key in others if values[key] is None]
        return values | dict(fetch(missed)) if missed else values

    def _claimed(
        self, keys: Sequence[Key]
    ) -> tuple[dict[Key, Future[Value | None]], dict[Key, Future[Value | None]]]:
        mine: dict[Key, Future[Value | None]] = {}
        others: dict[Key, Future[Value | None]] = {}
        with self._lock:
            for key in dict.fromkeys(keys):
                flight = self._under_way.get(key)
                if flight is None:
                    mine[key] = self._under_way[key] = Future()
                else:
                    others[key] = flight
        return mine, others

    def _fetched(
        self,
        mine: Mapping[Key, Future[Value | None]],
        fetch: Callable[[list[Key]], Mapping[Key, Value | None]],
    ) -> Mapping[Key, Value | None]:
        try:
            values = fetch(list(mine))
            for key, flight in mine.items():
                flight.set_result(values[key])
        except BaseException as error:
            for flight in mine.values():
                if not flight.done():
                    flight.set_exception(error)
            raise
        finally:
            with self._lock:
                for key in mine:
                    del self._under_way[key]
        return values


def _landed(flight: Future[Value | None]) -> Value | None:
    """What another thread has fetched, or None if that takes longer than the deadline allows."""
    deadline = current_deadline()
    patience = None if deadline is ENDLESS else deadline.left() * 4 // 5 / SECOND
    try:
        return flight.result(patience)
    except TimeoutError:
        return None
