"""The consistency job: right answers pass whatever happened, and wrong ones are counted exactly."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.support.features.history import REQUESTS, Event, History, histories, logged, same
from tondo.features.offline.join import join_table
from tondo.features.offline.shuffle import spill
from tondo.features.online.consistency import ConsistencyReport, check_in_chunks, compare_column
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing import served_events
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.recomputing.served_events import ChunkReader
from tondo.features.online.served import Served
from tondo.features.testing import ManualClock

LONG = 10**12
STEPS = st.lists(
    st.tuples(
        st.integers(0, 4_000),
        st.sampled_from(["fill", "fill", "fill one", "materialize"]),
        st.lists(st.tuples(REQUESTS, st.integers(0, 2), st.integers(0, 900)), max_size=3),
    ),
    min_size=2,
    max_size=7,
)
Asked = list[tuple[Event, Served]]


def report(history: History, asked: Asked, most: int = 1 << 30) -> ConsistencyReport:
    """Checks what was served against the whole lake, ``most`` events at a time."""
    plan = history.plan

    def pieces(table: str) -> ChunkReader:
        return lambda columns: (
            history.lake.scan(table, columns=columns).slice(start, most)
            for start in range(0, max(1, history.lake.describe(table).rows), most)
        )

    sources = {view.view.source.name: pieces(view.view.source.table) for view in plan.views}
    rows = logged(plan, *map(list, zip(*asked, strict=True)))
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(spill, "MAX_BUFFERED_ROWS", most)
        for module in (spill, served_events):
            patch.setattr(module, "SPILL_BUCKETS", 3)
        return check_in_chunks(plan, sources, rows, scratch=Path(folder))


def played(history: History, steps: Sequence[Any]) -> Asked:
    """What three replicas serve while streams go on and versions come: one without a cache."""
    lives = (0, 500, LONG)
    readers = [
        FeatureReader(history.plan, history.store, cache_us=life, clock=ManualClock(LONG))
        for life in lives
    ]
    now = 12_000
    history.materialize(now)
    history.fill(now)
    asked: Asked = []
    for waited, what, requests in steps:
        now += waited
        advance(history, what, now)
        for row, replica, later in requests:
            asked += [(row, one) for one in readers[replica].read([row], [now + later])]
    return asked


def advance(history: History, what: str, now: int) -> None:
    """One thing that happens."""
    if what == "materialize":
        history.materialize(now)
    if what == "fill one":
        view = history.views[0]
        history.fill_head(view, history.versions[view.name][-1], 0, now)
    else:
        history.fill(now)


@pytest.mark.thorough
@given(history=histories() | histories(lag=700), steps=STEPS, most=st.integers(1, 5))
def test_what_is_right_at_its_position_passes(
    history: History, steps: list[Any], most: int
) -> None:
    """No mismatch, whatever caches, replicas, partitions and versions made of the positions.

    A lag is for training, and does not change what was served. The report is the same however the
    events are divided, also those that share an id.
    """
    asked = played(history, steps)
    assume(asked)
    found = report(history, asked)
    assert found.mismatches == 0
    checked = [s for _, one in asked for s in one.states if s != "error"]
    assert found.values == len(checked)
    assert found.rows == len(asked)
    parts = report(history, asked, most)
    assert parts.gaps.tolist() == found.gaps.tolist()
    assert replace(parts, gaps=None) == replace(found, gaps=None)
    rows = logged(history.plan, *map(list, zip(*asked, strict=True)))
    joined = join_table(history.plan, history.lake, rows.spine, time_column=REQUEST_TIME_COLUMN)
    assert parts.at_time == tuple(compare_column(n, rows, joined[n]) for n in rows.values)


def served_at(history: History, rows: list[Event], q: int) -> Asked:
    """A fresh reader's answers."""
    reader = FeatureReader(history.plan, history.store, cache_us=0, clock=ManualClock(LONG))
    return list(zip(rows, reader.read(rows, [q] * len(rows)), strict=True))


def filled(history: History, cut: int, q: int) -> History:
    """One version, with what its heads hold at ``q``."""
    history.materialize(cut)
    history.fill(q)
    return history


def differences(right: Asked, wrong: Asked) -> int:
    """How many values differ, of those that are checked."""
    return sum(
        not same(a, b) and state != "error"
        for (_, one), (_, other) in zip(right, wrong, strict=True)
        for a, b, state in zip(one.values, other.values, other.states, strict=True)
    )


def with_positions(wrong: Asked, right: Asked) -> Asked:
    """Wrong answers under the right positions and times."""
    return [
        (row, replace(one, positions=other.positions, at=other.at))
        for (row, one), (_, other) in zip(wrong, right, strict=True)
    ]


ROWS = st.lists(REQUESTS, min_size=1, max_size=3)


@pytest.mark.thorough
@given(history=histories(), rows=ROWS, q=st.integers(16_000, 26_000), data=st.data())
def test_an_event_too_many_or_too_few_is_caught(
    history: History, rows: list[Event], q: int, data: st.DataObject
) -> None:
    """A head that lost an event, or counted one twice: every value that this changes is counted."""
    right = served_at(filled(history, 12_000, q), rows, q)
    known = [e for e in history.streamed if 12_000 <= e["known"] < q]
    assume(known)
    event = data.draw(st.sampled_from(known))
    other = History(history.plan, history.source, history.files, history.streamed)
    other.materialize(12_000)
    if data.draw(st.booleans()):
        other.streamed = [e for e in history.streamed if e is not event]
    else:
        other.streamed = sorted([*history.streamed, {**event}], key=lambda e: e["known"])
    other.fill(q)
    wrong = with_positions(served_at(other, rows, q), right)
    assert report(history, wrong).mismatches == differences(right, wrong)
