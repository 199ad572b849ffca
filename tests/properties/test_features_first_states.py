"""The shortcuts for serializing entity states do not change their contents."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.engines import OPTIONS, events, state_of, view
from tondo.features import FeatureView, col, count, mean
from tondo.features import sum as sum_
from tondo.features.algebra.state import EntityState, OpenCell
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.stream import state_merging, states
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.first_states import FirstStates


def serialize_one_by_one(algebra: ViewAlgebra, table: pa.Table) -> dict[bytes, tuple[bytes, bytes]]:
    """Each entity's cell and checkpoint state."""
    entities: dict[bytes, EntityState] = {}
    for row in algebra.rows(table):
        entities.setdefault(row.key, EntityState(algebra.slots)).add(row)
    for state in entities.values():
        state.settle(state.newest + 1)
    return {key: (state.pack_head(), state.dump()) for key, state in entities.items()}


@given(rows=events(), options=OPTIONS)
def test_all_different_entities_are_serialized_by_column(
    rows: list[dict[str, Any]], options: dict[str, Any]
) -> None:
    """For every aggregation; only future events are omitted."""
    algebra = ViewAlgebra(view(**options))
    rows = [row | {"a": f"k{number}"} for number, row in enumerate(rows)]
    table = valid_events(events_table(algebra.source, rows), algebra.source)
    expected, updates = serialize_one_by_one(algebra, table), tile_updates(algebra, table)
    for row in updates.waiting:
        del expected[row.key]
    assert FirstStates(algebra.slots, updates).by_key == expected


@pytest.mark.thorough
@given(rows=events(), options=OPTIONS, data=st.data())
def test_new_and_returning_entities_can_share_blocks(
    rows: list[dict[str, Any]], options: dict[str, Any], data: st.DataObject
) -> None:
    """An entity may return in the same block, before the next flush, or after it."""
    algebra = ViewAlgebra(view(**options))
    rows = [row | {"a": data.draw(st.sampled_from("abcdef"))} for row in rows]
    table = valid_events(events_table(algebra.source, rows), algebra.source)
    size, cells = data.draw(st.integers(3, 12)), {}
    with (
        tempfile.TemporaryDirectory() as folder,
        Checkpoint(Path(folder)) as checkpoint,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(state_merging, "_MIN_ENTITIES", 1)
        cache = states.StateCache(algebra.slots, checkpoint, "space")
        for start in range(0, len(table), size):
            updates = tile_updates(algebra, table.slice(start, size))
            cache.apply(state_merging.StateMerger(algebra.slots, updates))
            if start + size >= len(table) or data.draw(st.booleans()):
                new_cells, dumps = cache.settled()
                cells.update(new_cells)
                checkpoint.save(start, {"space": dumps})
                cache.mark_saved()
        saved = {key: (cells[key], dump) for key, dump in checkpoint.scan("space")}
    assert saved == serialize_one_by_one(algebra, table)


@given(rows=events())
def test_aggregations_share_bytes_only_if_their_tiles_are_equal(rows: list[dict[str, Any]]) -> None:
    """Tail cells are the reference, because they encode each aggregation separately."""
    x, n = col("x"), col("n")
    kinds = [count(), count(x), sum_(x), mean(x), sum_(x).where(col("flag")), sum_(n), mean(n)]
    features = {
        f"f{window}_{number}": kind.over(window)
        for window in (12_000, 30_000)
        for number, kind in enumerate(kinds)
    }
    source = view().source
    algebra = ViewAlgebra(FeatureView("v", entity=view().entity, source=source, features=features))
    state = state_of(algebra, list(algebra.rows(valid_events(events_table(source, rows), source))))
    assert EntityState.load(algebra.slots, state.dump()).tiles == state.tiles
    head, tail = OpenCell(algebra.slots, state.pack_head()), OpenCell(algebra.slots, state.pack())
    for group in range(len(algebra.slots.groups)):
        for hop in state.tiles[0]:
            assert head.partials_since(group, hop) == tail.partials_since(group, hop)
