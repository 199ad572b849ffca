"""Definitions that cannot mean what they say get a warning or an error."""

from __future__ import annotations

import operator
import random
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.features.durations import SCHEMA, SOURCE, view
from tondo.app.catalog.resources import resource_from_definition
from tondo.features.definitions.mistakes.dead_conditions import is_satisfiable
from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.errors import DefinitionError

N, K, HOUR = f.col("n"), f.col("k"), f.col("at").hour()


@pytest.mark.parametrize(
    ("definition", "words"),
    [
        (view(x=f.count().where(K == "a").where(K == "b")), "never true"),
        (view(x=f.mean((HOUR >= 22) & (HOUR < 6))), "never true"),
        (view(x=f.mean(HOUR > 23)), "from 0 to 23"),
        (view(x=f.mean((K != "a") | (K != "b"))), "never false"),
        (view(x=f.sum(f.when(N > 1, 1, f.when(N > 5, 2, 0)))), "never reaches the case (n > 5)"),
        (view(x=f.sum(f.when(N is None, 0, N))), "constant False"),
        (view(x=f.mean(operator.gt(N, None))), "result is always null"),
        (view(x=f.mean(N.clip(f.lit(None), 1))), "result is always null"),
        (view(replace(SOURCE, schema=SCHEMA | {"n": bool}), x=f.count(N)), "n is false"),
        (replace(view(), hop=f.hours(1)), "hop= has no effect"),
        (replace(SOURCE, lateness=f.days(1)), "lateness= has no effect"),
        (replace(SOURCE, partitions=4), "partitions= has no effect"),
    ],
)
def test_a_plan_warns(definition: Any, words: str) -> None:
    """Once for each mistake."""
    resource = resource_from_definition(definition)
    (warning,) = definition_warnings([(resource.address, resource.definition)])
    assert words in str(warning)


@pytest.mark.thorough
def test_comparisons_can_hold_exactly_if_some_value_satisfies_them() -> None:
    """The reference tries every value on a grid."""
    pick = random.Random(0)
    ops = [getattr(operator, name) for name in ("lt", "le", "gt", "ge", "eq", "ne")]
    for _ in range(1_000):
        tests = [(pick.choice(ops), pick.randrange(4), pick.random() < 0.5) for _ in range(3)]
        expected = any(all(op(n / 2, c) == r for op, c, r in tests) for n in range(-1, 8))
        assert is_satisfiable((op(N, c), r) for op, c, r in tests) == expected


@pytest.mark.parametrize(
    "define",
    [
        lambda: f.count().where(N > 1, N < 5),
        lambda: f.count().by("k", "n"),
        lambda: f.count() >> 1,
        lambda: N @ N,
        lambda: N >> 1,
        lambda: K.is_in(pd.DataFrame({"k": ["a"]})),
        lambda: f.lit(np.datetime64("2025-01-01", "ns")),
        lambda: replace(SOURCE, sequence=["n"]),
        lambda: f.Expect({1: N > 0}),
        lambda: f.Expect(daily=("1", "2")),
        lambda: f.FeatureService("s", ["v:*"], defaults={1: 0}),
    ],
)
def test_the_error_has_a_hint(define: Any) -> None:
    """None of these is a raw error, or accepted."""
    with pytest.raises(DefinitionError) as error:
        define()
    assert error.value.hint


def test_a_lag_of_none_is_no_lag() -> None:
    """A null lag would make query_time() null."""
    assert f.FeatureService("s", ["v:*"], lag=None) == f.FeatureService("s", ["v:*"])
