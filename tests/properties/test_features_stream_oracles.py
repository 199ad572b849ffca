"""What must hold of every stream, besides that all engines agree: replays, orders, two owners."""

from __future__ import annotations

import shutil
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.stream_scripts import (
    FILES,
    ROWS,
    SCRIPTS,
    SOURCES,
    START,
    World,
    played,
    row,
    source,
    world,
)
from tests.support.features.values import aggregate
from tondo.features import Entity, FeatureView, Source, col, count, hours, last
from tondo.features import sum as total
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.errors import Conflict
from tondo.features.offline.lake import OFFSET_COLUMN, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes

HOUR = 3_600_000_000


def cells(found: World) -> list[Any]:
    """What the heads hold of every entity."""
    return [heads for _, heads, _ in found.online()]


@pytest.mark.thorough
@given(made=SOURCES, script=SCRIPTS, files=FILES)
def test_a_replay_changes_nothing(
    made: Source, script: list[tuple[Any, ...]], files: list[dict[str, Any]]
) -> None:
    """Twice over the whole log, with no checkpoint left: store and tables stay as they are."""
    with world(made, files) as found:
        played(found, script)
        before = found.online(), repr(found.landed(made.table))
        for node in (1, 2):
            found.do(("move", node))
            shutil.rmtree(found.folder / "shared", ignore_errors=True)
            found.finish()
            assert (found.online(), repr(found.landed(made.table))) == before


@pytest.mark.thorough
@given(data=st.data(), sizes=st.lists(st.integers(1, 9), min_size=1, max_size=4))
def test_any_order_gives_the_same_bytes(data: st.DataObject, sizes: list[int]) -> None:
    """Events in any order and in appends and steps of any size, as long as none is late."""
    rows = [row(n, at=START - 8_000 + 500 * (n % 16), x=0.1 * n) for n in range(24)]
    mixed = data.draw(st.permutations(rows))
    made = source(1, 8_000, "id")
    with world(made, []) as ordered, world(made, []) as other:
        for one in (ordered, other):
            one.do(("publish", 0, 0, True))
        played(ordered, [("append", 0, rows, 0)])
        while mixed:
            size = sizes[len(mixed) % len(sizes)]
            other.do(("append", 0, mixed[:size], 0))
            other.do(("step", size, bool(size % 2)))
            mixed = mixed[size:]
        other.finish()
        assert cells(other) == cells(ordered)


@pytest.mark.thorough
@given(turns=st.lists(st.tuples(st.booleans(), st.integers(0, 6), ROWS), max_size=12))
def test_two_owners_are_as_one(turns: list[tuple[bool, int, list[dict[str, Any]]]]) -> None:
    """Both read, flush and land as they like: what one owner leaves, and no position falls."""
    made = source(1, 8_000, "id")
    with world(made, []) as lone, world(made, []) as one, world(made, []) as two:
        two.log, two.store, two.lake = one.log, one.store, one.lake
        for owner in (lone, one):
            owner.do(("publish", 0, 0, True))
        reached = 0
        for is_second, steps, rows in turns:
            one.do(("append", 0, rows, 5))
            lone.do(("append", 0, rows, 5))
            owner = two if is_second else one
            owner.do(("step", steps, True) if steps else ("land",))
            offset = one.online()[0][2][0].offset
            assert offset >= reached
            reached = offset
        two.clock.set(one.clock.now())
        for owner in (lone, one, two):
            owner.finish()
        assert one.online() == lone.online()
        assert repr(one.landed(made.table)) == repr(lone.landed(made.table))


def test_of_two_owners_one_lands(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that was overtaken between looking and committing is refused, and goes on behind it."""
    made = source(1, None, None)
    with world(made, []) as one, world(made, []) as two:
        two.log, two.store, two.lake = one.log, one.store, one.lake
        one.do(("append", 0, [row(n) for n in range(5)], 1))
        one.processor(0).step(3)
        two.processor(0).step()
        append = MemoryLake.append

        def overtaken(self: MemoryLake, *given: Any, **named: Any) -> int:
            monkeypatch.setattr(MemoryLake, "append", append)
            one.processor(0).land()
            return append(self, *given, **named)

        monkeypatch.setattr(MemoryLake, "append", overtaken)
        with pytest.raises(Conflict):
            two.processor(0).land()
        assert two.processor(0).land() == 2
        assert [found[OFFSET_COLUMN] for found in one.landed(made.table)] == [0, 1, 2, 3, 4]


EDGES = Source("edges", table="lake.edges", stream="edges", event_time="at", available_at="known",
               schema={"k": str, "x": float, "at": "time", "known": "time"})  # fmt: skip
EDGE_VIEW = FeatureView("edge", entity=Entity("k", key="k"), source=EDGES, features={
    "n": count().over(hours(12)), "sum": total(col("x")).over(hours(12)), "last": last(col("x")),
})  # fmt: skip


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("at", "q", "expected"),
    [
        (10 * HOUR, 10 * HOUR, (0, None, None)),  # an event at q has not happened before q
        (10 * HOUR, 10 * HOUR + 1, (1, 2.5, 2.5)),
        (10 * HOUR, 22 * HOUR, (1, 2.5, 2.5)),  # on the first edge of the window
        (10 * HOUR, 23 * HOUR - 1, (1, 2.5, 2.5)),  # until the hop has passed
        (10 * HOUR, 23 * HOUR, (0, None, 2.5)),  # empty: null, and not 0, but for counts
        (0, 1, (1, 2.5, 2.5)),
        (-HOUR, 11 * HOUR, (1, 2.5, 2.5)),  # before 1970 the hops are floored, too
        (-HOUR - 1, 11 * HOUR, (0, None, 2.5)),
        (1_711_846_800_000_000, 1_711_846_800_000_000 + 12 * HOUR, (1, 2.5, 2.5)),  # summer time
    ],
)
def test_boundaries(at: int, q: int, expected: tuple[Any, ...]) -> None:
    """Edges of windows and hops, the epoch, a day of 23 hours; in batch, tail and head."""
    batch = EDGE_VIEW.test([{"k": "p", "x": 2.5, "at": at, "known": at}], at=q)
    assert tuple(batch[name] for name in ("n", "sum", "last")) == expected
    for is_streamed in (False, True):
        with world(source(1, None, None), []) as found:
            found.source, found.views = EDGES, (EDGE_VIEW, EDGE_VIEW)
            found.clock.set(at)
            found.lake.create(source_table_spec(EDGES))
            found.log.append(0, [{"k": "p", "x": 2.5, "at": at}])
            if not is_streamed:
                found.processor(0).catch_up(1, 0)
                found.processor(0).land()
            cut = at + (0 if is_streamed else 1)
            if q <= at:
                continue  # a head is not asked about what lies before it
            materialize(EDGE_VIEW, found.lake, found.store, cut, now=cut)
            found.processor(0).catch_up(1, 0)
            assert values(found, q) == expected


def values(found: World, q: int) -> tuple[Any, ...]:
    """The features of an entity as tail and head give them."""
    algebra = ViewAlgebra(EDGE_VIEW)
    (known,) = found.store.read([(view_id(EDGE_VIEW), key_bytes(["p"]) or b"")], q)
    blobs = [blob for blob in (known.tail, *known.heads) if blob is not None]
    opened = blobs
    told = aggregate(algebra.slots, opened, q, None)
    return tuple(value.value for value in told)


@given(made=SOURCES, script=SCRIPTS)
def test_positions_never_fall(made: Source, script: list[tuple[Any, ...]]) -> None:
    """Whatever is done, a version's offsets and the time that it has passed only rise."""
    with world(made, []) as found:
        reached: dict[Any, Any] = {}
        for step in script:
            found.do(step)
            for view in found.views:
                (seen,) = found.store.read([(view_id(view), b"")], 1 << 60)
                now = [(head.offset, head.through) for head in seen.positions]
                before = reached.get(seen.version, now)
                assert all(n[0] >= b[0] for n, b in zip(now, before, strict=True))
                reached[seen.version] = now


def test_a_silent_partition_holds_up_no_other() -> None:
    """Events of one partition are readable while nothing ever came to the other."""
    made = source(2, None, None)
    with world(made, []) as found:
        view = found.views[0]
        found.store.write_tail(version := Version(view_id(view), 1, 0, 2, 0), [])
        found.store.publish(version)
        found.log.append(0, [row(3)])
        found.processor(0).step()
        found.processor(0).flush()
        (seen,) = found.store.read([(version.view, key_bytes(["p"]) or b"")], 1 << 60)
        assert seen.heads[0] is not None
        assert [head.offset for head in seen.positions] == [1, 0]
