"""Generates scripts of stream activity, and plays them."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pyarrow as pa
from hypothesis import strategies as st

from tests.support.crashes import Crash, Fuse
from tests.support.features.memory_log import MemoryLog
from tondo.features import (
    Entity,
    FeatureView,
    Source,
    col,
    count,
    distinct,
    last,
    last_events,
    mean,
)
from tondo.features import sum as total
from tondo.features.batch.view_test import events_table
from tondo.features.durations import Duration
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.stream.snapshots import CheckpointSnapshots, open_checkpoint
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes
from tondo.training.artifacts import LocalArtifacts

START = 1_000_000
TOLERANCE = 5_000
ENTITIES = ("p", "q", "")
SCHEMA = {"id": str, "k": str, "x": float, "n": int, "vector": list[float],
          "at": "time", "known": "time"}  # fmt: skip


def source(
    partitions: int,
    lateness: int | None,
    event_id: str | tuple[str, ...] | None,
    window: int | None = None,
) -> Source:
    """A streamed source."""
    return Source("src", table="lake.src", stream="src", event_time="at", available_at="known",
                  partitions=partitions, event_id=event_id, lateness=lateness, bucket_by="k",
                  schema=SCHEMA, duplicates_within=window and Duration(window))  # fmt: skip


def views(made: Source) -> tuple[FeatureView, FeatureView]:
    """Two views of it: with and without windows, filters and groups."""
    entity, x, n = Entity("k", key="k"), col("x"), col("n")
    one = FeatureView("one", entity=entity, source=made, ttl=9_000, features={
        "count": count(), "mean_w": mean(x).over(6_000), "last": last(x), "sum_n": total(n),
        "last_2": last(n, k=2).over(24_000), "kinds": distinct(n).over(12_000),
        "vector": last(col("vector")), "vector_w": last(col("vector")).over(24_000),
        "events": last_events(["x", "n"], k=3),
    })  # fmt: skip
    two = FeatureView("two", entity=entity, source=made, hop=70, features={
        "by_n": mean(x).over(24_000).by("n"), "fails": total(n * 2).over(24_000),
        "some": count().where(x > 0), "events_w": last_events(["id", "x"], k=2).over(12_000),
    })  # fmt: skip
    return one, two


class World:
    """A log, a lake and a store that outlive the processors, which die when the fuse says so."""

    def __init__(self, folder: Path, made: Source, fuse: Fuse) -> None:
        self.clock = ManualClock(START)
        self.log = MemoryLog(made.partitions, self.clock)
        self.lake, self.store = MemoryLake(), MemoryStore()
        self.source, self.views = made, views(made)
        self.folder, self._fuse, self._node = folder, fuse, 0
        self._open: dict[int, tuple[Checkpoint, StreamProcessor]] = {}

    def processor(self, partition: int) -> StreamProcessor:
        """The one that carries a partition, started if it is not."""
        if partition not in self._open:
            guard, shared = self._fuse.guard, self.folder / "shared" / str(partition)
            snapshots = CheckpointSnapshots(shared, guard(LocalArtifacts(shared)))
            own = self.folder / str(self._node) / str(partition)
            checkpoint = open_checkpoint(own, snapshots)
            try:
                self._open[partition] = checkpoint, StreamProcessor(
                    self.source, self.views, partition, log=guard(self.log),
                    checkpoint=guard(checkpoint), store=guard(self.store), lake=guard(self.lake),
                    future_tolerance=TOLERANCE, snapshots=snapshots,
                )  # fmt: skip
            except BaseException:
                checkpoint.close()
                raise
        return self._open[partition][1]

    def everyone(self) -> list[StreamProcessor]:
        """All of them."""
        return [self.processor(partition) for partition in range(self.log.partitions)]

    def restart(self) -> None:
        """All processes end; what they had in memory is gone."""
        for checkpoint, _ in self._open.values():
            checkpoint.close()
        self._open.clear()

    def survive(self, act: Callable[[], None]) -> None:
        """Does something again until nobody dies over it."""
        while True:
            try:
                return act()
            except Crash:
                self.restart()

    def do(self, step: tuple[Any, ...]) -> None:
        """One step of a script."""
        kind, *given = step
        if kind == "append":
            partition, rows = given[0] % self.log.partitions, given[1]
            self.clock.advance(given[2])
            ids = self._of_partition(partition, rows)
            self.log.append(partition, [row | {"known": _declared(row, self)} for row in ids])
        elif kind == "step":
            self.survive(lambda: self._step(given[0], given[1]))
        elif kind == "restart":
            self.restart()
        elif kind == "move":
            self.restart()
            self._node = given[0]
        elif kind == "snapshot":
            self.survive(lambda: [p.snapshot() for p in self.everyone()] and None)
        elif kind == "land":
            self.survive(self._land)
        else:
            self.survive(lambda: self._publish(given[0], given[1], given[2]))

    def finish(self) -> None:
        """Everything that was appended is in the heads and in the lake."""

        def act() -> None:
            for partition, processor in enumerate(self.everyone()):
                processor.catch_up(self.log.end(partition), self.clock.now() + 1)
                processor.land()

        self.survive(act)

    def _of_partition(self, partition: int, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Equal ids are in one partition, as equal keys would put them there."""
        own = [{"id": row["id"] if row["id"] in (None, 7) else f"{row['id']}{partition}"}
               for row in rows]  # fmt: skip
        return [row | mine for row, mine in zip(rows, own, strict=True)]

    def _land(self) -> None:
        for processor in self.everyone():
            processor.land()

    def _step(self, limit: int, is_flushed: bool) -> None:
        for processor in self.everyone():
            processor.step(limit)
            if is_flushed:
                processor.flush()

    def _publish(self, which: int, back: int, is_told: bool) -> None:
        for partition, processor in enumerate(self.everyone()):
            processor.catch_up(self.log.end(partition), 0)
            processor.land()
        self.lake.create(source_table_spec(self.source))
        now, start = self.clock.now(), self._start_heads if is_told else None
        view, cut = self.views[which % 2], max(START, now - back)
        materialize(view, self.lake, self.store, cut, now=now + 1, start_heads=start)

    def _start_heads(self, version: Version) -> None:
        for processor in self.everyone():
            processor.start_head(version)

    def online(self) -> list[Any]:
        """Everything that can be read of the heads, and of which positions."""
        found = []
        for view in self.views:
            wanted = [(view_id(view), key_bytes([name]) or b"") for name in ENTITIES]
            for answer_ in self.store.read(wanted, self.clock.now() + 100_000):
                version = answer_.version
                found.append((version and version.cut, answer_.heads, answer_.positions))
        return found

    def landed(self, table: str) -> list[dict[str, Any]]:
        """The rows of a table in the order of the log; those of files first."""
        if table not in self.lake.tables():
            return []
        rows = _plain(self.lake.scan(table))
        return sorted(
            rows, key=lambda row: (row[PARTITION_COLUMN] or 0, row[OFFSET_COLUMN] or -1, str(row))
        )


def _declared(row: dict[str, Any], world: World) -> Any:
    known = row["known"]
    return known if not isinstance(known, int) or known < 100 else world.clock.now() + known


def _plain(table: pa.Table) -> list[dict[str, Any]]:
    for place, field in enumerate(table.schema):
        if pa.types.is_timestamp(field.type):
            micros = table.column(place).cast(pa.int64())
            table = table.set_column(place, field.name, micros)
    return list(table.to_pylist())


ROW = st.fixed_dictionaries({
    "id": st.sampled_from(["a", "b", "c", "d", "e", None, "f", "f", 7]),
    "k": st.sampled_from(["p"] * 6 + ["q", "", None]),
    "x": st.sampled_from([0.0, -0.0, 1.5, -2.25, 1e300, float("nan"), None, 3, "x"]),
    "n": st.sampled_from([0, 1, 2, 2**62, None, 2**63, True, 1.0]),
    "vector": st.sampled_from([None, [], [0.5, -0.0], [0.5, None], [1, 2], "x", [True], ["x"]]),
    "at": st.integers(START - 20_000, START + 40_000) | st.sampled_from([None, "t", 2**62]),
    "known": st.sampled_from([0, 1, None, None, 4_000, TOLERANCE, TOLERANCE + 1, "soon"]),
    "more": st.sampled_from([None, [1]]),
})  # fmt: skip
ROWS = st.lists(ROW, max_size=6)
APPENDS = st.tuples(st.just("append"), st.integers(0, 1), ROWS, st.integers(0, 9_000))
STEPS = st.one_of(
    APPENDS,
    APPENDS,
    st.tuples(st.just("step"), st.integers(1, 7), st.booleans()),
    st.tuples(st.just("restart")),
    st.tuples(st.just("move"), st.integers(0, 2)),
    st.tuples(st.just("snapshot")),
    st.tuples(st.just("land")),
    st.tuples(st.just("publish"), st.integers(0, 1), st.integers(-1, 20_000), st.booleans()),
)
SCRIPTS = st.lists(STEPS, max_size=12).map(lambda steps: [*steps, ("publish", 0, 9_000, True)])
SOURCES = st.builds(
    source,
    st.integers(1, 2),
    st.sampled_from([None, 0, 8_000]),
    st.sampled_from([None, "id", ("id", "n")]),
)
FILE_ROW = st.fixed_dictionaries({
    "id": st.sampled_from(["a0", "b0", "f1", "z", None]),
    "k": st.sampled_from(["p", "q", None]),
    "x": st.sampled_from([1.0, 2.5, None]),
    "n": st.sampled_from([0, 1, None]),
    "vector": st.sampled_from([None, [0.5], [0.5, 1.0]]),
    "at": st.integers(START - 20_000, START - 1),
    "known": st.integers(START - 9_000, START - 1),
})  # fmt: skip
FILES = st.lists(FILE_ROW, max_size=4)


@contextmanager
def world(made: Source, files: list[dict[str, Any]], fuse: Fuse | None = None) -> Iterator[World]:
    """A world whose lake has what files brought before the stream began."""
    with tempfile.TemporaryDirectory() as folder:
        found = World(Path(folder), made, fuse or Fuse())
        if files:
            found.lake.create(source_table_spec(made))
            found.lake.append(made.table, events_table(made, files))
        try:
            yield found
        finally:
            found.restart()


def played(made: World, script: list[tuple[Any, ...]]) -> World:
    """The world after a script, with nothing left to do."""
    for step in script:
        made.do(step)
    made.finish()
    return made


def row(number: int, **more: Any) -> dict[str, Any]:
    """An ordinary event."""
    return {"id": f"i{number}", "k": ENTITIES[number % 3], "x": number / 4, "n": number % 3,
            "at": START + number, "known": None} | more  # fmt: skip
