"""What is believed for a while is read again by one, a little before the others would have to."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tondo.features.online.cassandra.early_refresh import EarlyRefresh


def test_only_one_reader_refreshes_early() -> None:
    """In the last quarter of its life something is due once, for whoever asks first."""
    turns = EarlyRefresh(1_000)
    assert not turns.is_due("a", 500, 1_249)
    with ThreadPoolExecutor(8) as threads:
        found = list(threads.map(lambda now: turns.is_due("a", 500, now), range(1_250, 1_450)))
    assert found.count(True) == 1
    assert turns.is_due("b", 500, 1_300), "each has its own turn"
    assert turns.is_due("a", 1_300, 2_100), "what was read again is due again"


def test_expired_value_is_due_for_every_reader() -> None:
    """Nobody believes it longer because another one has not answered, nor if time went back."""
    turns = EarlyRefresh(1_000)
    assert turns.is_due("a", 0, 900)
    assert all(turns.is_due("a", 0, now) for now in (1_000, 1_001, 5_000, -1))
