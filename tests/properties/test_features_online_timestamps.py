"""The timestamps in Cassandra: which write wins, and which marks of removed cells can go."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from tondo.features.online.cassandra.cells import (
    StoredPosition,
    head_timestamp,
    new_head_name,
    new_tail_name,
    pack_position,
    removal_timestamp,
    unpack_position,
)
from tondo.features.online.provenance import Head

SECOND = 1_000_000
HOUR, YEAR = 3_600 * SECOND, 365 * 86_400 * SECOND
NOW = 56 * YEAR
OLD_HEAD, OLD_TAIL = "head.0.0123456789abcdef", "tail.0123456789abcdef"
OFFSETS = st.integers(0, 10**12)


def released(offset: int, again: int) -> int:
    """The timestamp that release 0.1 gave to cells and positions."""
    return (offset << 16) + min(again, 65_535)


@given(
    offset=OFFSETS,
    again=st.sampled_from([0, 65_534, 65_535, 65_536, 10**9]),
    steps=st.lists(st.sampled_from([0, 0, 0, 1, 7]), min_size=1, max_size=30),
)
def test_every_position_follows_the_one_before(offset: int, again: int, steps: list[int]) -> None:
    """However long a partition is silent, its next position counts, and so does its next event."""
    kept = StoredPosition(Head(offset), again)
    for step in steps:
        following = kept.advance_to(Head(kept.head.offset + step))
        assert following.timestamp > kept.timestamp
        assert following.order > kept.order
        kept = unpack_position(pack_position(following), "view")
        assert kept == following


def test_a_partition_may_be_silent_for_a_century() -> None:
    """Every ten seconds a position; release 0.1 stood still after 65,536 of them."""
    stuck = StoredPosition(Head(5), 65_535)
    assert stuck.advance_to(Head(5)).timestamp > released(5, 65_535)
    late = StoredPosition(Head(5), 100 * YEAR // (10 * SECOND))
    assert late.advance_to(Head(5)).timestamp == late.timestamp + 1
    assert late.advance_to(Head(6)).timestamp == late.timestamp + 1


@given(
    first=OFFSETS,
    one=st.tuples(st.integers(0, 10**9), st.integers(0, 15)),
    other=st.tuples(st.integers(0, 10**9), st.integers(0, 15)),
)
def test_the_cell_of_the_higher_offset_wins(
    first: int, one: tuple[int, int], other: tuple[int, int]
) -> None:
    """Two writers of one head agree on the order of their cells, without asking each other."""
    for name in (new_head_name(3, first, NOW), OLD_HEAD):
        stamps = [head_timestamp(name, StoredPosition(Head(first + o), a)) for o, a in (one, other)]
        assert (stamps[0] < stamps[1]) == (one < other)


@given(offset=OFFSETS, again=st.integers(0, 70_000))
def test_a_head_of_an_earlier_release_goes_on(offset: int, again: int) -> None:
    """Its next cells replace those that it has."""
    kept = StoredPosition(Head(offset), min(again, 65_535))
    following = head_timestamp(OLD_HEAD, kept.advance_to(Head(offset + 1)))
    assert following > released(offset, again)


@given(first=OFFSETS, rate=st.integers(0, 50_000), hours=st.integers(0, 1_000))
def test_marks_of_removed_cells_lie_below_later_data(first: int, rate: int, hours: int) -> None:
    """And above the cells, so that they hide them until Cassandra can remove both."""
    head, tail = new_head_name(0, first, NOW), new_tail_name(NOW)
    end = NOW + hours * HOUR
    last = StoredPosition(Head(first + rate * 3_600 * hours))
    written = head_timestamp(head, last)
    assert NOW - 1 <= written <= end
    assert written < removal_timestamp(head, last, end) < end + HOUR
    assert written < removal_timestamp(head, StoredPosition(Head()), end) < end + HOUR
    assert NOW < removal_timestamp(tail, StoredPosition(Head()), end) < NOW + HOUR


@given(offset=OFFSETS, again=st.integers(0, 65_535))
def test_parts_of_an_earlier_release_can_be_removed(offset: int, again: int) -> None:
    """Their tails counted from the cut, their heads from 1970."""
    last = StoredPosition(Head(offset), again)
    assert removal_timestamp(OLD_HEAD, last, NOW) > max(released(offset, again), NOW)
    assert removal_timestamp(OLD_TAIL, StoredPosition(Head()), NOW) > NOW
