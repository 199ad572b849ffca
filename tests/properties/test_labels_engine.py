"""Labels and regular rows equal plain loops over the events."""

from dataclasses import replace
from datetime import timedelta
from zoneinfo import ZoneInfo

import pandas as pd
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features import oracle
from tests.support.features.label_data import TIME, day, lake_of, micros, source
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.schedule import Schedule
from tondo.features.labels.engine import label_rows
from tondo.features.labels.regular_rows import regular_rows
from tondo.features.language.aggregation_kinds import KINDS

pytestmark = pytest.mark.thorough
X, DAY = f.col("x"), int(f.days(1))
# Days, and the microseconds next to them, so that times often meet the ends of windows.
TIMES = st.builds(
    lambda n, us: micros(day(n)) + us, st.integers(0, 9), st.sampled_from([0, 0, 1, -1])
)
KEYS = {"k": st.sampled_from(["a", "a", "b", None]), "shop": st.sampled_from([1, 1, 2, None])}
EVENTS = st.lists(
    st.fixed_dictionaries(
        {
            **KEYS,
            "id": st.none() | st.integers(0, 9),
            "x": st.sampled_from([1.0, 2.0, 4.0, -8.0, None]),
            "text": st.sampled_from(["1", "2", "2", "x"]),
            "old": st.sampled_from([None, False]),
            "at": TIMES,
            "known": TIMES,
        }
    ),
    min_size=5,
    max_size=15,
)
SOURCES = st.builds(
    source,
    available_at=st.sampled_from(["at", "known"]),
    event_id=st.sampled_from([None, "id"]),
    lateness=st.sampled_from([None, f.days(1)]),
)
ON = st.sampled_from([("k",), ("k", "shop"), ()])
PLAIN = "count sum mean min max variance stddev median mode skew kurtosis first last distinct"
AGGREGATIONS = [
    *(getattr(f, name)(X) for name in PLAIN.split()),
    *(each(X, f.col("id")) for each in (f.slope, f.corr, f.cov)),
    *(each(X, half_life=f.days(1)) for each in (f.decayed_sum, f.decayed_mean)),
    *(f.quantile(X, 0.3), f.approx_quantiles(X, [0.5]), f.top_k(X, k=2), f.first(X, k=2)),
    *(f.approx_distinct(X), f.histogram(f.col("text")), f.sum(X).by("shop")),
    *(f.count().where(X > 1), f.sum(f.col("text").cast(int))),
]


def all_time_plan(source, aggregation):
    view = f.FeatureView("v", entity=f.Entity("all"), source=source, features={"y": aggregation})
    return ViewPlan.from_view("v", view, (), ("y",))


def test_every_kind_of_aggregation_is_tested():
    assert {each.kind for each in AGGREGATIONS} >= {k for k in KINDS if k in f.__all__}


@pytest.mark.parametrize("aggregation", AGGREGATIONS, ids=lambda each: each.kind)
@settings(max_examples=12, deadline=None)
@given(
    sales=SOURCES,
    events=EVENTS,
    on=ON,
    spans=st.tuples(st.integers(0, 1), st.integers(1, 5), st.integers(0, 2)),
    closed=st.sampled_from(["left", "right"]),
)
def test_label_aggregates_the_events_known_in_time(aggregation, sales, events, on, spans, closed):
    after, within, wait = (n * DAY for n in spans)
    label = f.Label(
        sales,
        aggregation,
        within=f.Duration(within),
        on=on,
        after=f.Duration(after),
        wait=f.Duration(wait),
        closed=closed,
    )
    rows = [
        {"k": k, "shop": shop, "t": day(n)}
        for n in (None, *range(9, -2, -1))
        for k, shop in (("a", 1), ("b", None), ("c", 2))
    ]
    plan = all_time_plan(replace(sales, lateness=None), aggregation)
    unique = oracle.counting(plan, events)
    times, arrivals = ([e[name] for e in events] for name in ("at", sales.available_at))

    def expected(row):
        if None in [row[name] for name in ("t", *on)]:
            return None
        start = micros(row["t"]) + after
        end = start + within
        if start < min(times) or end > max(times) or end + wait > max(arrivals):
            return None
        window = [
            e
            for e in unique
            if all(e[name] == row[name] for name in on)
            and (start <= e["at"] < end if closed == "left" else start < e["at"] <= end)
            and e[sales.available_at] <= end + wait
        ]
        value, state = oracle.answer(plan, window, (), end, lag=-99 * DAY)["y"]
        if aggregation.kind == "approx_quantiles" and value:
            return pytest.approx(value, rel=0.01)  # the reference is exact
        is_sum = aggregation.kind.endswith("sum") and aggregation.group is None
        return 0 if value is None and is_sum and state != "error" else value

    result = label_rows(label, pa.Table.from_pylist(rows), lake_of(sales, events), time_column="t")
    assert result.values.to_pylist(maps_as_pydicts="strict") == [*map(expected, rows)]
    delay = timedelta(days=sum(spans))
    assert result.complete_at.to_pylist() == [row["t"] and row["t"] + delay for row in rows]


@settings(max_examples=60, deadline=None)
@given(SOURCES, EVENTS, ON, st.integers(1, 3), st.none() | st.integers(1, 4), st.booleans())
def test_regular_rows_are_the_active_entities(sales, events, keys, step, active, is_filtered):
    schedule = Schedule(f.days(step), active and f.days(active), anchor=day(6))
    rows = regular_rows(
        sales,
        keys,
        schedule,
        lake_of(sales, events),
        time_column="t",
        where=X > 1 if is_filtered else None,
        until=micros(day(12)),
    )
    expected = {
        (t, *(e[name] for name in keys))
        for e in oracle.counting(all_time_plan(sales, f.count()), events)
        for t in (micros(day(n)) for n in range(-6, 13, step))
        if max(e["at"], e[sales.available_at]) < t <= e["at"] + (active or 99) * DAY
        and (not is_filtered or (e["x"] or 0) > 1)
    }
    actual = [(micros(row["t"]), *(row[name] for name in keys)) for row in rows.to_pylist()]
    assert actual == sorted(row for row in expected if None not in row)


@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Australia/Lord_Howe"])
@pytest.mark.parametrize(
    ("length", "offset", "frequency"),
    [("1mo", {"months": 1}, "MS"), ("1q", {"months": 3}, "QS"), (f.days(7), {"days": 7}, "W-MON")],
)
def test_calendar_windows_and_schedules_agree_with_pandas(zone, length, offset, frequency):
    dates = pd.date_range("2023-12-20", periods=420, tz=ZoneInfo(zone))
    sales, rows = source(), dates[:320]
    lake = lake_of(sales, [{"shop": 1, "at": micros(time)} for time in dates])
    label = f.Label(sales, f.count().by("shop"), within=length, on=(), closed="right", zone=zone)
    result = label_rows(label, pa.table({"t": pa.array(rows, TIME)}), lake, time_column="t")
    ends = [t + pd.DateOffset(**offset) for t in rows]
    days = [(end.date() - t.date()).days for t, end in zip(rows, ends, strict=True)]
    assert result.values.to_pylist() == [[("1", count)] for count in days]
    times = Schedule(length, zone=zone).times(micros(dates[0]), micros(dates[-1]))
    assert times.tolist() == [*map(micros, pd.date_range(dates[0], dates[-1], freq=frequency))]
