"""Label definitions, their values, and the rows that get none."""

from dataclasses import replace
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import numpy as np
import orjson
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.label_data import day, lake_of, micros, source
from tondo.features.batch.timeline import Timeline
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.schedule import Schedule
from tondo.features.definitions.serial import to_data
from tondo.features.labels.engine import label_rows
from tondo.features.labels.regular_rows import regular_rows

SALES, X = source(), f.col("x")


def label(outcome=None, sales=SALES, **options):
    outcome = f.count() if outcome is None else outcome
    return f.Label(sales, outcome, **{"within": f.days(7), "on": "k", **options})


def daily(days, **columns):
    return [
        {"k": "a", "x": 1.0, "at": day(n + 0.5), "known": day(n + 0.5), **columns} for n in days
    ]


def run(label, events, days, key="a", **options):
    rows = pa.table({"k": [key] * len(days), "t": [*map(day, days)]})
    result = label_rows(label, rows, lake_of(label.source, events), time_column="t", **options)
    return result.values.to_pylist(), " ".join(
        map(str, result.report.notes() + result.report.warnings())
    )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"outcome": X > 1}, "no aggregation"),
        ({"outcome": f.count().over(f.days(1))}, "over"),
        ({"outcome": f.count() > f.ref("v:n")}, "ref"),
        ({"outcome": f.sum(f.col("text"))}, "type str"),
        ({"outcome": f.max(X), "sales": source(before_image="old")}, "reversed"),
        ({"sales": source(stream="sales")}, "wait="),
        ({"outcome": f.min(f.col("at") - f.query_time())}, "subtract the row's time"),
        ({"wait": "1mo"}, "duration"),
        ({"within": 60}, "duration"),
        ({"after": 1}, "duration"),
        ({"on": "K"}, "not found"),
        ({"on": "x"}, "float key"),
        ({"closed": "both"}, "left or right"),
        ({"complete_until": "2024-01-01"}, "no time zone"),
    ],
)
def test_invalid_definitions_are_refused(options, message):
    with pytest.raises(f.DefinitionError, match=message):
        label(**options)


def test_definition_survives_serialization():
    churned = label(f.count() == 0, on={"buyer": "k"}, after="1q", wait=timedelta(hours=1))
    assert from_data(orjson.loads(orjson.dumps(to_data(churned)))) == churned


@pytest.mark.parametrize("sales", [SALES, source(schema=None)])
def test_outcome_reads_the_row_and_its_time(sales, reported):
    events = daily([0, 3, 4, 9], shop=5)
    spends_more = label(f.sum(X) > X, sales, on={"store": "shop"})
    assert spends_more.test(events, day(1), request={"x": 1.5}) is True
    assert spends_more.test(events, day(1), {"store": 6}, {"x": 1.5}) is False
    pause = f.min(f.col("at")) - f.query_time()
    assert label(pause / f.days(1), sales).test(events, day(1)) == 2.5
    assert label(pause < f.days(2), sales).test(events, day(1)) is False
    assert (
        label(f.max(f.col("at") - f.previous(f.col("at"))), sales).test(events, day(1)) == 259_200
    )
    assert not reported


def test_rows_that_are_events_need_a_closed_side():
    with pytest.raises(f.BadInput, match='closed="right"'):
        run(label(), daily([0, 1, 9]), [0.5, 1.5])
    assert run(label(closed="right"), daily([0, 1, 9]), [0.5, 1.5]) == ([1, 0], "")


def test_only_windows_inside_the_data_get_labels():
    events, days = daily(range(40)), [-3, 10, 36]
    values, text = run(label(), events, days)
    assert values == [None, 7, None]
    assert "1 of 3 rows (immature)" in text
    assert "complete_from=" in text
    declared = label(complete_from=day(-9), complete_until=day(50))
    assert run(declared, events, days) == ([4, 7, 4], "")
    assert run(declared, events, days, now=micros(day(20)))[0] == [4, 7, None]
    expiring = label(sales=source(keep=f.days(20)))
    assert run(expiring, events, [10, 25], now=micros(day(40)))[0] == [None, 7]
    assert run(label(), [], [1]) == ([None], "No row has a label, because sales has no events.")


def test_stray_timestamps_do_not_extend_the_data():
    values, text = run(label(), daily([-900, *range(40), 70, 300, 90_000]), [-50, 10, 45])
    assert values == [None, 7, None]
    assert "2 stray" in text


def test_announced_events_and_late_loads_do_not_extend_the_data():
    sales = source(available_at="known", lateness=f.days(1))
    announced = daily(range(20)) + daily(range(20, 60), known=day(19))
    assert run(label(sales=sales), announced, [5, 30])[0] == [7, None]
    reloaded = daily(range(20)) + daily(range(20), known=day(90))
    values, text = run(label(sales=sales), reloaded, [5, 30])
    assert values == [7, None]
    assert "20 event(s)" in text
    assert "label in 1 of 2 rows" in text


def test_windows_in_a_hole_get_no_label_but_weekends_are_normal():
    events = daily([n for n in range(90) if n % 7 < 5 and not 35 <= n < 56] * 10)
    values, text = run(label(), events, [7, 28, 40, 63])
    assert values == [50, None, None, 50]
    assert "between 2024-02-02T12" in text
    assert run(label(within=f.days(1)), events, [5, 12, 68]) == ([0, 0, 0], "")
    values, text = run(label(within=f.days(70)), events, [7])
    assert values == [350]
    assert "overlaps the window of 1 of 1 row" in text
    assert run(label(complete_from=day(0)), events, [40]) == ([0], "")


def test_timeline_is_bounded_and_independent_of_batches():
    times = np.random.default_rng(0).integers(0, 10**13, 200_000)
    whole, parts = Timeline(), Timeline()
    whole.add(times)
    for part in np.split(times, 5):
        parts.add(part)
    assert np.array_equal(whole.counts, parts.counts)
    assert len(whole.counts) <= 50_000
    assert (parts.start(0), parts.end(), parts.holes(0)) == (times.min(), times.max(), [])


def test_mismatched_keys_and_constants_do_not_pass_as_no_events():
    events = daily(range(30), k="007", text="paid")
    with pytest.raises(f.BadInput, match="'k': expected type str"):
        run(label(), events, [1], key=7)
    assert "same values in k" in run(label(), events, range(1, 22), key="7")[1]
    assert "'paid'" in run(label(f.count().where(f.col("text") == "Paid")), events, [1])[1]
    assert "The label's outcome" in run(label(f.count().where((X > 2) & (X < 1))), events, [1])[1]


def test_errors_and_nan_are_reported_instead_of_becoming_zero():
    events = daily([0, 2], text="?") + daily([12, 40], text="nan")
    values, text = run(label(f.sum(f.col("text").cast(float))), events, [1, 10, 20])
    assert repr(values) == "[None, nan, 0.0]"
    assert "computed in 1 of 3" in text
    assert "NaN in 1 of 3" in text


def test_retraction_counts_from_when_it_is_known():
    sales = source(available_at="known", before_image="old")
    events = daily([0, 30], k="b") + daily([5]) + daily([5], old=True, known=day(10))
    values, text = run(label(f.sum(X), sales, wait=f.days(1)), events, [1, 2])
    assert values == [1, 0]
    assert "changed the label in 1 of 2" in text
    rows = regular_rows(sales, ["k"], Schedule(f.days(7)), lake_of(sales, events), time_column="t")
    assert [row["t"] for row in rows.to_pylist() if row["k"] == "a"] == [day(7)]


def test_local_dates_need_a_zone_when_the_clocks_change():
    zone = "Europe/London"
    first = datetime(2024, 3, 20, tzinfo=ZoneInfo(zone))
    events = [{"k": "a", "at": first + timedelta(days=n)} for n in range(30)]
    weekly = label(sales=source(times=zone), closed="left")
    with pytest.raises(f.BadInput, match=f'zone="{zone}"'):
        run(weekly, events, [86])
    assert run(replace(weekly, zone=zone), events, [86]) == ([7], "")
