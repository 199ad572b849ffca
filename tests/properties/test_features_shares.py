"""A block taken by column makes the bytes that its events make one by one."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.engines import OPTIONS, events, view
from tondo.features import Entity, FeatureView, Source, count, hours
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table


def one_by_one(algebra: ViewAlgebra, table: Any) -> dict[bytes, EntityState]:
    """Every entity's state after all events, each added by itself."""
    states: dict[bytes, EntityState] = {}
    for row in algebra.rows(table):
        states.setdefault(row.key, EntityState(algebra.slots)).add(row)
    return states


def by_column(algebra: ViewAlgebra, states: dict[bytes, EntityState], table: Any) -> None:
    """The same for a whole block, on top of what there was."""
    taken = tile_updates(algebra, table)
    for key in taken.affected_keys:
        states.setdefault(key, EntityState(algebra.slots))
    taken.apply_to(states)


@given(rows=events(), cut=st.integers(0, 24), options=OPTIONS)
def test_blocks_by_column_make_the_bytes_of_single_events(
    rows: list[dict[str, Any]], cut: int, options: dict[str, Any]
) -> None:
    """For every aggregation, wherever the events are split into blocks, and a flush between."""
    made = view(**options)
    algebra = ViewAlgebra(made)
    table = valid_events(events_table(made.source, rows), made.source)
    expected = one_by_one(algebra, table)
    found: dict[bytes, EntityState] = {}
    for block in (table.slice(0, cut), table.slice(cut)):
        by_column(algebra, found, block)
        assert all(state.pack_head() and state.dump() for state in found.values())
    assert found.keys() == expected.keys()
    for key, state in expected.items():
        assert found[key].dump() == state.dump()
        assert found[key].pack() == state.pack()
        assert found[key].pack_head() == state.pack_head()


@given(rows=events(), settled=st.integers(-13_000, 50_000), options=OPTIONS)
def test_what_no_window_reaches_need_not_be_added(
    rows: list[dict[str, Any]], settled: int, options: dict[str, Any]
) -> None:
    """Whoever settles at a time has the same bytes, with or without the events before that."""
    made = view(**options)
    algebra = ViewAlgebra(made)
    table = valid_events(events_table(made.source, rows), made.source)
    expected, taken = one_by_one(algebra, table), tile_updates(algebra, table, settled)
    found = {key: EntityState(algebra.slots) for key in taken.affected_keys}
    taken.apply_to(found)
    assert found.keys() == expected.keys()
    for key, state in expected.items():
        state.settle(settled)
        found[key].settle(settled)
        assert (found[key].pack(), found[key].newest) == (state.pack(), state.newest)


def test_a_window_that_is_over_leaves_no_bytes() -> None:
    """Also its latest hop goes, when an event becomes known that is older than every window."""
    schema = {"k": str, "at": "time", "known": "time"}
    source = Source("s", table="lake.s", event_time="at", available_at="known", schema=schema)
    features = {"n": count().over(hours(1))}
    algebra = ViewAlgebra(
        FeatureView("v", entity=Entity("k", "k"), source=source, features=features)
    )
    early, late = {"k": "a", "at": 0, "known": 0}, {"k": "a", "at": 1, "known": hours(5)}
    packed = []
    for blocks in ([[early], [late]], [[early, late]]):
        states: dict[bytes, EntityState] = {}
        for rows in blocks:
            by_column(algebra, states, events_table(source, rows))
            (state,) = states.values()
            state.settle(state.newest + 1)
            packed.append(state.pack_head())
    assert packed[1] == packed[2] != packed[0]
