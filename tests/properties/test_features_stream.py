"""What streams in is what batch sees: whatever comes, in whatever order, and whenever it dies."""

from __future__ import annotations

import random
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.crashes import Fuse
from tests.support.features.oracle import answer, counting
from tests.support.features.stream_scripts import (
    ENTITIES,
    FILES,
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
from tondo.features import FeatureView, Source
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.offline.ingest import REASON_COLUMN
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.online.log_cut import events_for_cut
from tondo.features.online.view_ids import view_id
from tondo.features.stream.classifier import OUTCOMES
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes


@given(made=SOURCES, script=SCRIPTS, files=FILES, later=st.integers(0, 30_000))
def test_heads_and_tail_give_what_the_oracle_gives(
    made: Source, script: list[tuple[Any, ...]], files: list[dict[str, Any]], later: int
) -> None:
    """Of every version that is served, for what has landed in the lake, at any later time."""
    with world(made, files) as found:
        played(found, script)
        rows = found.landed(made.table)
        for view in found.views:
            for name in ENTITIES:
                check_online(found, view, name, rows, later)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_a_duplicate_window_means_the_same_as_in_a_file(seed: int) -> None:
    """The oracle gets the events as they were sent, and not as the stream stored them."""
    rng, made = random.Random(seed), source(1, None, "id", window=2_000)
    steps = [("step", 2, True), ("step", 3, False), ("restart",), ("land",), ("snapshot",),
             ("move", 1), ("publish", 0, 0, True), ("publish", 0, 3_000, False)]  # fmt: skip
    sent = [row(0, id="a", vector=None, known=START - 1_000)]
    with world(made, sent, Fuse(rng.randrange(1, 500))) as found:
        found.do(("publish", 0, 0, True))
        for number in range(1, 46):
            found.clock.advance(rng.choice([0, 0, 1, 1_000, 1_000, 2_000]))
            event = row(number, id=rng.choice([*"aab", None]), vector=None)
            found.log.append(0, [event])
            sent.append(event | {"known": found.clock.now()})
            found.do(rng.choices(steps, [8, 4, 4, 2, 1, 1, 1, 1])[0])
            if number % 15 == 0:
                found.finish()
                for name in ENTITIES:
                    check_online(found, found.views[0], name, sent, 0)
        plan = ViewPlan.from_view("one", found.views[0], ("k",), ("count",))
        checked = events_for_cut(found.lake.scan(made.table), made, START + 9_000)
        assert sorted(checked["x"].to_pylist()) == [event["x"] for event in counting(plan, sent)]


def check_online(
    found: World, view: FeatureView, name: str, rows: list[dict[str, Any]], later: int
) -> None:
    """Compares tail and heads of one entity with the oracle and with the batch kernel."""
    q = found.clock.now() + 1 + later
    (answer_,) = found.store.read([(view_id(view), key_bytes([name]) or b"")], q)
    if answer_.version is None:
        return
    algebra = ViewAlgebra(view)
    blobs = [blob for blob in (answer_.tail, *answer_.heads) if blob is not None]
    cells = blobs
    plan = ViewPlan.from_view(view.name, view, ("k",), tuple(view.features))
    expected = answer(plan, rows, (name,), q)
    values = aggregate(algebra.slots, cells, q, view.ttl)
    spine = pa.table({"k": pa.array([name]), AS_OF_COLUMN: pa.array([q], to_arrow("time"))})
    kernel = features_as_of(plan, events_table(view.source, _columns(view, rows)), spine)
    states = {"absent", "empty"} if cells else {"absent"}
    for slot, value in zip(algebra.slots, values, strict=True):
        wanted, state = expected[slot.name]
        assert shown(value.value) == shown(wanted), (slot.name, value, wanted)
        assert value.state == state or {value.state, state} <= states, slot.name
        batch = kernel.columns[slot.name][0].as_py()
        assert shown(dict(batch) if slot.spec.group and batch else batch) == shown(wanted)


def shown(value: Any) -> str:
    """Every bit of a value; −0.0 is 0.0, and NaN is NaN."""
    if isinstance(value, dict):
        return repr({name: shown(inner) for name, inner in value.items()})
    if isinstance(value, list):
        return repr([shown(inner) for inner in value])
    return repr(value + 0.0 if isinstance(value, float) else value)


def _columns(view: FeatureView, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: row[name] for name in view.source.columns} for row in rows]


@given(made=SOURCES, script=SCRIPTS, files=FILES)
def test_every_event_is_counted_and_lands_once(
    made: Source, script: list[tuple[Any, ...]], files: list[dict[str, Any]]
) -> None:
    """What was read is accepted, late, malformed, refused or a duplicate; and all is in a table."""
    with world(made, files) as found:
        played(found, script)
        stats = [processor.stats() for processor in found.everyone()]
        for partition, told in enumerate(stats):
            assert told["read"] == sum(told[o] for o in OUTCOMES) == found.log.end(partition)
            assert told["landed"] == told["offset"] == told["read"]
        rows = [row for row in found.landed(made.table) if row[OFFSET_COLUMN] is not None]
        letters = found.landed("lake.src_dead_letters")
        places = [(row[PARTITION_COLUMN], row[OFFSET_COLUMN]) for row in (*rows, *letters)]
        assert len(set(places)) == len(places)
        assert len(rows) == sum(told["accepted"] for told in stats)
        dead = sum(told[o] for told in stats for o in ("late", "malformed", "refused"))
        conflicts = [row for row in letters if row[REASON_COLUMN].startswith("differs from")]
        assert len(letters) - len(conflicts) == dead
        assert len(conflicts) <= sum(told["duplicates"] for told in stats)
        appended = {
            (partition, event.offset): event.appended_at
            for partition in range(made.partitions)
            for event in found.log.read(partition, 0, 1_000)
        }
        assert all(
            row["known"] == appended[row[PARTITION_COLUMN], row[OFFSET_COLUMN]] for row in rows
        )
        ids = [(row[PARTITION_COLUMN], *(row[name] for name in made.id_columns)) for row in rows]
        known = [one for one in ids if made.event_id is not None and None not in one]
        assert len(set(known)) == len(known)


@pytest.mark.thorough
@given(made=SOURCES, script=SCRIPTS, files=FILES, after=st.integers(0, 400))
def test_a_crash_at_any_moment_changes_nothing(
    made: Source, script: list[tuple[Any, ...]], files: list[dict[str, Any]], after: int
) -> None:
    """Killed before or after any call of a port, it ends with the same bytes and positions."""
    with world(made, files) as calm, world(made, files, Fuse(after)) as killed:
        played(calm, script)
        played(killed, script)
        assert outcome(killed) == outcome(calm)


def outcome(found: World) -> Any:
    """Everything that is there in the end."""
    tables = [found.landed(table) for table in ("lake.src", "lake.src_dead_letters")]
    stats = [processor.stats() for processor in found.everyone()]
    counts = [{o: told[o] for o in (*OUTCOMES, "offset", "landed", "newest")} for told in stats]
    return found.online(), repr(tables), counts


@pytest.mark.thorough
@pytest.mark.timeout(900)
@pytest.mark.parametrize("step", [16, pytest.param(1, marks=pytest.mark.release)])
def test_a_crash_at_every_moment_changes_nothing(step: int) -> None:
    """The same for one story, and its moments in turn; each of them takes minutes."""
    made = source(1, 8_000, "id")
    bad = [row(1), row(2, at=START - 99_000), row(3, x="x"), row(4, known=9_000)]
    script: list[tuple[Any, ...]] = [
        ("append", 0, [row(n) for n in range(5)], 100),
        ("step", 3, True),
        ("publish", 0, 50, True),
        ("append", 0, [*bad, row(9), row(10, at=START + 30_000)], 500),
        ("step", 4, True),
        ("snapshot",),
        ("land",),
        ("publish", 0, 0, True),
        ("move", 1),
        ("publish", 1, 200, False),
        ("append", 0, [row(n) for n in range(8, 14)], 500),
    ]
    fuse = Fuse()
    with world(made, [], fuse) as calm:
        expected = outcome(played(calm, script))
        moments = fuse.burnt
    assert moments > 100
    for moment in range(0, moments, step):
        with world(made, [], Fuse(moment)) as killed:
            assert outcome(played(killed, script)) == expected, moment
