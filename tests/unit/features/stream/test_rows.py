"""Rows as the logs store them."""

from __future__ import annotations

import tracemalloc

import pytest

from tondo.features.stream.rows import pack_rows


@pytest.mark.parametrize("amount", [1, 1.5, float("nan"), [1.5]])
def test_packed_rows_take_little_more_memory_than_their_text(amount: object) -> None:
    """An append holds all of its rows at once."""
    rows = [{"card": "c", "amount": amount, "at": at} for at in range(1_000)]
    tracemalloc.start()
    try:
        packed = pack_rows(rows)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held < 500 * len(packed)
