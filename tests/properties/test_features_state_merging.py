"""Merging blocks of events into cached or stored states equals adding the events one by one."""

import random

import pytest

from tests.support.features.engines import state_of
from tests.support.features.merged_views import ALL_KINDS, RETRACTABLE, random_event
from tondo.features.algebra.state import EntityState
from tondo.features.batch.view_test import events_table
from tondo.features.errors import DamagedData
from tondo.features.stream import shared_tiles, states
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.shared_tiles import SharedTiles


@pytest.fixture(autouse=True)
def vectorize_larger_blocks(monkeypatch):
    monkeypatch.setattr(shared_tiles, "_MIN_VECTORIZED_EVENTS", 3)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_cells_and_dumps_are_exact(tmp_path, monkeypatch, seed):
    """An entity may return in the next block, before the next flush, or after it."""
    rng, algebra = random.Random(seed), RETRACTABLE if seed % 3 == 2 else ALL_KINDS
    expected, now, tiles = {}, -9_001, SharedTiles(algebra)
    monkeypatch.setattr(states, "MAX_CACHED_ENTITIES", seed % 2 * 100)
    monkeypatch.setattr(states, "_LARGE_SLOT_BYTES", 1 if seed < 4 else 10**6)
    with Checkpoint(tmp_path) as checkpoint:
        cache = states.StateCache(algebra.slots, checkpoint, "space")
        for block in range(12):
            now += rng.choice([0, 0, 1, 999, 1_000, 1_000, 6_000])
            rows = [random_event(rng, now, rng.random() < 0.05) for _ in range(rng.randint(1, 8))]
            cache.apply(tiles.updates(table := events_table(algebra.source, rows)))
            for row in algebra.rows(table):
                expected.setdefault(row.key, EntityState(algebra.slots)).add(row)
            cells, dumps = cache.settled()
            for (key, cell), (_, dump) in zip(cells, dumps, strict=True):
                expected[key].settle(expected[key].newest + 1)
                assert (cell, dump) == (expected[key].pack_head(), expected[key].dump())
            if rng.random() < 0.5:
                checkpoint.save(block, {"space": dumps})
                cache.mark_saved()
    assert len(expected) == 4


def test_only_entities_of_consecutive_blocks_are_cached(tmp_path, monkeypatch):
    monkeypatch.setattr(states, "_LARGE_SLOT_BYTES", 1)
    event, tiles = random_event(random.Random(0), 0), SharedTiles(ALL_KINDS)
    with Checkpoint(tmp_path) as checkpoint:
        cache, sizes = states.StateCache(ALL_KINDS.slots, checkpoint, "space"), []
        for name in "pqpp":
            cache.apply(tiles.updates(events_table(ALL_KINDS.source, [event | {"a": name}] * 3)))
            sizes.append(len(cache.load(())))
    assert sizes == [0, 0, 0, 1]


def test_truncated_dumps_are_reported():
    rng = random.Random(0)
    events = events_table(ALL_KINDS.source, [random_event(rng, 0) for _ in range(4)])
    dump = state_of(ALL_KINDS, [*ALL_KINDS.rows(events)]).dump()
    for size in range(0, len(dump), 7):
        with pytest.raises(DamagedData):
            EntityState.load(ALL_KINDS.slots, dump[:size])
