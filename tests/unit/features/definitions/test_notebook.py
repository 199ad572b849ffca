"""Trying views on data frames, and the hints for names that do not exist."""

from __future__ import annotations

import copy
import pickle
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import tondo as python_api
import tondo.features as f
from tondo.features.batch import view_test

NOW = datetime(2025, 3, 1, tzinfo=UTC)
USER = f.Entity("user", key="user", type=int)
OPEN = f.Source("orders", table="lake.orders", event_time="at")
TYPED = replace(OPEN, schema={"user": int, "amount": float, "shop": str, "at": datetime})
FEATURES = {"spend_7d": f.sum(f.col("amount")).over(f.days(7)), "shops": f.count().by("shop")}
VIEW = f.FeatureView("buying", entity=USER, source=TYPED, features=FEATURES)
ROWS = [
    {"user": n % 2, "amount": n, "shop": "ab"[n > 8], "at": NOW - timedelta(days=n), "x": b"\xff"}
    for n in range(1, 12)
]


@pytest.mark.parametrize("source", [OPEN, TYPED], ids=["open", "typed"])
@pytest.mark.parametrize(
    "to_frame",
    [
        pd.DataFrame,
        pl.DataFrame,
        pa.Table.from_pylist,
        lambda rows: pd.DataFrame(rows).astype({"shop": "category", "at": str, "user": float}),
    ],
)
def test_a_frame_is_converted_by_column(source, to_frame, monkeypatch):
    monkeypatch.delattr(view_test, "read_rows")  # row by row, 100,000 rows would take seconds
    values = replace(VIEW, source=source).test(to_frame(ROWS), NOW, key=1)
    assert values == {"spend_7d": 16, "shops": {"a": 4, "b": 2}}


def test_rows_without_a_schema_are_checked():
    view = replace(VIEW, source=OPEN)
    assert view.test(ROWS[:1], NOW) == {"spend_7d": 1, "shops": {"a": 1}}
    for rows, text in (
        (pd.DataFrame(ROWS).rename(columns={"amount": "amont"}), "Did you mean amont"),
        ([{**ROWS[0], "amount": None}], "cannot infer the type of column 'amount'"),
        ([{**ROWS[0], "at": NOW.replace(tzinfo=None)}], "no time zone"),
        (ROWS, "got 2 entities"),
    ):
        with pytest.raises(f.BadInput, match=text):
            view.test(rows, NOW)


def test_the_default_key_may_be_computed_or_empty():
    everyone = replace(VIEW, entity=f.Entity("everyone", key=()))
    bands = replace(VIEW, entity=f.Entity("band", "band", int), key={"band": f.col("user") // 2})
    for view in (everyone, bands, replace(bands, source=OPEN)):
        assert view.test(pd.DataFrame(ROWS), NOW)["spend_7d"] == 28


@pytest.mark.parametrize("shops", [{"7": 2, "8": 1.5}, {7: 2, 8: 1.5}, [("7", 2), ("8", 1.5)]])
def test_a_request_view_is_tested_with_a_map(shops):
    view = f.RequestView("basket", {}, {"shops": f.ref("buying:shops")})
    assert view.test({"buying:shops": shops}, NOW) == {"shops": {"7": 2.0, "8": 1.5}}
    view = f.RequestView("basket", {"shop": int}, {"n": f.ref("buying:shops").get(f.col("shop"))})
    for value, expected in ((shops, 2), ({}, None), ([], None), (None, None)):
        assert view.test({"buying:shops": value, "shop": 7}, NOW) == {"n": expected}


@pytest.mark.parametrize(
    ("owner", "name", "hint"),
    [
        (f, "avg", "mean("),
        (f, "std", "stddev("),
        (f, "lag", "previous("),
        (f, "sqrt", "col('x').sqrt("),
        (f, "Featureview", "Did you mean FeatureView"),
        (python_api, "FeatureView", "tondo.features"),
        (VIEW, "spend_7d", "ref('buying:spend_7d')"),
        (VIEW, "tset", "Did you mean test"),
        (VIEW.as_("payee", key={}), "spend_7d", "'payee:spend_7d'"),
        (f.FeatureService("risk", ["a:*", VIEW]), "spend_7d", "'buying:spend_7d'"),
        (f.RequestView("basket", {"x": int}, {"y": f.col("x")}), "y", "'basket:y'"),
        (TYPED, "amount", "col('amount')"),
        (OPEN, "ingest", "store.ingest("),
        (USER, "join_keys", "keys"),
        (None, "get_historical_features", "join("),
        (None, "materialise", "Did you mean materialize"),
    ],
)
def test_an_unknown_attribute_gets_a_hint(owner, name, hint):
    owner = owner or python_api.open()
    with pytest.raises(f.TondoError) as caught:
        getattr(owner, name)
    assert hint in caught.value.hint
    assert not hasattr(owner, name)


def test_definitions_can_still_be_copied():
    assert pickle.loads(pickle.dumps(VIEW)) == copy.deepcopy(VIEW) == VIEW
