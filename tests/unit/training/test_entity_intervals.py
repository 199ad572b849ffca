"""Intervals and significance tests for spines in which entities recur."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from scipy import stats

from tests.support.training.learnable_flights import flights_model
from tondo import features as f
from tondo.training import Spine
from tondo.training.evaluation_page.numbers import bootstrap_margins, paired_difference
from tondo.training.package.answer import Answer
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes
from tondo.training.scoring.paired import jackknife_groups, significance_margin, with_entities

VISITS = f.Source(
    "visits", table="lake.visits", event_time="at", schema={"user": int, "at": "time"}
)
LABEL = f.Label(VISITS, f.count(), within=f.days(60), on="user")
MODEL = flights_model(answer="value", metric="", spine=Spine(VISITS, every=f.days(7), label=LABEL))
WEEKS = 16


@pytest.mark.parametrize("users", [6, 100, 1_000])
def test_margins_match_a_t_interval_over_the_entities(users):
    """Each user has the same error every week, so independent rows would give a quarter of it."""
    errors, user = np.random.default_rng(0).random(users), np.tile(np.arange(users), WEEKS)
    expected = pytest.approx(stats.t.ppf(0.975, users - 1) * stats.sem(errors), rel=0.25)
    table, answer = pa.table({"user": user}), Answer("value")
    rows = with_entities(MODEL, table, Outcomes(user * 0.0, errors[user]))
    perfect = replace(rows, score=rows.label)
    assert bootstrap_margins(rows, answer)["mae"] == expected
    assert paired_difference(rows, perfect, answer, "mae")[1] == expected
    pair = Predictions(rows, answer), Predictions(perfect, answer)
    assert significance_margin("mae", *pair, jackknife_groups(MODEL, table), 0.025) == expected
    assert bootstrap_margins(rows.take(user == 0), answer)["mae"] is None


@pytest.mark.parametrize("days", [7, 28, 200])
def test_a_margin_covers_the_luck_of_the_days(days):
    """The second model's error depends on the day, so independent rows would give a tenth of it."""
    errors, day = np.random.default_rng(1).random(days), np.repeat(np.arange(days), 100)
    perfect, rows = (Outcomes(day * 0.0, score) for score in (day * 0.0, errors[day]))
    margin = paired_difference(perfect, rows, Answer("value"), "mae", day * int(f.days(1)))[1]
    assert margin == pytest.approx(stats.t.ppf(0.975, days - 1) * stats.sem(errors), rel=0.25)


def test_the_queries_of_an_entity_stay_whole_and_separate():
    """Every query has a recall of exactly 1, unless it is merged with its copy."""
    row = np.arange(120)
    rows = Outcomes(row % 2 * 1.0, row % 2 * 1.0, group=row // 2, entity=row // 6)
    assert bootstrap_margins(rows, Answer("ranking"), ["recall_1"]) == {"recall_1": 0}
