"""The number of replicas against plain rules, whatever load comes when."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from tests.support.serving.scaling import Scaled
from tondo.serving.capacity.autoscaling import required_replicas, stabilize, update_history

busy = st.floats(0, 20)
loads = st.lists(st.tuples(st.floats(0.1, 90), busy), max_size=60)


@given(loads, st.integers(1, 4), st.integers(0, 6), st.integers(0, 6))
def test_there_are_never_more_or_fewer_than_allowed(
    loads: list[tuple[float, float]], least: int, more: int, first: int
) -> None:
    """Whatever replicas say."""
    scaled = Scaled(min(least + first, least + more), least, least + more)
    assert all(least <= scaled.after(s, load) <= least + more for s, load in loads)


@given(loads, st.floats(1, 5))
def test_more_load_never_means_fewer_replicas(loads: list[tuple[float, float]], by: float) -> None:
    """At no moment of the same day."""
    one, other = Scaled(), Scaled()
    assert all(one.after(s, load) <= other.after(s, load * by) for s, load in loads)


@given(loads)
def test_nothing_flaps(loads: list[tuple[float, float]]) -> None:
    """Whatever the load does, a replica that was needed once stays for most of a minute."""
    scaled, grown = Scaled(), -1_000.0
    for seconds, load in loads:
        before, now = scaled.replicas, scaled.after(seconds, load)
        if now > before:
            grown = scaled.now
        assert now >= before or scaled.now - grown >= 60 - 10


@given(st.floats(0.0001, 0.01), st.floats(1, 1_000))
def test_work_counts_not_requests(cost_s: float, per_second: float) -> None:
    """A model that takes ten times as long for a row needs as much with a tenth of them."""
    ten_times = required_replicas(10 * cost_s * (per_second / 10), 1, 1_000)
    assert (
        abs(ten_times - required_replicas(cost_s * per_second, 1, 1_000)) <= 1
    )  # where floats are rounded


@given(st.lists(st.tuples(st.floats(0.1, 90), st.integers(1, 9)), min_size=1, max_size=60))
def test_what_is_forgotten_would_change_nothing(wishes: list[tuple[float, int]]) -> None:
    """The number is the same as if every wish were remembered for ever."""
    now, all_of_them, kept, there = 0.0, list[tuple[float, int]](), list[tuple[float, int]](), 1
    for seconds, wish in wishes:
        now += seconds
        all_of_them.append((now, wish))
        kept = list(update_history(kept, wish, now, 60))
        there = stabilize(kept, there, now, 10, 60)
        assert there == stabilize(all_of_them, there, now, 10, 60)
