"""Worked examples of ``previous()``, and the definitions that are refused."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tondo import features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY
from tondo.features.language.feature_text import format_feature

START = 20_000 * DAY
X, AT = f.col("x"), f.col("at")
USER = f.Entity("user", key="user")
SOURCE = f.Source("orders", table="lake.orders", event_time="at", available_at="known", schema={
    "user": str, "shop": str, "x": float, "undo": bool, "at": "time", "known": "time",
})  # fmt: skip


def define(feature: Any, **options: Any) -> f.FeatureView:
    return f.FeatureView(
        "v", entity=USER, source=replace(SOURCE, **options), features={"y": feature}
    )


def compute(feature: Any, *events: tuple[int, int, float | None]) -> Any:
    """Evaluates a feature on (day it happened, day it was known, x)."""
    rows = [
        {"user": "u", "at": START + at * DAY, "known": START + known * DAY, "x": x}
        for at, known, x in events
    ]
    return define(feature).test(rows, at=START + 100 * DAY)["y"]


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        pytest.param([(1, 1, 5), (2, 2, None), (3, 3, 7)], [0, 5, 0], id="null is not skipped"),
        pytest.param([(3, 9, 7), (1, 9, 5), (2, 9, 6)], [0, 5, 6], id="one batch"),
        pytest.param([(1, 1, 6), (1, 1, 5), (2, 2, 7)], [0, 0, 6], id="simultaneous"),
        pytest.param([(2, 2, 6), (1, 3, 5), (4, 4, 7)], [6, 0, 6], id="out of order"),
    ],
)
def test_each_event_sees_the_latest_known_before_it(events: Any, expected: list[int]) -> None:
    assert compute(f.first(f.previous(X).fill_null(0), k=9), *events) == expected


def test_gaps_have_units_and_reach_beyond_the_window() -> None:
    events = (1, 1, 0), (97, 97, 0), (99, 99, 0)
    assert compute(f.mean(AT - f.previous(AT)).over(f.days(7)) / f.days(1), *events) == 49
    assert compute(f.count().where(f.previous(AT) + f.days(3) > AT), *events) == 1
    assert compute(f.count(f.previous(X, within=f.days(2))), *events) == 1
    delay = f.previous(f.col("known") - AT)
    assert compute(f.last(delay / f.days(1)), (1, 3, 0), (5, 5, 0)) == 2


def test_options_are_stored_and_shown() -> None:
    feature = f.sum(f.previous(X, by="shop", within=f.days(2))).over(f.days(7))
    view = define(feature, keep=f.days(10))
    assert from_data(to_data(view)) == view
    assert "previous(x, by=[shop], within=2" in format_feature(feature)


@pytest.mark.parametrize(
    ("create", "message"),
    [
        (lambda: define(X - f.previous(X)), "only inside an aggregation"),
        (lambda: f.RequestView("r", {"x": float}, {"y": f.previous(X)}), "only inside an agg"),
        (lambda: f.previous(f.previous(X) + 1), "cannot be nested"),
        (lambda: f.previous("x"), r"previous\(col\('x'\)\)"),
        (lambda: f.previous(f.last(X)), "got Aggregation"),
        (lambda: f.previous(X, by=AT.hour()), "requires column names"),
        (lambda: f.previous(X, within=7), "not a duration"),
        (lambda: define(f.sum(f.previous(X, by="shops"))), "column not found"),
        (lambda: define(f.sum(f.previous(X, by="x"))), "type float"),
        (lambda: define(f.sum(f.previous(f.col("z")))), "'z' not found"),
        (lambda: define(f.last(f.previous(f.query_time()))), "query_time"),
        (lambda: define(f.sum(f.previous(X)), before_image="undo"), "cannot be reversed"),
        (lambda: define(f.sum(f.previous(X)).over(f.days(7)), keep=f.days(30)), "within="),
        (
            lambda: define(f.sum(f.previous(X, within=f.days(3))).over(f.days(7)), keep=f.days(10)),
            "at most",
        ),
    ],
)
def test_mistakes_get_a_hint(create: Any, message: str) -> None:
    with pytest.raises(f.DefinitionError, match=message):
        create()
