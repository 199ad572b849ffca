"""Versions that are switched while events come in and are read: no dip, no double count."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.features.memory_log import MemoryLog
from tondo.features import Entity, FeatureService, FeatureView, Source, count
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize
from tondo.features.online.reader import FeatureReader
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.system.clock import SystemClock

SOURCE = Source("s", table="lake.s", stream="s", event_time="at", available_at="known",
                schema={"k": str, "at": "time", "known": "time"})  # fmt: skip
VIEW = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE,
                   features={"n": count(), "n_w": count().over(86_400_000_000)})  # fmt: skip
PLAN = resolve(Library.from_definitions([FeatureService("all", [VIEW])]), "all")
SWITCHES = 12


class Stream:
    """A partition with one worker, whose steps, landings and new heads take turns."""

    def __init__(self, folder: Path, checkpoint: Checkpoint) -> None:
        self.clock = SystemClock()
        self.log, self.lake = MemoryLog(1, self.clock), MemoryLake()
        self.store = LmdbStore(folder)
        self.lake.create(source_table_spec(SOURCE))
        self.visible = 0
        self._turn = threading.Lock()
        self._worker = StreamProcessor(SOURCE, [VIEW], 0, log=self.log, checkpoint=checkpoint,
                                       store=self.store, lake=self.lake)  # fmt: skip

    def feed(self) -> None:
        """Some events, which are visible on return."""
        with self._turn:  # a cut may not be chosen between an event's time and its place in the log
            at = self.clock.now() - 1
            end = self.log.append(0, [{"k": "a", "at": at} for _ in range(7)])
            self._worker.catch_up(end, 0)
        self.visible = end

    def switch(self) -> None:
        """A new version, as ``tondo features materialize`` makes it."""
        with self._turn:
            cut = self.clock.now()
            self._worker.catch_up(self.log.end(0), 0)
            self._worker.land()
        materialize(VIEW, self.lake, self.store, cut, now=cut, start_heads=self._start_head)

    def _start_head(self, version: Any) -> None:
        with self._turn:
            self._worker.start_head(version)


@contextmanager
def again_and_again(work: Callable[[], None]) -> Iterator[Any]:
    """Does something in a thread until the block ends, and raises what it raised."""
    done = threading.Event()

    def run() -> None:
        # Without a pause this thread starves the others of the GIL, and a switch can take minutes.
        while not done.wait(0.001):
            work()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            yield running
        finally:
            done.set()
        running.result()


@pytest.mark.thorough
def test_a_switch_under_load_is_not_seen(tmp_path: Path) -> None:
    """A reader counts at least what was visible when it asked, and at most what there is."""
    with Checkpoint(tmp_path / "checkpoint") as checkpoint:
        stream = Stream(tmp_path / "online", checkpoint)
        stream.feed()
        stream.switch()
        reader = FeatureReader(PLAN, stream.store, cache_us=0, clock=stream.clock)
        seen: list[tuple[int, list[Any], int]] = []

        def read() -> None:
            least = stream.visible
            (served,) = reader.read([{"k": "a"}], [stream.clock.now()])
            seen.append((least, served.values, stream.log.end(0)))

        with again_and_again(stream.feed), again_and_again(read):
            for _ in range(SWITCHES):
                stream.switch()
    assert [one for one in seen if not one[0] <= one[1][0] == one[1][1] <= one[2]] == []
    assert len({values[0] for _, values, _ in seen}) > SWITCHES
