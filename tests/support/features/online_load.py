"""Steady reads and writes of every kind on an online store, which must never go back."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Protocol

import pytest

from tests.servers.process import ServerProcess
from tests.support.app.installation import wait_until
from tests.support.features.online_promises import FIRST, VIEW, one, published
from tondo.features.errors import Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.store import OnlineStore

KEYS = [b"key %d" % i for i in range(20)]
STREAMED = Version("other@1", 1, 0, 1)
LATER = 10**9
_PAUSE_S = 0.05


class Server(Protocol):
    """A server whose data outlive it."""

    process: ServerProcess

    def start(self) -> None:
        """Starts it, with the data that it had."""
        ...


class Load(threading.Thread):
    """Does one thing again and again until it is told to stop; keeps what went wrong."""

    def __init__(self, step: Callable[[int], None]) -> None:
        super().__init__(daemon=True)
        self._step = step
        self._enough = threading.Event()
        self.done = 0
        self.failed: list[BaseException] = []

    def run(self) -> None:
        """Counts the steps that came through."""
        # At full speed it would take the processor from the server that is to come back.
        while not self._enough.wait(_PAUSE_S):
            try:
                self._step(self.done + 1)
                self.done += 1
            except Exception as error:
                self.failed.append(error)
                return

    def more(self, steps: int) -> None:
        """Waits for so many more steps; raises what went wrong instead."""
        goal = self.done + steps
        while self.done < goal and self.is_alive():
            self._enough.wait(0.02)
        if self.failed:
            raise self.failed[0]

    def end(self) -> None:
        """Ends it and raises what went wrong."""
        self._enough.set()
        self.join(60)
        if self.failed:
            raise self.failed[0]


class Watcher:
    """Reads everything; what it sees is of one moment and never older than what it saw before."""

    def __init__(self, store: OnlineStore) -> None:
        self._store = store
        self._version = 0
        self._offsets = dict.fromkeys(KEYS, 0)
        self.slowest_s = 0.0

    def __call__(self, _: int) -> None:
        """One read of all keys of both views."""
        began = time.monotonic()
        found = self._store.read([(v, k) for v in (VIEW, STREAMED.view) for k in KEYS], LATER)
        self.slowest_s = max(self.slowest_s, time.monotonic() - began)
        published, streamed = found[: len(KEYS)], found[len(KEYS) :]
        assert published[0].version is not None
        number = published[0].version.number
        assert {each.tail for each in published} == {b"%d" % number}
        assert number >= self._version, "a version came back"
        self._version = number
        for key, each in zip(KEYS, streamed, strict=True):
            offset = each.positions[0].offset
            assert each.heads[0] == b"%d" % offset
            assert offset >= self._offsets[key], "a value went back"
            self._offsets[key] = offset


def version(number: int) -> Version:
    """A version; its tail says its number."""
    return Version(VIEW, number, number, 1)


def bring(store: OnlineStore, number: int) -> None:
    """Writes and publishes a version, drops the one before the last."""
    store.write_tail(version(number), [(key, b"%d" % number) for key in KEYS])
    store.publish(version(number))
    if number > 2:
        store.drop(version(number - 2))


def flush(store: OnlineStore, offset: int) -> None:
    """Replaces the head of every key; its cells say the offset."""
    cells = [(key, b"%d" % offset) for key in KEYS]
    store.write_head(STREAMED, 0, cells, Head(offset, offset, offset))


def begin(store: OnlineStore) -> None:
    """The first version of both views, and the first flush."""
    bring(store, 1)
    store.write_tail(STREAMED, [(key, b"tail") for key in KEYS])
    store.publish(STREAMED)
    flush(store, 0)


@contextmanager
def loads(*steps: Callable[[int], None]) -> Iterator[list[Load]]:
    """Runs each of the steps in a thread of its own; raises what went wrong."""
    started = [Load(step) for step in steps]
    for load in started:
        load.start()
    try:
        yield started
    finally:
        for load in started:
            load.end()


def killed_under_load(
    server: Server, writer: OnlineStore, readers: Sequence[OnlineStore]
) -> tuple[int, int]:
    """Kills a server amid reads, flushes and publications, and starts it again.

    Returns how many flushes and publications there were; one that fails is raised.
    """
    watchers = [Watcher(reader) for reader in readers]
    began = time.monotonic()
    with loads(*watchers, partial(flush, writer), lambda n: bring(writer, n + 1)) as started:
        for change in (server.process.kill, server.start, lambda: None):
            for load in started:
                load.more(4)
            change()
    *reads, heads, versions = started
    slowest = max(watcher.slowest_s for watcher in watchers)
    print(f"{sum(r.done for r in reads)} reads of 40 cells, {heads.done} flushes and "
          f"{versions.done} publications in {time.monotonic() - began:.0f} s; "
          f"slowest read: {slowest:.2f} s")  # fmt: skip
    return heads.done, versions.done


def until_answered(ask: Callable[[], list[EntityCells] | None]) -> list[EntityCells]:
    """What is answered once nodes that have just come back know each other again."""
    end = time.monotonic() + 120
    while True:
        try:
            return ask() or []
        except Unavailable:
            if time.monotonic() > end:
                raise


def never_goes_back(
    owners: Sequence[OnlineStore], reader: OnlineStore, keys: Sequence[bytes]
) -> None:
    """While several write one head, cells and position are read of one moment, and only newer."""
    wanted = [(VIEW, key) for key in keys]

    def write(store: OnlineStore, offsets: range) -> None:
        for offset in offsets:  # the cells are a function of the offset, as a stream's are
            cells = [(key, b"%d" % offset) for key in keys]
            store.write_head(FIRST, 0, cells, Head(offset, offset, offset))

    published(owners[0], FIRST)
    write(owners[0], range(1, 2))
    seen = 0
    with ThreadPoolExecutor(len(owners)) as pool:
        jobs = [pool.submit(write, each, range(2, 150, 1 + i)) for i, each in enumerate(owners)]
        while not all(job.done() for job in jobs):
            found = reader.read(wanted, 9_000)
            offset = found[0].positions[0].offset
            assert {each.heads[0] for each in found} == {b"%d" % offset}
            assert offset >= seen
            seen = offset
        for job in jobs:
            job.result()
    assert one(reader).positions[0].offset == 149


def keeps_what_it_acknowledged(server: Server, store: OnlineStore) -> set[int]:
    """After kill -9 amid head writes a store is Unavailable, then has all, and can be written on.

    Returns the offsets at which it has entities then.
    """
    keys, acknowledged = [b"%d" % i for i in range(50)], [0]
    wanted = [(VIEW, key) for key in keys]

    def write(offset: int) -> None:
        cells = [(key, b"%d" % offset) for key in keys]
        store.write_head(FIRST, 0, cells, Head(offset, offset, offset))
        acknowledged[0] = offset

    def write_on() -> None:
        while True:
            write(acknowledged[0] + 1)

    published(store, FIRST)
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write_on)
        wait_until(lambda: acknowledged[0] >= 50, 120, "heads are written")
        server.process.kill()
        assert isinstance(writing.exception(60), Unavailable)
    with pytest.raises(Unavailable):
        one(store)
    server.start()
    found = until_answered(lambda: store.read(wanted, 9_000))
    offsets = [each.positions[0].offset for each in found]
    assert set(offsets) <= {acknowledged[0], acknowledged[0] + 1}
    assert [each.heads[0] for each in found] == [b"%d" % offset for offset in offsets]
    write(max(offsets) + 1)
    assert {each.heads[0] for each in store.read(wanted, 9_000)} == {b"%d" % acknowledged[0]}
    return set(offsets)
