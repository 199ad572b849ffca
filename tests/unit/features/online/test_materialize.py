"""Batch to online: what a new version holds, and what stays when it does not come to be."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.features.materialize import NAME, SCHEMA, SOURCE, VIEW, bring, event, lake_of
from tests.support.features.values import aggregate
from tondo.features import FeatureView, Source, count
from tondo.features.algebra.layouts import layout_of
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.view_test import events_table
from tondo.features.errors import BadInput, NotFound, Unavailable
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import MaterializeOutcome, materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.values.keys import key_bytes


def values(store: MemoryStore, key: str, q: int) -> dict[str, tuple[Any, str]]:
    """What the tail alone is worth."""
    (found,) = store.read([(NAME, key_bytes([key]) or b"")], q)
    slots = ViewAlgebra(VIEW).slots
    cells = [] if found.tail is None else [found.tail]
    return {
        slot.name: tuple(value)
        for slot, value in zip(slots, aggregate(slots, cells, q, None), strict=True)
    }


def test_versions_count_from_one_and_two_stay() -> None:
    """The number goes up, the snapshot is said, and only the version before can be flipped to."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()
    snapshot = lake.describe(SOURCE.table).snapshot or 0
    first = bring(lake, store, 100)
    assert first == MaterializeOutcome(Version(NAME, 1, 100, 2, snapshot, layout_of(VIEW)), 1)
    second, third = (bring(lake, store, cut).version for cut in (200, 300))
    assert store.versions(NAME) == (third, second)
    store.publish(second)
    fourth = bring(lake, store, 400).version
    assert fourth.number == 4
    assert store.versions(NAME) == (fourth, second)


def test_a_cut_in_the_future_is_refused() -> None:
    """What will be known then is not known yet; the present moment has passed."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()
    with pytest.raises(BadInput, match="the cutoff time is in the future") as error:
        bring(lake, store, 101, now=100)
    assert "in the past" in error.value.hint
    assert store.versions(NAME) == ()
    assert bring(lake, store, 100, now=100).version.cut == 100


def test_a_table_that_is_not_there() -> None:
    """It is named, and nothing comes online."""
    store = MemoryStore()
    with pytest.raises(NotFound, match=r"lake\.src"):
        bring(MemoryLake(), store, 100)
    assert store.versions(NAME) == ()


def test_an_empty_table_makes_an_empty_version() -> None:
    """Before the first event everybody is absent, which is known."""
    store = MemoryStore()
    done = bring(lake_of(), store, 100)
    assert done == MaterializeOutcome(Version(NAME, 1, 100, 2, 0, layout_of(VIEW)), 0)
    assert values(store, "a", 100)["n"] == (0, "absent")
    (found,) = store.read([(NAME, b"?")], 100)
    assert found.positions == (Head(0, None, 100),) * 2


def test_a_view_without_a_stream_has_no_partitions() -> None:
    """And nobody is asked to fill its heads."""
    source = Source("src", table="lake.src", event_time="at", available_at="known", schema=SCHEMA)
    view = FeatureView("v", entity=VIEW.entity, source=source, features={"n": count()})
    store, started = MemoryStore(), list[Version]()
    done = materialize(view, lake_of(event("a", 1.0, 10)), store, 100, now=100,
                       start_heads=started.append)  # fmt: skip
    assert (done.version.partitions, started) == (0, [])


def test_rows_that_came_later_are_in_the_next_version() -> None:
    """A version is of one snapshot; a correction for an earlier time is picked up by the next."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()
    bring(lake, store, 100)
    lake.append(SOURCE.table, events_table(SOURCE, [event("a", 2.0, 5, 50)]))
    assert values(store, "a", 100)["n"] == (1, "value")
    bring(lake, store, 100)
    assert values(store, "a", 100)["n"] == (2, "value")
    assert [version.number for version in store.versions(NAME)] == [2, 1]


def test_heads_are_filled_before_the_flip() -> None:
    """The stream is asked once the tail is there, while the version before is still current."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()
    first = bring(lake, store, 100).version
    seen: list[tuple[int, tuple[Version, ...]]] = []

    def start(version: Version) -> None:
        seen.append((version.number, store.versions(NAME)))
        store.write_head(version, 0, [], Head(7, 150, 160))

    second = bring(lake, store, 200, start_heads=start).version
    assert seen == [(2, (first,))]
    assert store.versions(NAME) == (second, first)
    (found,) = store.read([(NAME, b"?")], 300)
    assert found.positions[0] == Head(7, 150, 160)


def test_a_failure_before_the_flip_changes_nothing() -> None:
    """The version before stays current, and the next try takes the number of the failed one."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()
    first = bring(lake, store, 100).version

    def fails(version: Version) -> None:
        store.write_head(version, 0, [(b"x", b"")], Head(7, 150, 160))
        raise Unavailable("the worker does not answer")

    lake.append(SOURCE.table, events_table(SOURCE, [event("b", 2.0, 20)]))
    with pytest.raises(Unavailable):
        bring(lake, store, 200, start_heads=fails)
    assert store.versions(NAME) == (first,)
    assert values(store, "b", 300)["n"] == (0, "absent")
    second = bring(lake, store, 250).version
    assert second.number == 2
    assert store.versions(NAME) == (second, first)
    (found,) = store.read([(NAME, b"x")], 300)
    assert found.heads == (None, None)


@pytest.mark.thorough
def test_progress_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """In events, after each block of whole entities."""
    monkeypatch.setattr("tondo.features.online.loading.tail_cells._PACK_EVENTS", 10_000)
    told: list[tuple[str, int, int]] = []
    events = [event(f"{i % 5}", 1.0, i) for i in range(25_000)]
    bring(lake_of(*events), MemoryStore(), 25_000, progress=lambda *args: told.append(args))
    assert told == [("materialize v", done, 25_000) for done in (10_000, 20_000, 25_000)]
