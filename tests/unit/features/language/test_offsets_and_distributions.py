"""Compares offset_by, arg_max, arg_min and entropy with Polars."""

from __future__ import annotations

import math
import random
from datetime import UTC, datetime, timedelta

import polars as pl
import pytest

import tondo.features as f
from tests.support.features.four_events import parse
from tests.support.features.functions import evaluate
from tondo.features.values.timestamps import to_epoch_micros


@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Australia/Lord_Howe"])
@pytest.mark.parametrize("by", ["-1d", "1mo", "-13mo", "1y", "1q2w", "24h", "-1d30m"])
def test_offsets_equal_polars(zone: str, by: str) -> None:
    times = [datetime(2024, 1, 1, 1, 7, tzinfo=UTC) + timedelta(day) for day in range(366)]
    expected = pl.Series(times).dt.convert_time_zone(zone).dt.offset_by(by).dt.epoch().to_list()
    time = f.col("t") if zone == "UTC" else f.col("t").in_zone(zone)
    assert evaluate(time.offset_by(by), t=("time", [*map(to_epoch_micros, times)])) == expected


def test_offsets_into_skipped_and_repeated_hours() -> None:
    expr = parse("s.parse_time('%F %R', NY).offset_by('1d').strftime('%R %z')")
    texts = ["2024-03-09 02:30", "2024-11-02 01:30"]
    assert evaluate(expr, s=("str", texts)) == ["03:00 -0400", "01:30 -0400"]


@pytest.mark.parametrize("name", ["arg_max", "arg_min", "entropy"])
def test_distributions_equal_polars(name: str) -> None:
    rng = random.Random(0)
    lists = [[*rng.choices([None, 1, 2, 5], k=rng.randrange(6)), 2] for _ in range(50)]
    expected = [getattr(pl.Series(values), name)() for values in lists]
    assert evaluate(getattr(f.col("x"), name)(), x=("list<int>", lists)) == pytest.approx(expected)


def test_distributions_of_maps() -> None:
    maps = [{"b": 1.0, "a": 1.0, "c": 0.0}, {"a": math.nan, "b": 1.0}, {"a": -1.0, "b": 2.0}, {}]
    column = ("map<str,float>", maps)
    assert evaluate(f.col("m").arg_max(), m=column) == ["a", "b", "b", None]
    assert evaluate(f.col("m").values().arg_min(), m=column) == [2, 1, 0, None]
    assert evaluate(f.col("m").entropy(2), m=column) == [1.0, None, None, None]
