"""Columns that know the outcome are named; those that are only good are not."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import pytest
from sklearn import datasets

from tondo.training.checks.leaks import describe_leak

ROWS = 2_000
RANDOM = np.random.default_rng(3)
HAPPENED = RANDOM.random(ROWS) < 0.3
AMOUNT = RANDOM.gamma(2.0, 20.0, ROWS)
NOTHING = np.full(ROWS, np.nan)

PLANTED = {
    "the same as a number": (HAPPENED, HAPPENED * 1.0),
    "the opposite": (HAPPENED, 1.0 - HAPPENED),
    "a status that follows": (HAPPENED, np.where(HAPPENED, 7.0, RANDOM.integers(0, 6, ROWS))),
    "filled in afterwards": (HAPPENED, np.where(HAPPENED, AMOUNT, np.nan)),
    "emptied afterwards": (HAPPENED, np.where(HAPPENED, np.nan, AMOUNT)),
    "an amount that is paid back": (HAPPENED, np.where(HAPPENED, AMOUNT, 0.0)),
    "days until the end, at most 52": (
        HAPPENED,
        np.where(HAPPENED, RANDOM.integers(1, 52, ROWS), 52),
    ),
    "another unit": (AMOUNT, AMOUNT * 1.19),
    "rounded": (AMOUNT, AMOUNT.round(-1)),
    "with some noise": (AMOUNT, AMOUNT + RANDOM.normal(0, 1, ROWS)),
}


@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_leak_is_found(name: str) -> None:
    """By its values, or by whether it is filled in."""
    outcome, values = PLANTED[name]
    assert "of the outcome" in describe_leak(
        "it", values.astype(float), outcome[:, None].astype(float)
    )


def test_an_id_that_grows_with_the_outcome_is_found() -> None:
    """As in a table that was put together class by class; in another order it says nothing."""
    ids, outcome = np.arange(ROWS, dtype=float), np.sort(HAPPENED)[:, None].astype(float)
    assert "looks like a unique ID" in describe_leak(
        "id", ids, outcome + 0.5 * RANDOM.random((ROWS, 1)), is_id=True
    )
    assert describe_leak("id", ids, HAPPENED[:, None].astype(float), is_id=True) == ""


@pytest.mark.parametrize(
    "load", [datasets.load_iris, datasets.load_wine, datasets.load_breast_cancer,
             datasets.load_diabetes, datasets.load_digits]
)  # fmt: skip
def test_good_columns_are_no_leaks(load: Callable[..., tuple[np.ndarray, np.ndarray]]) -> None:
    """In public tables, some columns tell classes apart very well."""
    table, target = load(return_X_y=True)
    outcome = (
        target[:, None] if load is datasets.load_diabetes else target[:, None] == np.unique(target)
    )
    assert [describe_leak("it", column, outcome.astype(float)) for column in table.T] == [
        ""
    ] * table.shape[1]
