"""Streams of joined rows give what the naive oracle gives, whenever their workers die."""

from __future__ import annotations

import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.crashes import Crash, Fuse
from tests.support.features.consistency import check_consistency
from tests.support.features.history import logged, plain, same
from tests.support.features.memory_log import MemoryLog
from tests.support.features.oracle import joined
from tests.support.features.position_join import assert_joined_as_served
from tondo.features import Entity, FeatureService, FeatureView, Source, col, count, last, mean, ref
from tondo.features import sum as total
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import joined_views
from tondo.features.durations import Duration
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.rejoined import rejoin_events
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

START = 1_000_000
Event = dict[str, Any]


def service(event_id: str | None, is_streamed: bool, window: int | None = None) -> ServicePlan:
    """Features of users over the prices of what they bought, as of then."""
    changes = Source("changes", table="lake.changes", event_time="at", event_id=event_id,
                     stream="changes" if is_streamed else None, partitions=1 + is_streamed,
                     duplicates_within=window and Duration(window),
                     schema={"item": int, "price": float, "id": str, "at": "time"})  # fmt: skip
    prices = FeatureView("prices", entity=Entity("item", key="item", type=int), source=changes,
                         features={"price": last(col("price")), "n": count(),
                                   "recent": mean(col("price")).over(6_000),
                                   "double": ref("n") * 2})  # fmt: skip
    bought = Source("bought", table="lake.bought", event_time="at", stream="bought",
                    schema={"user": str, "item": int, "at": "time"}, joins=[prices])  # fmt: skip
    taste = FeatureView("taste", entity=Entity("user", key="user"), source=bought, features={
        "mean": mean(col("prices__price")).over(24_000), "last": last(col("prices__double")),
        "known": total(col("prices__n")), "dear": total(col("prices__recent")), "n": count(),
    })  # fmt: skip
    return resolve(Library.from_definitions([taste]), FeatureService("s", [taste]))


class SlowLog(MemoryLog):
    """Can hide the last events of a partition for a while, as servers do while they copy them."""

    hidden = 0

    def end(self, partition: int) -> int:
        return super().end(partition) - self.hidden

    def read(self, partition: int, offset: int, limit: int) -> list[Any]:
        return super().read(partition, offset, min(limit, self.end(partition) - offset))

    def offset_at(self, partition: int, appended_at: int) -> int:
        return min(super().offset_at(partition, appended_at), self.end(partition))


class World:
    """Two logs, and the workers of both sources, which die when the fuse says so."""

    def __init__(self, folder: Path, plan: ServicePlan, fuse: Fuse) -> None:
        self.plan, self.view, self._folder, self._fuse = plan, plan.views[0].view, folder, fuse
        self.bought = self.view.source
        self.changes = joined_views(self.bought)[0].view.source
        self.clock, self.lake, self.store = ManualClock(START), MemoryLake(), MemoryStore()
        self.logs = {
            source.name: SlowLog(source.partitions, self.clock)
            for source in (self.bought, self.changes)
        }
        for source in (self.bought, self.changes):
            self.lake.create(source_table_spec(source))
        self._open: dict[tuple[str, int], tuple[Checkpoint, StreamProcessor]] = {}

    def processor(self, source: Source, partition: int = 0) -> StreamProcessor:
        """The one that carries a partition."""
        place = source.name, partition
        if place not in self._open:
            guard = self._fuse.guard
            checkpoint = Checkpoint(self._folder / source.name / str(partition))
            views = [self.view] if source is self.bought else []
            try:
                self._open[place] = checkpoint, StreamProcessor(
                    source, views, partition, log=guard(self.logs[source.name]),
                    checkpoint=guard(checkpoint), store=guard(self.store), lake=guard(self.lake),
                    open_log=lambda other: guard(self.logs[other.name]),
                )  # fmt: skip
            except BaseException:
                checkpoint.close()
                raise
        return self._open[place][1]

    def restart(self) -> None:
        """All processes end."""
        for checkpoint, _ in self._open.values():
            checkpoint.close()
        self._open.clear()

    def do(self, kind: str, *rest: Any) -> None:
        """One step, again until no process dies of it."""
        while True:
            try:
                return getattr(self, kind)(*rest)
            except Crash:
                self.restart()

    def change(self, rows: list[Event], later: int) -> None:
        """Prices change, some of them in the past."""
        self.clock.advance(later)
        now = self.clock.now()
        # An id belongs to one entity, and so to one partition.
        rows = [{**row, "id": row["id"] and f"{row['id']}{row['item']}"} for row in rows]
        if self.changes.stream is None:
            new = [_at({**row, "at": abs(row["at"])}, now) for row in rows]
            self.lake.append("lake.changes", events_table(self.changes, new))
            return
        for row in rows:
            self.logs["changes"].append((row["item"] or 0) % 2, [_at(row, now)])

    def buy(self, rows: list[Event], later: int) -> None:
        """Users buy something."""
        self.clock.advance(later)
        self.logs["bought"].append(0, [_at(row, self.clock.now()) for row in rows])

    def read(self, limit: int, is_flushed: bool) -> None:
        """The worker reads on."""
        processor = self.processor(self.bought)
        processor.step(limit, self.clock.now())
        if is_flushed:
            processor.flush()

    def publish(self, back: int) -> None:
        """A new version of the view; both streams land first."""
        for source in (self.changes, self.bought):
            for partition in range(source.partitions if source.stream else 0):
                processor = self.processor(source, partition)
                processor.catch_up(self.logs[source.name].end(partition), 0)
                processor.land()
        now = self.clock.now()
        materialize(self.view, self.lake, self.store, now - back, now=now, start_heads=self._start)

    def _start(self, version: Version) -> None:
        self.processor(self.bought).start_head(version)

    def check(self, later: int) -> None:
        """What is served equals its recomputation, and with two streams what the oracle gives."""
        self.clock.advance(1)
        self.do("catch_up")
        now = self.clock.now() + later
        rows = {source.name: self._rows(source) for source in (self.bought, self.changes)}
        reader = FeatureReader(self.plan, self.store, cache_us=0, clock=ManualClock(now))
        for row in ({"user": "u"}, {"user": "v"}):
            (served,) = reader.read([row], [now])
            table = open_event_table(self.bought, self.lake)
            events = table.scan(
                table.latest(), [*self.view.columns_read(), PARTITION_COLUMN, OFFSET_COLUMN]
            )
            known, rejoin = logged(self.plan, [row], [served]), partial(rejoin_events, self.lake)
            report = check_consistency(self.plan, {"bought": events}, known, rejoin)
            assert (report.values, report.mismatches) == (len(served.values), 0)
            assert_joined_as_served(self.plan, self.lake, known)
            if self.changes.stream is not None:
                expected = joined(self.plan, rows, row, now)
                values = [expected[output.column] for output in self.plan.outputs]
                assert same(served.values, values), (served.values, values)

    def catch_up(self) -> None:
        """Everything is read and in the lake."""
        for source in (self.changes, self.bought):
            for partition in range(source.partitions if source.stream else 0):
                processor = self.processor(source, partition)
                processor.catch_up(self.logs[source.name].end(partition), self.clock.now())
                processor.land()

    def _rows(self, source: Source) -> list[Event]:
        table = self.lake.scan(source.table)
        columns = {name: plain(table.column(name)) for name in table.column_names}
        names = [name for name in columns if name not in (PARTITION_COLUMN, OFFSET_COLUMN)]
        return [
            dict(zip(names, row, strict=True))
            for row in zip(*(columns[n] for n in names), strict=True)
        ]


def _at(row: Event, now: int) -> Event:
    return {**row, "at": now + row["at"]}


ITEMS = st.sampled_from([1, 1, 1, 2, None])
AGO = st.sampled_from([0, 0, -1, -1_500, -9_000, 2_000])
CHANGES = st.lists(st.fixed_dictionaries({
    "item": ITEMS, "price": st.sampled_from([0.1, 0.2, 7.0, 1e300, None]), "at": AGO,
    "id": st.sampled_from(["a", "b", "c", None]),
}), max_size=4)  # fmt: skip
BOUGHT = st.lists(st.fixed_dictionaries({
    "user": st.sampled_from(["u", "u", "v", None]), "item": ITEMS, "at": AGO,
}), max_size=4)  # fmt: skip
LATER = st.sampled_from([0, 0, 1, 700, 4_000])
STEPS = st.one_of(
    st.tuples(st.just("change"), CHANGES, LATER),
    st.tuples(st.just("change"), CHANGES, LATER),
    st.tuples(st.just("buy"), BOUGHT, LATER),
    st.tuples(st.just("buy"), BOUGHT, LATER),
    st.tuples(st.just("read"), st.integers(1, 5), st.booleans()),
    st.tuples(st.just("restart")),
    st.tuples(st.just("publish"), st.sampled_from([0, 0, 1_000])),
)


# A head from the beginning, and prices that change at the moment of a purchase.
BUY = ("buy", [{"user": "u", "item": 1, "at": 0}], 1)
BEGUN = [
    ("change", [{"item": 1, "price": 5.0, "at": 0, "id": "z"}], 0),
    ("publish", 0),
    BUY,
    ("change", [{"item": 1, "price": 0.3, "at": 0, "id": "a"}], 0),
    BUY,
    ("change", [{"item": 1, "price": 0.7, "at": 0, "id": "b"}], 0),
    ("read", 9, True),
    BUY,
]


@pytest.mark.thorough
@given(
    st.lists(STEPS, max_size=14).map(lambda steps: [*BEGUN, *steps]),
    st.sampled_from([None, "id"]),
    st.sampled_from([0, 1, 5_000]),
    st.none() | st.integers(1, 900),
    st.booleans(),
)
def test_heads_give_what_the_oracle_gives(
    script: list[tuple[Any, ...]],
    event_id: str | None,
    later: int,
    death: int | None,
    is_streamed: bool,
) -> None:
    """With prices that change, come late, repeat, or change at the moment of a purchase."""
    with tempfile.TemporaryDirectory() as folder:
        world = World(Path(folder), service(event_id, is_streamed), Fuse(death))
        try:
            for step in script:
                world.do(*step)
            world.check(later)
        finally:
            world.restart()


@pytest.mark.sampled
@pytest.mark.parametrize("has_expired", [False, True])
def test_a_joined_source_has_its_duplicate_window(tmp_path: Path, has_expired: bool) -> None:
    """Also if its events are read from the lake, and the worker restarts among them."""
    world = World(tmp_path, service("id", is_streamed=True, window=2_000), Fuse())
    try:
        for price, gap in enumerate([0, 0, 1_999, 2_000, 1_500, 1_500, 0, 4_000, 2_000]):
            world.change([{"item": 1, "price": float(price), "at": 0, "id": "a"}], gap)
            world.do(*BUY)
        for partition in range(2):
            world.processor(world.changes, partition).step()
            world.processor(world.changes, partition).land()
        if has_expired:
            log: Any = world.logs["changes"]
            log.offset_at = lambda partition, _: log.end(partition)
        materialize(world.view, world.lake, world.store, START + 1, now=world.clock.now())
        for _ in range(4):
            world.read(2, is_flushed=True)
            world.restart()
        world.check(0)
    finally:
        world.restart()


def test_an_event_that_becomes_visible_late_counts_all_the_same(tmp_path: Path) -> None:
    """What was joined without it is computed again."""
    world = World(tmp_path, service(None, is_streamed=True), Fuse())
    try:
        for step in BEGUN:
            world.do(*step)
        world.do("change", [{"item": 1, "price": 9.0, "at": 0, "id": None}], 5)
        world.logs["changes"].hidden = 1
        for step in (BUY, ("buy", [], 1), ("read", 9, True)):
            world.do(*step)
        world.logs["changes"].hidden = 0
        for step in (BUY, ("read", 9, True), BUY):
            world.do(*step)
        world.check(0)
    finally:
        world.restart()
