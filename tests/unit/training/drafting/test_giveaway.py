"""The one test for a column that gives an outcome away, on generated data."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

from tests.support.training.drafting.events import run_init
from tests.support.training.drafting.structure import days
from tondo.training.drafting.screen.giveaway import gives_away, prediction_errors


def test_errors_are_those_of_least_squares_in_each_bin():
    random = np.random.default_rng(0)
    values, outcomes = random.normal(1e6, 3, 300), random.normal(size=(300, 2))
    bins = random.integers(0, 5, 300)
    design = np.column_stack([np.eye(5)[bins], np.eye(5)[bins] * (values - 1e6)[:, None]])
    hat = design @ np.linalg.pinv(design)
    expected = ((outcomes - hat @ outcomes) ** 2).sum(axis=1) / (1 - hat.diagonal())
    np.testing.assert_allclose(prediction_errors(values, outcomes, bins), expected, rtol=1e-6)


@pytest.mark.parametrize("count", [20, 100, 1_000])
@pytest.mark.parametrize("tail", [0.1, 1.5])
def test_a_total_beats_the_difference_of_its_parts_and_their_cause_does_not(count, tail):
    for seed in range(20):
        random = np.random.default_rng(seed)
        rate = 20 * random.lognormal(0, tail, count)
        earlier, later = random.poisson(rate, (2, count)).astype(float)
        verdicts = [
            gives_away(*(prediction_errors(column, earlier + sign * later) for sign in (1, -1)))
            for column in (earlier + later, rate, earlier)
        ]
        assert verdicts == [True, False, False], seed


def test_a_status_that_reveals_the_last_event_is_left_out(tmp_path):
    random = np.random.default_rng(0)
    rate, end = random.gamma(6, 3, 400), random.uniform(50, 600, 400)
    who = np.arange(400).repeat(random.poisson(rate))
    at = random.uniform(0, 300, len(who))
    orders = pd.DataFrame({"customer_id": who, "ordered_at": days(at)})[at < end[who]]
    customers = pd.DataFrame({"customer_id": range(400), "loyalty": rate, "is_active": end > 300})
    tables = {"orders": pa.table(orders.reset_index(drop=True)), "customers": pa.table(customers)}
    text = (
        run_init(tmp_path, "--predict churn --next 30d", **tables) / "definitions.py"
    ).read_text()
    assert [f'f.col("{name}")' in text for name in ("loyalty", "is_active")] == [True, False]
