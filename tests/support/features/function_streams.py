"""Streams with Python functions: real processors, and a function that fails on command."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import tondo.features as f
from tests.support.features.memory_log import MemoryLog
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import MaterializeOutcome, materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.served import Served
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.log import Event, expired_offset_error
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

START = 1_700_000_000_000_000
USER = f.Entity("user", key="k")
CLICKS = f.Source(
    "clicks",
    table="lake.clicks",
    stream="clicks",
    event_time="at",
    available_at="known",
    event_id="id",
    schema={"id": str, "k": str, "n": int, "at": "time", "known": "time"},
)
RAISES, CRASHES = -1, -100
"""``double`` raises for the first, and crashes for the second and all smaller numbers."""


class Switch:
    """Controls ``double``, a function that records its calls, through files in a folder."""

    def __init__(self, folder: Path, **limits: Any) -> None:
        self._folder = folder
        mode_path, calls_path = str(folder / "mode"), str(folder / "calls")
        self.set("")
        Path(calls_path).touch()

        def load() -> int:
            while Path(mode_path).read_text() == "slow load":
                time.sleep(0.02)
            if Path(mode_path).read_text() == "unavailable":
                raise RuntimeError("no model")
            return 2

        def double(factor: int, n: int) -> int:
            while (mode := Path(mode_path).read_text()) == "hang":
                time.sleep(0.02)
            if mode or n <= CRASHES:
                os._exit(1)
            with Path(calls_path).open("a") as calls:
                calls.write(f"{n}\n")
            if n == RAISES:
                raise ValueError("a negative number")
            return factor * n

        self.double: Any = f.function(load=load, **limits)(double)

    def set(self, mode: str) -> None:
        """Sets "slow load", "unavailable", "hang" or "crash", or "" for a working function."""
        (self._folder / "next").write_text(mode)
        (self._folder / "next").replace(self._folder / "mode")

    def pop_calls(self) -> list[int]:
        """Returns the sorted arguments of the calls since the last time."""
        calls = (self._folder / "calls").read_text().split()
        (self._folder / "calls").write_text("")
        return sorted(map(int, calls))


class ExpiringLog(MemoryLog):
    """A log whose events can be removed, as by retention."""

    first_offsets: Sequence[int] = (0, 0)

    def expire(self) -> None:
        """Removes all events."""
        self.first_offsets = [*map(self.end, range(self.partitions))]

    def read(self, partition: int, offset: int, limit: int) -> list[Event]:
        """Raises NotFound for a removed event."""
        if offset < self.first_offsets[partition]:
            raise expired_offset_error(offset, self.first_offsets[partition])
        return super().read(partition, offset, limit)

    def offset_at(self, partition: int, appended_at: int) -> int:
        """Ignores removed events."""
        return max(self.first_offsets[partition], super().offset_at(partition, appended_at))


def plan_of(*views: Any, **options: Any) -> ServicePlan:
    """Returns the plan of a service with these views."""
    return resolve(Library.from_definitions([f.FeatureService("s", views, **options)]), "s")


class Streams:
    """The logs and processors of some views' sources, with a lake and a store in memory."""

    def __init__(self, folder: Path, *views: f.FeatureView) -> None:
        self.folder, self.views, self.clock = folder, views, ManualClock(START)
        self.lake, self.store = MemoryLake(), MemoryStore()
        self.sources = {view.source.name: view.source for view in views}
        self.logs = {n: ExpiringLog(s.partitions, self.clock) for n, s in self.sources.items()}
        self.processors: dict[tuple[str, int], StreamProcessor] = {}
        for source in self.sources.values():
            self.lake.create(source_table_spec(source))
        self.restart()

    def open(self, source: str = "clicks", partition: int = 0) -> StreamProcessor:
        """Opens a processor from its checkpoint."""
        return StreamProcessor(
            self.sources[source],
            [view for view in self.views if view.source.name == source],
            partition,
            log=self.logs[source],
            checkpoint=Checkpoint(self.folder / source / str(partition)),
            store=self.store,
            lake=self.lake,
            open_log=lambda other: self.logs[other.name],
        )

    def restart(self) -> None:
        """Replaces all processors."""
        self.close()
        for name, source in self.sources.items():
            self.processors |= {(name, p): self.open(name, p) for p in range(source.partitions)}

    def close(self) -> None:
        """Closes all processors."""
        while self.processors:
            self.processors.popitem()[1].close()

    def push(self, *numbers: int, source: str = "clicks", key: str = "a") -> None:
        """Appends an event for each number, which is also its id."""
        for n in numbers:
            self.logs[source].append(0, [{"id": str(n), "k": key, "n": n, "at": self.clock.now()}])
            self.clock.advance(1)

    def process(self, *, wait: bool = True) -> None:
        """Processes and lands all events, and optionally waits for functions."""
        for (name, partition), processor in self.processors.items():
            processor.catch_up(self.logs[name].end(partition), self.clock.now(), wait=wait)
            processor.land()

    def materialize(self, view: f.FeatureView, back: int = 0) -> MaterializeOutcome:
        """Publishes a version with a cut ``back`` µs ago."""

        def start_heads(version: Version) -> None:
            for partition in range(version.partitions):
                self.processors[view.source.name, partition].start_head(version)

        self.process(wait=False)
        now = self.clock.now()
        return materialize(
            view, self.lake, self.store, now - back, now=now, start_heads=start_heads
        )

    def read(self, view: f.FeatureView, key: str = "a", **options: Any) -> Served:
        """Reads an entity's features now."""
        reader = FeatureReader(plan_of(view, **options), self.store, cache_us=0, clock=self.clock)
        return reader.read([{"k": key}], [self.clock.now()])[0]

    def lags(self) -> list[dict[str, Any]]:
        """Returns the views that are behind their processors."""
        return [lag for p in self.processors.values() for lag in p.stats().get("lagging_views", ())]
