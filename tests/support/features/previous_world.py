"""A lake, logs, stream processors and an online store, checked against the oracle."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa

from tests.support.crashes import Crash, Fuse
from tests.support.features.consistency import check_consistency
from tests.support.features.history import logged, plain, same
from tests.support.features.memory_log import MemoryLog
from tests.support.features.oracle import joined
from tondo.features import FeatureService, FeatureView, Source
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.views import joined_views
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import MaterializeOutcome, materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.rejoined import rejoin_events
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

Row = dict[str, Any]


def table_rows(table: pa.Table) -> list[Row]:
    """Converts a table to rows, with times in µs."""
    rows = zip(*map(plain, table.columns), strict=True)
    return [dict(zip(table.column_names, row, strict=True)) for row in rows]


class World:
    """Serves one view. Its processors crash when the fuse says so."""

    def __init__(self, folder: Path, view: FeatureView, fuse: Fuse | None = None) -> None:
        self.view, self._folder, self._fuse = view, folder, fuse or Fuse()
        self.plan = resolve(Library.from_definitions([view]), FeatureService("s", [view]))
        self.sources = [*(join.view.source for join in joined_views(view.source)), view.source]
        self.clock, self.lake, self.store = ManualClock(20_000), MemoryLake(), MemoryStore()
        self.logs = {each.name: MemoryLog(each.partitions, self.clock) for each in self.sources}
        for source in self.sources:
            self.lake.create(source_table_spec(source))
        self._checkpoints: list[Checkpoint] = []
        self._processors: dict[str, list[StreamProcessor]] = {}

    def processors(self, source: Source) -> list[StreamProcessor]:
        """Returns the processor of each partition, starting them if necessary."""
        if source.name not in self._processors:
            partitions = range(source.partitions if source.stream else 0)
            self._processors[source.name] = [self._start(source, each) for each in partitions]
        return self._processors[source.name]

    def _start(self, source: Source, partition: int) -> StreamProcessor:
        guard = self._fuse.guard
        self._checkpoints.append(Checkpoint(self._folder / source.name / str(partition)))
        return StreamProcessor(
            source, [self.view] if source is self.view.source else [], partition,
            log=guard(self.logs[source.name]), checkpoint=guard(self._checkpoints[-1]),
            store=guard(self.store), lake=self.lake, open_log=lambda other: self.logs[other.name],
        )  # fmt: skip

    def close(self) -> None:
        """Stops all processors. The next step starts them again."""
        while self._checkpoints:
            self._checkpoints.pop().close()
        self._processors.clear()

    def run(self, step: str, *args: Any) -> None:
        """Repeats a step until no processor crashes."""
        while True:
            try:
                getattr(self, step)(*args)
                return
            except Crash:
                self.close()

    def load(self, rows: Sequence[Row]) -> None:
        """Adds rows to the view's table."""
        self.lake.append(self.view.source.table, events_table(self.view.source, rows))

    def push(self, rows: Sequence[Row], later: int = 1, source_index: int = -1) -> None:
        """Appends one batch, whose event times are relative to the clock."""
        self.clock.advance(later)
        source = self.sources[source_index]
        for index, row in enumerate(rows):
            partition = (ord(row["id"]) if row.get("id") else index) % source.partitions
            self.logs[source.name].append(partition, [{**row, "at": self.clock.now() + row["at"]}])

    def read(self, partition: int, limit: int, is_flushed: bool) -> None:
        """Lets one processor read on, as its worker would."""
        processor = self.processors(self.view.source)[partition % self.view.source.partitions]
        if processor.waits_for_appends:
            self.clock.advance(1)
        processor.step(limit)
        if is_flushed:
            processor.flush()

    def catch_up(self) -> None:
        """Processes all events, and writes them to the lake."""
        self.clock.advance(1)
        for source in self.sources:
            for partition, processor in enumerate(self.processors(source)):
                processor.catch_up(self.logs[source.name].end(partition), self.clock.now())
                processor.land()

    def publish(self, back: int = 0) -> MaterializeOutcome:
        """Materializes the view as of ``back`` µs ago."""

        def start_heads(version: Version) -> None:
            for processor in self.processors(self.view.source):
                processor.start_head(version)

        self.catch_up()
        now = self.clock.now()
        return materialize(
            self.view, self.lake, self.store, now - back, now=now, start_heads=start_heads
        )

    def check(self, requests: Sequence[Row]) -> list[Any]:
        """Checks values before and after catching up. Returns those of the first request."""
        now, source = self.clock.now() + 10, self.view.source
        reader = FeatureReader(self.plan, self.store, cache_us=0, clock=ManualClock(now))
        lagging = reader.read(requests, [now] * len(requests))
        self.run("catch_up")
        reader = FeatureReader(self.plan, self.store, cache_us=0, clock=ManualClock(now))
        current = reader.read(requests, [now] * len(requests))
        rows = {each.name: table_rows(self.lake.scan(each.table)) for each in self.sources}
        for request, served in zip(requests, current, strict=True):
            expected = joined(self.plan, rows, request, now)
            for output, value in zip(self.plan.outputs, served.values, strict=True):
                assert same(value, expected[output.column]), (output.column, value, expected)
        table = open_event_table(source, self.lake)
        columns = [*self.plan.views[0].source_columns, PARTITION_COLUMN, OFFSET_COLUMN]
        report = check_consistency(
            self.plan,
            {source.name: table.scan(table.latest(), columns)},
            logged(self.plan, [*requests, *requests], [*lagging, *current]),
            partial(rejoin_events, self.lake),
        )
        assert report.values
        assert not report.mismatches, report.at_position
        return list(current[0].values)
