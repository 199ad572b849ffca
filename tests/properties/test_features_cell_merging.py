"""Merging tail cells, in C or Python, gives the bytes of one state that received every event."""

import random

import pytest

from tests.support.features.engines import state_of
from tests.support.features.native_merging import RETRACTABLE, SUPPORTED, random_event
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.batch.view_test import events_table
from tondo.features.compiled import native

pytestmark = pytest.mark.skipif(native is None, reason="the C module was not compiled")


def pack(algebra, rows, cut):
    state = state_of(algebra, list(algebra.rows(events_table(algebra.source, rows))))
    state.settle(cut)
    return state.pack()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_merged_cells_are_exact(seed):
    rng, algebra = random.Random(seed), RETRACTABLE if seed % 3 == 2 else SUPPORTED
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
        assert merger._merge_in_python(*cells) == cell
        assert merger._merge_in_c(*cells) in ([cell] if is_ordinary else [cell, None])


def test_truncated_cells_are_left_to_python():
    rng, merger = random.Random(0), CellMerger(SUPPORTED.slots, 1)
    cell = pack(SUPPORTED, [random_event(rng, 0) for _ in range(4)], 1)
    assert not any(merger._merge_in_c(cell[:size], cell) for size in range(0, len(cell), 7))
