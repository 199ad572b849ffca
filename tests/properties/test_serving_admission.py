"""Admission and breakers against plain rules, whatever happens in whatever order."""

from __future__ import annotations

import asyncio

from hypothesis import given
from hypothesis import strategies as st

from tests.support.serving.admission import Door
from tondo.features.durations import MILLISECOND
from tondo.features.errors import DeadlinePassed
from tondo.serving.admission.admission import Admitted
from tondo.serving.errors import OverItsShare, Overloaded

steps = st.lists(
    st.one_of(
        st.tuples(st.just("enter"), st.integers(1, 4), st.sampled_from(["", "0.03", "0.3", "5"])),
        st.tuples(st.just("end"), st.integers(0, 99), st.integers(0, 400_000)),
        st.tuples(st.just("wait"), st.integers(0, 60), st.integers(0, 200_000)),
    ),
    max_size=200,
)


@given(steps)
def test_the_order_of_tiers_never_inverts(steps: list[tuple[str, int, int | str]]) -> None:
    """For 250 ms after a request was refused for the load, none of a lower tier is let in."""
    door, inside, refused = Door(), list[Admitted](), dict[int, int]()

    async def run() -> None:
        for what, number, more in steps:
            now = door.clock.now()
            if what == "enter":
                try:
                    inside.append(door.enter(f"m{number}", timeout=str(more)))
                except OverItsShare:
                    continue
                except Overloaded:
                    refused[number] = now
                except DeadlinePassed:
                    continue
                else:
                    late = [t for t, at in refused.items() if t < number and now - at < 250_000]
                    assert late == []
            elif what == "end" and inside:
                inside.pop(number % len(inside)).end(int(more))
            elif what == "wait":
                now = door.clock.advance(number * MILLISECOND)
                door.admission.shedding.record_wait(int(more), now)

    asyncio.run(run())
    for admitted in inside:
        admitted.end(1)
    assert door.admission.in_flight == 0
    assert abs(door.admission.waiting) < 1
