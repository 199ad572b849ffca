"""How often the paired gates hold an ordinary retraining, and how often they miss a real loss.

Rows share their day's shock and their store's level, so they are far from independent.
"""

from __future__ import annotations

from datetime import datetime
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.training.learnable_flights import flights_model
from tondo.features.durations import DAY
from tondo.training import Gates, Label, Spine
from tondo.training.gates.comparison import noise_margin
from tondo.training.gates.parts import worse_part
from tondo.training.gates.promotion import Hold, decide
from tondo.training.package.answer import Answer
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes

pytestmark = pytest.mark.thorough

ROWS_PER_DAY = [3] * 20 + [10] * 8 + [30] * 2 + [150]
LARGEST, STORES, TEST_DAYS, RUNS = len(ROWS_PER_DAY) - 1, 3, 20, 100
SALES = f.Source(
    "sales", table="lake.sales", event_time="ts", schema={"ts": datetime, "store": int}
)
SPINES = {
    "days": Spine(SALES, label="sold"),
    "stores": Spine(SALES, label=Label(SALES, f.count(), within=f.hours(1), on="store")),
}


def retraining(seed):
    """Fits each city on 60 days, and again 20 days later. Each city has three stores."""
    rng, days = np.random.default_rng(seed), 80 + TEST_DAYS
    city = np.tile(np.repeat(np.arange(len(ROWS_PER_DAY)), ROWS_PER_DAY), days)
    day = np.repeat(np.arange(days), sum(ROWS_PER_DAY))
    store = city * STORES + rng.integers(STORES, size=len(city))
    weather, shock = rng.normal(size=(2, days, len(ROWS_PER_DAY)))[:, day, city]
    price, noise = rng.normal(size=(2, len(city)))
    level = rng.normal(size=store.max() + 1)[store]
    label = price + weather + noise + (shock + level + rng.normal(size=days)[day]) / 2
    inputs, scores = np.column_stack([np.ones(len(city)), price, weather]), np.zeros((2, len(city)))
    for each in range(len(ROWS_PER_DAY)):
        is_city = city == each
        for score, start in zip(scores, (20, 0), strict=True):
            rows = is_city & (start <= day) & (day < start + 60)
            score[is_city] = inputs[is_city] @ np.linalg.lstsq(inputs[rows], label[rows])[0]
    times, test = day * DAY + rng.integers(DAY, size=len(day)), day >= 80
    table = pa.table({"ts": pa.array(times[test], pa.timestamp("us", "UTC")), "store": store[test]})
    return SimpleNamespace(
        table=table,
        label=label[test],
        new=scores[0, test],
        old=scores[1, test],
        city=city[test],
        day=day[test] - 80,
        store=store[test],
    )


def damage(run, rows, is_affected, loss=0.12):
    """Biases the affected rows until the MAE of ``rows`` is ``loss`` above the champion's."""
    limit = (1 + loss) * np.abs(run.old - run.label)[rows].mean()
    while np.abs(run.new - run.label)[rows].mean() < limit:
        run.new[rows & is_affected] += 0.02


def is_held(run, unit, gate):
    """Both gates allow 2%: the MAE is about 1."""
    gates = Gates(max_loss=0.02, each_segment=0.02, significance=0.01)
    model = flights_model(
        answer="value", metric="mae", spine=SPINES[unit], segments=["city"], gates=gates
    )
    new, old = (Predictions(Outcomes(run.label, s), Answer("value")) for s in (run.new, run.old))
    if gate == "segment":
        segments = {f"city={k}": np.flatnonzero(run.city == k) for k in np.unique(run.city)}
        return bool(worse_part(model, run.table, np.arange(len(run.label)), new, old, segments))
    metrics = [{"mae": each.metric("mae")} for each in (new, old)]
    decision = decide(
        *metrics, gates, "mae", margin=lambda name: noise_margin(model, run.table, new, old, name)
    )
    return isinstance(decision, Hold)


@pytest.mark.parametrize("gate", ["segment", "overall"])
@pytest.mark.parametrize("unit", ["days", "stores"])
def test_an_ordinary_retraining_is_rarely_held(unit, gate):
    """At a level of 1%, more than 4 holds in 100 have a probability of 0.3%."""
    assert sum(is_held(retraining(seed), unit, gate) for seed in range(RUNS)) <= 4


@pytest.mark.parametrize("gate", ["segment", "overall"])
@pytest.mark.parametrize("unit", ["days", "stores"])
def test_a_loss_of_12_percent_is_held_even_if_few_days_or_stores_cause_it(unit, gate):
    held_count = 0
    for run in map(retraining, range(RUNS)):
        rows = run.city == LARGEST if gate == "segment" else run.city >= 0
        damage(run, rows, run.day < 2 if unit == "days" else run.store == LARGEST * STORES)
        held_count += is_held(run, unit, gate)
    assert held_count >= 95
