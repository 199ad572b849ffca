"""The vectorised naive rules, checked against loops over all rows."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tondo.features.durations import DAY
from tondo.training.naive.history import LabelHistory, Rule
from tondo.training.naive.seasons import Season, find_seasons
from tondo.training.rows.spine import LABEL

Row = dict[str, Any]
_SCHEMA = pa.schema(
    {"user": pa.string(), "item": pa.int64(), "at": pa.timestamp("us", "UTC"), LABEL: pa.float64()}
)
_ROWS = st.lists(
    st.fixed_dictionaries(
        {
            "user": st.sampled_from(["a", "b", None]),
            "item": st.sampled_from([1, 2, None]),
            "at": st.integers(-4, 8),
            "delay": st.integers(0, 5),
            LABEL: st.integers(-9, 9).map(float) | st.just(float("inf")),
        }
    ),
    max_size=40,
)
_ENTITIES = st.sampled_from([(), ("user",), ("item",), ("user", "item")])
_RULES = st.builds(Rule, _ENTITIES, st.booleans()) | st.builds(
    Rule, _ENTITIES, season=st.just(Season("week", 3, 1, 0))
)


def _table(rows: list[Row]) -> pa.Table:
    return pa.concat_tables(pa.Table.from_pylist(part, _SCHEMA) for part in (rows[:5], rows[5:]))


def _slow_labels(rule: Rule, history: list[Row], row: Row, lag: int) -> list[float]:
    known = [
        other
        for other in history
        if other["at"] + other["delay"] < row["at"] - lag
        and np.isfinite(other[LABEL])
        and all(row[key] is not None and row[key] == other[key] for key in rule.entity)
        and not (rule.season and (row["at"] - other["at"]) % rule.season.steps)
    ]
    newest = max((other["at"] for other in known), default=None)
    return [other[LABEL] for other in known if rule.is_mean or other["at"] == newest]


@settings(max_examples=300, deadline=None)
@given(history=_ROWS, others=_ROWS.filter(bool), rule=_RULES, lag=st.integers(0, 3))
def test_a_rule_reads_exactly_the_labels_that_were_known(
    history: list[Row], others: list[Row], rule: Rule, lag: int
) -> None:
    rows = [*history, *others]
    known_at = np.array([row["at"] + row["delay"] for row in history], np.int64)
    labels = LabelHistory.from_rows(_table(history), known_at, "at", lag + 1)
    known = labels.look_up(rule, _table(rows))
    expected = [_slow_labels(rule, history, row, lag) for row in rows]
    assert known.counts.tolist() == [*map(len, expected)]
    assert known.totals.tolist() == [*map(sum, expected)]


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ("h", {"day": 24, "week": 168}),
        ("D", {"week": 7, "year": 365}),
        ("B", {"week": 7, "year": 365}),
        ("W", {"year": 52}),
        ("MS", {"year": 12}),
        ("QE", {"year": 4}),
        ("YS", {}),
    ],
)
def test_seasons_follow_from_the_step(step: str, expected: dict[str, int]) -> None:
    dates = pd.date_range("1990-01-01", periods=200, freq=step, tz="Europe/Berlin", unit="us")
    seasons = find_seasons(dates.asi8)
    assert {season.name: season.steps for season in seasons} == expected
    if field := {"h": "hour", "D": "day_of_week", "B": "day_of_week", "MS": "month"}.get(step):
        phases = seasons[0].phases(dates.asi8)
        assert len({*zip(phases, getattr(dates, field), strict=True)}) == len({*phases})


def test_events_at_random_times_have_no_season() -> None:
    assert not find_seasons(np.random.default_rng(0).integers(0, 100 * DAY, 1_000))
