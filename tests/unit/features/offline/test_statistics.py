"""Statistics of features: over a fair sample, exact for what is in it, and bounded in memory."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.oracle import answer
from tondo.features import (
    Entity,
    FeatureView,
    Library,
    Source,
    col,
    count,
    last,
    mean,
    query_time,
    ref,
)
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.durations import hours
from tondo.features.errors import BadInput
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.statistics import (
    HISTOGRAM_BINS,
    ViewStatistics,
    compute_statistics,
    sample_events,
    view_statistics,
)
from tondo.features.values.dtypes import to_arrow

MINUTE, EVENTS = 60_000_000, 3_000
NOW = EVENTS * MINUTE
SOURCE = Source(
    "sales",
    table="lake.sales",
    event_time="at",
    schema={"shop": str, "price": float, "town": str, "at": "time"},
)
VIEW = FeatureView(
    "takings",
    entity=Entity("shop", key="shop"),
    source=SOURCE,
    features={
        "sold": count(),
        "price_1h": mean(col("price")).over(hours(1)),
        "town": last(col("town")),
    },
)
PLAN = resolve(Library.from_definitions([VIEW]), "takings:*")


@pytest.fixture(params=["memory", "iceberg"])
def lake(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lake:
    """Sales of three shops, one a minute, in three snapshots; the first two have no price."""
    made: Lake = MemoryLake()
    if request.param == "iceberg":
        made = IcebergLake(tmp_path_factory.mktemp("lake"))
    made.create(source_table_spec(SOURCE))
    for part in np.array_split(np.arange(EVENTS), 3):
        rows = {
            "shop": [f"s{i % 3}" for i in part],
            "price": [None if i < 2 else float(i) for i in part],
            "town": [("Rome", "Oslo", "Rome")[i % 3] for i in part],
            "at": pa.array(part * MINUTE, pa.int64()).cast(pa.timestamp("us", "UTC")),
        }
        made.append(SOURCE.table, pa.table(rows))
    return made


def test_all_events_are_counted_when_they_fit(lake: Lake) -> None:
    """Every event asks what is known of its shop with it: exact numbers, with their range."""
    found = view_statistics(PLAN, lake, NOW)
    assert (found.rows, found.start, found.until, found.at) == (
        *(EVENTS, 0),
        *((EVENTS - 1) * MINUTE, NOW),
    )
    sold, price, town = found.features
    assert (sold.minimum, sold.maximum, sold.distinct) == (1, EVENTS / 3, EVENTS / 3)
    assert sold.mean == pytest.approx((EVENTS / 3 + 1) / 2)
    assert sold.counts is not None
    assert (len(sold.counts), sum(sold.counts)) == (HISTOGRAM_BINS, EVENTS)
    assert price.missing == 2  # the two first events, which have no price
    assert town.frequent == [("Rome", 2000), ("Oslo", 1000)]


def test_a_sample_is_of_one_size_fair_and_repeatable(lake: Lake) -> None:
    """Of more events than wanted, each is as likely, from whatever file; a seed gives the same."""
    again: list[ViewStatistics] = [view_statistics(PLAN, lake, NOW, rows=600) for _ in range(2)]
    assert again[0] == again[1]
    assert again[0].rows == 600
    times = sample_events(VIEW, lake, _snapshot(lake), NOW, (None, None), 600, seed=1).column(
        "__at"
    )
    thirds, _ = np.histogram(times.cast(pa.int64()).to_numpy(), 3, (0, EVENTS * MINUTE))
    assert all(150 < third < 250 for third in thirds)


def test_a_range_bounds_the_events(lake: Lake) -> None:
    """From the start on, before the end; a range without events has statistics of nothing."""
    found = view_statistics(PLAN, lake, NOW, between=(10 * MINUTE, 20 * MINUTE))
    assert (found.rows, found.start, found.until) == (10, 10 * MINUTE, 19 * MINUTE)
    empty = view_statistics(PLAN, lake, NOW, between=(-20, -10))
    assert (empty.rows, empty.start) == (0, None)
    assert [feature.rows for feature in empty.features] == [0, 0, 0]


def statistics(view: FeatureView, rows: list[dict[str, Any]], now: int = NOW) -> dict[str, Any]:
    """The statistics by feature, with ``rows`` as the view's whole table."""
    lake = MemoryLake()
    lake.create(source_table_spec(view.source))
    lake.append(view.source.table, events_table(view.source, rows))
    found = view_statistics(resolve(Library.from_definitions([view]), f"{view.name}:*"), lake, now)
    return {feature.feature: feature for feature in found.features}


def test_a_table_with_one_row_for_each_entity_has_values() -> None:
    """Each row counts for itself; only what is empty in the table is missing."""
    rows = [{"shop": f"s{i}", "price": i or None, "at": i} for i in range(10)]
    found = statistics(VIEW, rows)
    assert [found[name].missing for name in ("sold", "price_1h", "town")] == [0, 1, 10]
    assert (found["price_1h"].minimum, found["price_1h"].maximum) == (1, 9)


LATER = Source(
    "orders",
    table="lake.orders",
    event_time="at",
    available_at="known",
    lateness=50 * MINUTE,
    schema={"shop": str, "price": float, "at": "time", "known": "time"},
)


@given(
    st.lists(
        st.builds(
            lambda shop, price, at, delay: {
                "shop": shop,
                "price": price,
                "at": at * MINUTE,
                "known": (at + delay) * MINUTE,
            },
            st.sampled_from("abc"),
            st.none() | st.integers(0, 9).map(float),
            st.integers(0, 200),
            st.integers(-20, 60),
        ),
        min_size=1,
        max_size=12,
    )
)
def test_values_are_those_of_a_request_right_after_the_event(rows: list[dict[str, Any]]) -> None:
    """Late, early and repeated events, windows and a time to live are as in the reference."""
    view = FeatureView(
        "v",
        entity=Entity("shop", key="shop"),
        source=LATER,
        ttl=30 * MINUTE,
        features={
            "last": last(col("price")),
            "sold_10m": count().over(10 * MINUTE),
            "mean_1h": mean(col("price")).over(hours(1)),
        },
    )
    found, plan = (
        statistics(view, rows),
        ViewPlan.from_view("v", view, ("shop",), tuple(view.features)),
    )
    asked = [
        answer(plan, rows, [row["shop"]], max(row["at"], row["known"]), inclusive=True)
        for row in rows
    ]
    for name, dtype in view.dtypes().items():
        values = pa.array([answers[name][0] for answers in asked], to_arrow(dtype))
        assert found[name] == compute_statistics(name, pa.chunked_array([values]))


def test_an_event_that_is_still_to_come_is_not_asked_about() -> None:
    """No request has seen a departure of tomorrow, though the timetable has it."""
    rows = [{"shop": "a", "price": price, "at": price, "known": 1} for price in (2, 3, 9)]
    view = replace(VIEW, source=LATER, features={"price": last(col("price"))})
    assert [statistics(view, rows, now)["price"].rows for now in (1, 5, 9)] == [0, 2, 3]


def test_time_that_passes_is_measured_before_an_event() -> None:
    """Right after an order the minutes since the last one are 0, which would say nothing."""
    since = (query_time() - ref("last_at")) / 60.0
    features = {"last_at": last(col("at")), "since": since, "recent": ref("since") < 5.0}
    rows = [{"shop": "a", "at": at * MINUTE} for at in (0, 3, 10, 11)]
    found = statistics(replace(VIEW, features=features), rows)
    assert (found["since"].missing, found["since"].minimum, found["since"].maximum) == (0, 0, 7)
    assert found["since"].mean == 11 / 4
    assert found["recent"].frequent == [(True, 3), (False, 1)]
    assert found["last_at"].maximum == 11 * MINUTE


def test_long_ids_and_lists_are_counted_as_they_are() -> None:
    """Ids that are one as floats are two; a list says how many items it has."""
    found = compute_statistics("id", pa.chunked_array([[2**53, 2**53 + 1, 2**53]]))
    assert (found.distinct, sum(found.counts or [])) == (2, 3)
    lists = pa.chunked_array([pa.array([[1.0], None]), pa.array([[1.0, 2.0, 3.0]])])
    assert compute_statistics("x", lists).items == (1, 3)
    assert compute_statistics("x", lists.slice(1, 1)).items is None
    counts = pa.array([{"a": 1}, {}], pa.map_(pa.string(), pa.int64()))
    assert compute_statistics("x", pa.chunked_array([counts])).items == (0, 1)


def test_numbers_that_are_none_do_not_spoil_the_others() -> None:
    """NaN and infinities are counted apart; extremes and histogram are of finite values."""
    found = compute_statistics("x", pa.chunked_array([[1.0, math.nan, None, math.inf, 3.0]]))
    assert (found.rows, found.missing, found.nan, found.distinct) == (5, 1, 1, 3)
    assert (found.minimum, found.maximum, found.mean) == (1.0, 3.0, 2.0)
    assert sum(found.counts or []) == 2
    assert compute_statistics("x", pa.chunked_array([[math.nan]])).mean is None


def test_only_one_view_at_a_time() -> None:
    """Two views have no events in common to sample."""
    plan = ServicePlan("both", PLAN.views * 2, (), PLAN.outputs)
    with pytest.raises(BadInput, match="not a single feature view"):
        view_statistics(plan, MemoryLake(), 0)


def _snapshot(lake: Lake) -> int:
    return lake.describe(SOURCE.table).snapshot or 0


def test_what_takes_a_row_back_is_no_event(lake: Lake) -> None:
    """A correction is asked about once, with what it says now, not with what it said before."""
    source = Source("orders", table="lake.orders", event_time="at", before_image="was",
                    schema={"shop": str, "at": "time", "was": bool})  # fmt: skip
    view = FeatureView("v", entity=Entity("shop", key="shop"), source=source,
                       features={"n": count()})  # fmt: skip
    lake.create(source_table_spec(source))
    times = pa.array([1, 1, 2], pa.int64()).cast(pa.timestamp("us", "UTC"))
    rows = {"shop": ["a", "a", "b"], "at": times, "was": [False, True, None]}
    lake.append(source.table, pa.table(rows))
    found = view_statistics(resolve(Library.from_definitions([view]), "v:*"), lake, NOW)
    assert found.rows == 2
