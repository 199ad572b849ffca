"""Merging tail cells gives the bytes of one state that received every event."""

import random

import pytest

from tests.support.features.engines import state_of
from tests.support.features.merged_views import ALL_KINDS, RETRACTABLE, random_event
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.batch.view_test import events_table
from tondo.features.errors import DamagedData


def pack(algebra, rows, cut):
    state = state_of(algebra, list(algebra.rows(events_table(algebra.source, rows))))
    state.settle(cut)
    return state.pack()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_merged_cells_are_exact(seed):
    rng, algebra = random.Random(seed), RETRACTABLE if seed % 3 == 2 else ALL_KINDS
    is_ordinary, rows, cut = seed % 2 == 0, [], -9_000
    cell = pack(algebra, rows, cut)
    for _ in range(10):
        cut += rng.choice([0, 1, 999, 1_000, 6_000, 20_000])
        new_rows = [
            random_event(rng, cut - 1, not is_ordinary and rng.random() < 0.1)
            for _ in range(rng.randrange(5))
        ]
        rows += new_rows
        merger, cells = CellMerger(algebra.slots, cut), (cell, pack(algebra, new_rows, cut))
        cell = pack(algebra, rows, cut)
        assert merger.merge(*cells) == cell


def test_truncated_cells_are_reported():
    rng, merger = random.Random(0), CellMerger(ALL_KINDS.slots, 1)
    cell = pack(ALL_KINDS, [random_event(rng, 0) for _ in range(4)], 1)
    for size in range(0, len(cell), 7):
        with pytest.raises(DamagedData):
            merger.merge(cell[:size], cell)
