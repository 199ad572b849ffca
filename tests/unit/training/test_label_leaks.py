"""Whether a feature sees a label too early follows from lineage and the bounds of its window."""

import pytest

import tondo.features as f
from tondo.features.definitions.library import Library, resolve
from tondo.training import Spine
from tondo.training.definition.label_leaks import label_leaks

SCHEMA = {"k": str, "ts": "time", "known": "time", "bad": bool, "x": float}
ORDERS = f.Source("o", table="lake.o", event_time="ts", schema=SCHEMA)
RATE, WEEK, USER = f.mean(f.col("bad")), f.days(7), f.Entity("user", key="k")
RATES = f.FeatureView("rates", entity=USER, source=ORDERS, features={"rate": RATE, "n": f.count()})
JOINED = f.Source("j", table="lake.j", event_time="ts", schema=SCHEMA, joins=[RATES])
FRAME = (
    "bool_or(bad) OVER (ORDER BY ts RANGE BETWEEN INTERVAL 30 DAY PRECEDING AND {}) AS bad FROM o"
)


def derived(rest, time="ts"):
    query = f.Select(f"SELECT k, {time} AS ts, x, {rest}", inputs=[ORDERS])
    schema = {name: kind for name, kind in SCHEMA.items() if name != "known"}
    return f.Source("d", table="lake.d", event_time="ts", schema=schema, derived=query)


@pytest.mark.parametrize(
    ("source", "feature", "leaks"),
    [
        (ORDERS, RATE, True),
        (ORDERS, RATE.over(f.events(5)), True),
        (ORDERS, RATE.over(WEEK, ending=f.days(6)), True),
        (ORDERS, RATE.over(WEEK, ending=WEEK), False),
        (ORDERS, f.mean(f.previous(f.col("bad"))), True),
        (ORDERS, f.mean(f.col("x")).including_request(), False),
        (
            f.Source("p", table="lake.o", event_time="ts", available_at="known", schema=SCHEMA),
            RATE,
            False,
        ),
        (JOINED, f.mean(f.col("rates__rate")), True),
        (JOINED, f.mean(f.col("rates__n")), False),
        (derived("NOT bad AS bad FROM o"), RATE, True),
        (derived("NOT bad AS bad FROM o"), f.mean(f.col("x")), False),
        (derived("x > 0 AS bad FROM o"), RATE, False),
        (derived("bad FROM o WHERE bad"), f.count(), True),
        (derived("bad FROM o", "ts::DATE + 1"), RATE, True),
        (derived("bad FROM o", "ts + INTERVAL 7 DAY"), RATE, False),
        (derived(FRAME.format("CURRENT ROW")), RATE, True),
        (derived(FRAME.format("INTERVAL 7 DAY PRECEDING")), RATE, False),
    ],
)
def test_a_label_that_takes_a_week(source, feature, leaks):
    assert find(source, feature, ORDERS, WEEK) == ["v:y"] * leaks
    assert find(source, feature, ORDERS, 0) == []


def test_a_label_is_traced_back_from_derived_rows():
    assert find(ORDERS, RATE, derived("bad FROM o"), WEEK) == ["v:y"]


def test_a_feature_that_includes_the_request_sees_any_label():
    assert find(ORDERS, RATE.including_request(), ORDERS, 0) == ["v:y"]
    assert find(ORDERS, f.mean(f.previous(f.col("bad"))).including_request(), ORDERS, 0) == []


def find(source, feature, rows, delay):
    view = f.FeatureView("v", entity=USER, source=source, features={"y": feature})
    plan = resolve(Library.from_definitions([view]), "v:y")
    return [
        each.subject
        for each in label_leaks(Spine(rows, label="bad", label_delay=delay), rows, plan, None)
    ]
