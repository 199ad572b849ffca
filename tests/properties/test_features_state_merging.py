"""Merging serialized states in C gives the same bytes as adding events one by one in Python."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from tests.support.features.engines import view
from tests.support.features.native_merging import RETRACTABLE, SUPPORTED, random_event
from tondo.features import col, count, histogram
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.view_test import events_table
from tondo.features.compiled import native
from tondo.features.language.aggregations import MAX_HISTOGRAM_ENTRIES
from tondo.features.stream import state_merging, states
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.shared_tiles import SharedTiles
from tondo.features.stream.state_merging import StateMerger

pytestmark = pytest.mark.skipif(native is None, reason="the C module was not compiled")


@pytest.fixture(autouse=True)
def merge_small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets a block of any size reach the C module."""
    monkeypatch.setattr(state_merging, "_MIN_ENTITIES", 1)


def create_merger(algebra: ViewAlgebra, rows: list[dict[str, Any]]) -> StateMerger:
    """A merger for one block."""
    return StateMerger(
        algebra.slots, SharedTiles(algebra).updates(events_table(algebra.source, rows))
    )


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_cells_and_dumps_are_exact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Ordinary states are never decoded. The others change between C and Python."""
    rng, algebra = random.Random(seed), RETRACTABLE if seed % 3 == 2 else SUPPORTED
    is_ordinary, expected, now = seed % 2 == 0, dict[bytes, EntityState](), -9_001
    monkeypatch.setattr(states, "MAX_CACHED_ENTITIES", 0)
    monkeypatch.setattr(states, "_LARGE_SLOT_BYTES", 10**6 if is_ordinary else 150)
    with Checkpoint(tmp_path) as checkpoint:
        cache = states.StateCache(algebra.slots, checkpoint, "space")
        for block in range(12):
            now += rng.choice([0, 0, 1, 999, 1_000, 1_000, 6_000])
            rows = [
                random_event(rng, now, not is_ordinary and rng.random() < 0.05) for _ in range(8)
            ]
            cache.apply(create_merger(algebra, rows))
            assert not (is_ordinary and cache.load(()))
            for row in algebra.rows(events_table(algebra.source, rows)):
                expected.setdefault(row.key, EntityState(algebra.slots)).add(row)
            cells, dumps = cache.settled()
            for (key, cell), (_, dump) in zip(cells, dumps, strict=True):
                expected[key].settle(expected[key].newest + 1)
                assert (cell, dump) == (expected[key].pack_head(), expected[key].dump())
            if rng.random() < 0.5:
                checkpoint.save(block, {"space": dumps})
                cache.mark_saved()
    assert len(expected) == 4


@pytest.mark.parametrize(
    ("feature", "limit"),
    [(histogram(col("n")), MAX_HISTOGRAM_ENTRIES), (count().over(30_000), 128)],
)
def test_full_collections_and_many_hops_are_left_to_python(feature: Any, limit: int) -> None:
    """The last state that fits is still merged."""
    algebra, event = ViewAlgebra(view(hop=70), {"f": feature}), random_event(random.Random(0), 0)
    rows = [event | {"n": n, "at": -70 * n} for n in range(limit + 1)]
    merger = create_merger(algebra, rows[:limit])
    ((key, (_, dump)),) = merger.merge(dict.fromkeys(merger.updates.keys)).items()
    assert create_merger(algebra, rows[:1]).merge({key: dump})
    assert not create_merger(algebra, rows[limit:]).merge({key: dump})


def test_truncated_dumps_are_left_to_python() -> None:
    """Python then reports the damage."""
    rng = random.Random(0)
    merger = create_merger(SUPPORTED, [random_event(rng, 0) | {"a": "p"} for _ in range(4)])
    ((key, (_, dump)),) = merger.merge(dict.fromkeys(merger.updates.keys)).items()
    assert not any(merger.merge({key: dump[:size]}) for size in range(0, len(dump), 7))
