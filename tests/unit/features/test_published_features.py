"""Of 150 features from published projects, these can be written directly and agree with pandas.

The features are numbered, and defined in ``tests/support/features/published/``. Only their ideas
come from the projects: the code and the generated data are our own.
"""

from __future__ import annotations

import importlib
from datetime import timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.pandas_comparison import assert_matches, create_lake, join, read_online
from tondo.features.labels.engine import label_rows

NUMBERS = {
    "fraud_handbook": range(1, 7),
    "feast": range(7, 14),
    "chronon": range(14, 27),
    "tecton": range(27, 57),
    "hopsworks": range(57, 79),
    "featuretools": range(79, 90),
    "home_credit": range(90, 113),
    "instacart": range(113, 135),
    "m5": range(135, 151),
}
LABELS = {26}
"""These are never served, and have their own test."""
NOT_DIRECT = {
    44: "Editing the maps and records of a request: needs a Python function of their JSON.",
    69: "A sentence model's embedding: needs a Python function or a derived table.",
    78: "A graph network's embedding: as for 69.",
    122: "The mean size of the orders with an item: a line does not see the rest of its order.",
    123: "The lengths of an item's runs of consecutive orders: needs state from event to event.",
    129: "A user's current run of orders with an item: depends on the orders without it.",
    132: "How often one item replaced another: needs pairs of lines from consecutive orders.",
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", NUMBERS)
def test_joined_and_served_values_agree_with_pandas(name: str, tmp_path: Path) -> None:
    project = importlib.import_module(f"tests.support.features.published.{name}").project
    assert {each.number for each in project.expectations} == {*NUMBERS[name]} - {
        *NOT_DIRECT,
        *LABELS,
    }
    plan, lake = project.plan(), create_lake(project.frames)
    joined = join(plan, lake, project.spine, tmp_path)
    served = read_online(plan, lake, project.spine)
    failures = []
    for each in project.expectations:
        try:
            assert_matches(joined[each.ref], served[each.ref], each.values, each.tolerance)
        except AssertionError as error:
            failures.append(f"feature {each.number} ({each.ref}): {error}")
    assert not failures, "\n".join(failures)


@pytest.mark.thorough
def test_label_that_sums_the_following_week_agrees_with_pandas() -> None:
    from tests.support.features.published.chronon import project, purchases

    label = f.Label(purchases, f.sum(f.col("amount")), within=f.days(7), on="user")
    events, week = project.frames[purchases], timedelta(days=7)
    rows = project.spine[["user", "time"]].drop_duplicates()
    expected = [
        events.amount[(events.user == user) & events.time.between(time, time + week, "left")].sum()
        if time + week <= events.time.max()
        else None
        for user, time in rows.itertuples(index=False)
    ]
    labels = label_rows(label, pa.table(rows), create_lake(project.frames), time_column="time")
    assert_matches(labels.values.to_pylist(), labels.values.to_pylist(), expected)


@pytest.mark.parametrize(
    ("joined", "served", "expected", "message"),
    [
        ([None, None], [None, None], [None, None], "too uniform"),
        ([1, None, 1], [1, None, 1], [1, None, 1], "too uniform"),
        ([1.0, 2.0], [1.0, 2.0], [1.0, 2.000001], "joined"),
        ([1.0, 2.0, 0.0], [1.0, 2.0, 0.0], [1.0, 2.0, None], "joined"),
        ([[1], [2]], [[1], [2]], [[1], [2, 3]], "joined"),
        ([1.0, 2.0], [1.0 + 2e-16, 2.0], [1.0, 2.0], "served"),
    ],
)
def test_wrong_or_uniform_values_fail_the_comparison(
    joined: list[Any], served: list[Any], expected: list[Any], message: str
) -> None:
    with pytest.raises(AssertionError, match=message):
        assert_matches(joined, served, expected)
