"""Whatever is let go, and when: the past is told right or not at all, and no day is lost early."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.durations import DAY, HOUR
from tondo.features.errors import NotFound
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.maintenance import Retention, plan_retention
from tondo.features.testing import ManualClock

TABLE = TableSpec("lake.t", pa.schema([("n", pa.int64())]))
RETENTION = Retention(snapshots=5 * HOUR, days=6 * DAY)
STEPS = st.tuples(
    st.sampled_from(["append", "append", "keep"]),
    st.sampled_from([0, 1, HOUR, 7 * HOUR, DAY - 1, DAY, 3 * DAY]),
    st.booleans(),
)


@given(steps=st.lists(STEPS, min_size=1, max_size=40))
def test_the_past_is_told_right_or_not_at_all(steps: list[tuple[str, int, bool]]) -> None:
    """At every moment ``as_of`` gives the snapshot of then, or says that it is gone.

    It never says so of the end of a day that is still to be kept, nor of what somebody needs.
    """
    clock = ManualClock(20_000 * DAY)
    lake, needed = MemoryLake(clock), set[int]()
    lake.create(TABLE)
    made: list[tuple[int, int]] = [(0, 0)]
    for step, pause, is_needed in steps:
        now = clock.advance(pause)
        if step == "append":
            made.append((now, lake.append(TABLE.name, pa.table({"n": [1]}))))
            needed |= {made[-1][1]} if is_needed else set()
        else:
            verdict = plan_retention(lake.history(TABLE.name), RETENTION, needed, now)
            lake.retain(TABLE.name, verdict, 0)
    history, now = lake.history(TABLE.name), clock.now()
    ends = [*(at for at, _ in made[1:]), now + 1]
    for (begin, snapshot), end in zip(made, ends, strict=True):
        for moment in {begin, (begin + end) // 2, end - 1} if end > begin else ():
            with suppress(NotFound):
                assert history.as_of(moment) == snapshot
        if end > begin and (snapshot in needed or end + RETENTION.snapshots > now):
            assert history.as_of(begin) == snapshot
    for day in range(now // DAY - 5, now // DAY):
        moment = (day + 1) * DAY - 1
        (true,) = [s for (at, s), end in zip(made, ends, strict=True) if at <= moment < end]
        assert history.as_of(moment) == true
    assert all(one.at <= other.at for one, other in pairwise(history.snapshots))
