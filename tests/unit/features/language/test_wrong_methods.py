"""Mistakes in the feature language raise DefinitionError with a hint that works."""

from __future__ import annotations

import copy
import pickle
from datetime import datetime
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.durations import ROW, value
from tondo.features import col, when
from tondo.features.values.frozen import structural_key

X = col("n")


@pytest.mark.parametrize(
    ("subject", "name", "hint"),
    [
        (X, "between", "is_between("),
        (X + 1, "fillnull", "fill_null"),
        (f.ref("a"), "isin", "is_in"),
        (f.query_time(), "hours", "hour"),
        (f.lit(1), "count", "count(col("),
        (f.count(), "were", "where"),
        (f.count(), "fillnull", "fill_null"),
        (when(X > 1), "otherwise", ".then("),
        (when(X > 1).then(1), "otherwize", "otherwise"),
    ],
)
def test_a_wrong_method_gets_a_hint(subject: Any, name: str, hint: str) -> None:
    """The error is an AttributeError too, so probing, copying and pickling still work."""
    with pytest.raises(f.DefinitionError) as error:
        getattr(subject, name)
    assert hint in pickle.loads(pickle.dumps(error.value)).hint
    assert not hasattr(subject, name)
    assert structural_key(pickle.loads(pickle.dumps(copy.deepcopy(subject)))) == structural_key(
        subject
    )


@pytest.mark.parametrize(("low", "high", "case"), [(1, 2, 1), (1, 5, 2), (4, 5, 3)])
def test_the_first_true_case_wins(low: int, high: int, case: int) -> None:
    """The column is 3."""
    cases = when(high < X).then(1).when(low < X).then(2).otherwise(3)
    assert value(f.last(cases)) == case


@pytest.mark.parametrize(
    ("mistake", "hint"),
    [
        (lambda: when(X > 1).then(1) + 1, "otherwise"),
        (lambda: value(when(X > 1).then(1)), "otherwise"),
        (lambda: value(f.last(col("at").cast(float))), ".cast(int) / 1e6"),
        (lambda: value(f.last(col("at") + f.days(10**7))), "shorter"),
        (lambda: f.count().over(86_400_000), "days(1) if it is in milliseconds"),
        (lambda: f.count().over(30 * 86_400), "days(30) if it is in seconds"),
    ],
)
def test_a_mistake_gets_a_hint(mistake: Any, hint: str) -> None:
    """Instead of Python's error, or a hint that leads to another mistake."""
    with pytest.raises(f.DefinitionError) as error:
        mistake()
    assert hint in error.value.hint


def test_the_hints_for_casts_work() -> None:
    """From a time to seconds, and back."""
    seconds = col("at").cast(int) / 1e6
    assert value(f.last(seconds)) == ROW["at"].timestamp()
    assert value(f.last((seconds * 1e6).floor().cast(int).cast(datetime))) == ROW["at"]


def test_a_set_of_texts_has_one_order() -> None:
    """Otherwise each process would give the view another fingerprint."""
    assert structural_key(X.is_in(set("hgfedcba"))) == structural_key(X.is_in(list("abcdefgh")))
