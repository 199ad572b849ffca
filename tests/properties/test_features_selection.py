"""A plan for some of its outputs gives what the whole one gives, and reads no more than needed."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.history import (
    REQUESTS,
    Event,
    History,
    histories,
    plain,
    same,
    service,
    spine_of,
    stream_source,
)
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.definitions.serial import to_data
from tondo.features.offline.join import join_table
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.testing import ManualClock

NOW = 25_000


def answers(history: History, plan: ServicePlan, rows: list[Event]) -> list[dict[str, Any]]:
    """The values by column, online and joined."""
    reader = FeatureReader(plan, history.store, cache_us=0, clock=ManualClock(NOW))
    names = [output.column for output in plan.outputs]
    served = [
        dict(zip(names, zip(one.values, one.states, strict=True), strict=True))
        for one in reader.read(rows, [NOW] * len(rows))
    ]
    spine = spine_of(plan, rows, [NOW] * len(rows))
    joined = join_table(plan, history.lake, spine, time_column=REQUEST_TIME_COLUMN)
    return [*served, {name: plain(joined.column(name)) for name in names}]


@pytest.mark.thorough
@given(history=histories(), rows=st.lists(REQUESTS, min_size=1, max_size=3), data=st.data())
def test_some_outputs_are_those_of_the_whole(
    history: History, rows: list[Event], data: st.DataObject
) -> None:
    """Online and offline, whichever outputs remain."""
    history.materialize(12_000)
    history.fill(NOW)
    names = [output.column for output in history.plan.outputs]
    kept = data.draw(st.sets(st.sampled_from(names), min_size=1, max_size=4))
    some = select_outputs(history.plan, kept)
    assert {output.column for output in some.outputs} == kept
    for found, whole in zip(
        answers(history, some, rows), answers(history, history.plan, rows), strict=True
    ):
        for name in kept:
            assert same(list(found[name]), list(whole[name])), name


def test_views_are_left_out_but_requests_stay_the_same() -> None:
    """No client has to change, and the plan survives being stored."""
    whole = service(stream_source(None, None))
    some = select_outputs(whole, {"asked__over"})
    assert [view.role for view in some.views] == ["wide"]
    assert some.views[0].features == ("last",)
    assert dict(some.key_columns) == dict(whole.key_columns)
    assert some.request_columns == whole.request_columns
    assert from_data(to_data(some)) == some
