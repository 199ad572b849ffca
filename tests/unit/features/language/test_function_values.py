"""Functions of numbers, strings and lists agree with independent implementations."""

from __future__ import annotations

import json
import math
import random
import re
import statistics
from fractions import Fraction
from typing import Any

import mpmath
import polars as pl
import pytest

import tondo.features as f
from tests.support.features.functions import ERROR, evaluate
from tondo.features.algebra.collections import format_map_key

X, Y = f.col("x"), f.col("y")
PX, PY = pl.col("x"), pl.col("y")
RNG = random.Random(1)
NUMBERS = [0.5, 1.5, -2.5, 2.675, 1e-12, *(round(RNG.gauss(0, 3), 3) for _ in range(100))]
LISTS = [None, *(RNG.choices([None, *NUMBERS[:12]], k=RNG.randrange(12)) for _ in range(200))]
TEXTS = ["", "a", "é😀 b", "ab12  cd345", "a.b.", "me@example.org", "x\ny"]


@pytest.mark.parametrize(
    "name",
    [
        "exp",
        "expm1",
        "log1p",
        "log10",
        "sin",
        "cos",
        "tan",
        "arcsin",
        "arccos",
        "arctan",
        "tanh",
        "radians",
        "degrees",
        "sign",
    ],
)
def test_functions_of_a_number_agree_with_mpmath(name: str) -> None:
    with mpmath.workdps(40):
        expected = [_real(getattr(mpmath, name.replace("arc", "a"))(x)) for x in NUMBERS]
    assert evaluate(getattr(X, name)(), x=("float", NUMBERS)) == _approx(expected, rel=1e-15, abs=0)


@pytest.mark.parametrize(
    ("expr", "reference"),
    [(X**Y, mpmath.power), (f.atan2(X, Y), mpmath.atan2), (X.log(Y), mpmath.log)],
)
def test_functions_of_two_numbers_agree_with_mpmath(expr: f.Expr, reference: Any) -> None:
    xs, ys = NUMBERS[1:], NUMBERS[:-1]
    with mpmath.workdps(40):
        expected = [*map(_real, map(reference, xs, ys))]
    assert evaluate(expr, x=("float", xs), y=("float", ys)) == _approx(expected, rel=1e-15, abs=0)


def _approx(value: Any, **tolerance: float) -> Any:
    if isinstance(value, list):
        return [_approx(each, **tolerance) for each in value]
    return pytest.approx(value, **tolerance) if isinstance(value, float) else value


def _real(number: Any) -> float | None:
    return None if number.imag else float(number.real)


@pytest.mark.parametrize(
    ("expr", "reference"),
    [
        (X.round(2), PX.round(2)),
        (round(X), PX.round()),
        (X.round(1, "half_away_from_zero"), PX.round(1, "half_away_from_zero")),
        (f.greatest(X, Y), pl.max_horizontal(PX, PY)),
        (f.least([X, Y, 1]), pl.min_horizontal(PX, PY, 1)),
        (f.coalesce(X, Y), pl.coalesce(PX, PY)),
        (f.concat_list(X, Y), pl.concat_list(PX, PY)),
        (X.is_between(0.5, Y, "right"), PX.is_between(0.5, PY, "right")),
        (X.bins([0.5, 1.5]), (PX >= 0.5).cast(int) + (PX >= 1.5).cast(int)),
        (X.lookup({0.5: 9, 1.5: None}, default=X), PX.replace({0.5: 9, 1.5: None})),
    ],
)
def test_rounding_and_choices_agree_with_polars(expr: f.Expr, reference: pl.Expr) -> None:
    xs, ys = [*NUMBERS, None, None], [None, *NUMBERS, None]
    expected = pl.DataFrame({"x": xs, "y": ys}).select(reference).to_series().to_list()
    assert evaluate(expr, x=("float", xs), y=("float", ys)) == expected


def _per_list(statistic: pl.Expr) -> pl.Expr:
    return PX.list.eval(statistic).list.first().fill_nan(None)


@pytest.mark.parametrize(
    ("expr", "reference"),
    [
        *(
            (getattr(X, name)(), getattr(PX.list, name)())
            for name in ("sum", "mean", "min", "max", "median", "sort", "reverse", "drop_nulls")
        ),
        (X.stddev(), PX.list.std()),
        (X.variance(ddof=0), PX.list.var(ddof=0)),
        (X.quantile(0.9), _per_list(pl.element().quantile(0.9, "linear"))),
        *(
            (getattr(X, name)(bias=bias), _per_list(getattr(pl.element(), name)(bias=bias)))
            for name in ("skew", "kurtosis")
            for bias in (True, False)
        ),
        (X.n_unique(), PX.list.drop_nulls().list.n_unique()),
        (X.unique(), PX.list.drop_nulls().list.unique(maintain_order=True)),
        (X.sort(descending=True), PX.list.sort(descending=True)),
        (X.count_matches(0.5), PX.list.count_matches(0.5)),
        (X.contains(0.5), PX.list.contains(0.5)),
        (X[-3], PX.list.get(-3, null_on_oob=True)),
        (X.slice(-4, 2), PX.list.slice(-4, 2)),
        (X.tail(3), PX.list.tail(3)),
    ],
)
def test_list_functions_agree_with_polars(expr: f.Expr, reference: pl.Expr) -> None:
    expected = (
        pl.DataFrame({"x": LISTS}, {"x": pl.List(pl.Float64)})
        .select(reference)
        .to_series()
        .to_list()
    )
    assert evaluate(expr, x=("list<float>", LISTS)) == [
        _approx(each, rel=1e-9, abs=1e-11) for each in expected
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("spread", [0, 6, 40, 900])
def test_sums_and_means_are_rounded_once(spread: int) -> None:
    """The lists fill more than one block. Short ones often have a mean between two floats."""
    rng = random.Random(spread)
    lists = [
        [math.ldexp(rng.gauss(1, 1), rng.randint(0, spread)) for _ in range(rng.randint(1, 12))]
        for _ in range(6_000 if spread < 40 else 1_000)
    ]
    assert evaluate(X.sum(), x=("list<float>", lists)) == [
        float(sum(map(Fraction, each))) for each in lists
    ]
    assert evaluate(X.mean(), x=("list<float>", lists)) == [*map(statistics.mean, lists)]
    assert all(evaluate(X.contains(X[-1]), x=("list<float>", lists)))


@pytest.mark.parametrize(
    ("expr", "dtype", "value", "expected"),
    [
        (X.sum(), "list<float>", [1e308, 1e308, -1e308], 1e308),
        (X.mean(), "list<float>", [math.inf, -math.inf], math.nan),
        (X.sum(), "list<int>", [2**62, 2**62], ERROR),
        (X.sum(), "list<int>", [2**62, 2**62, -1], 2**63 - 1),
        (X.stddev(), "list<float>", [0.1] * 3, 0.0),
        (X.max(), "list<float>", [1.0, math.nan], math.nan),
        (X.exp(), "float", 710.0, math.inf),
        (X**3, "float", -1e200, -math.inf),
        (X**-1, "int", 0, None),
        (X.log(10), "int", 1_000, 3.0),
        (X.round(2), "float", 1e308, 1e308),
        (X.round(-1, "half_away_from_zero"), "int", -25, -30),
        (X.bins([1]), "float", math.nan, None),
        (X.fill_nan(0), "float", math.nan, 0.0),
        (f.least(1, X, 0), "float", math.nan, math.nan),
        (X.lookup({"a": 1}, default=0), "str", None, None),
        (X.matches("^(a+)+$"), "str", "a" * 100 + "b", False),
        (X.replace_all("(?P<n>[0-9]+)", "$$${n}0"), "str", "é1", "é$10"),
        (f.geo_distance(0, X, 0, -X), "float", 1e308, math.nan),
    ],
)
def test_edge_cases(expr: f.Expr, dtype: str, value: Any, expected: Any) -> None:
    assert repr(evaluate(expr, x=(dtype, [value]))) == repr([expected])


@pytest.mark.parametrize(
    ("dtype", "key"), [("bool", True), ("int", -3), ("time", 10**15), ("float", 1e22), ("str", "é")]
)
def test_get_finds_the_keys_that_aggregations_write(dtype: str, key: Any) -> None:
    maps = [{"other": 1, format_map_key(key): 2}, {"other": 1}]
    assert evaluate(X.get(Y), x=("map<str,int>", maps), y=(dtype, [key] * 2)) == [2, None]


@pytest.mark.parametrize(
    "pattern", [r"(\d+)", r"@(\w+)\.", "(a)|b", "(.)", "(x*)", r"(\b)", "($)", "^(.)", "(?i)(A)"]
)
def test_patterns_agree_with_re(pattern: str) -> None:
    regex, x = re.compile(pattern, re.ASCII), ("str", TEXTS)
    matches = [*map(regex.search, TEXTS)]
    assert evaluate(X.matches(pattern), x=x) == [*map(bool, matches)]
    assert evaluate(X.extract(pattern), x=x) == [match and match[1] for match in matches]
    assert evaluate(X.extract_all(pattern), x=x) == [
        [m[0] for m in regex.finditer(t)] for t in TEXTS
    ]
    assert evaluate(X.replace_all(pattern, r"<\1>"), x=x) == [regex.sub(r"<\1>", t) for t in TEXTS]


@pytest.mark.parametrize("path", ["a.b[1]", "$.a.b.1", "['a'].b[-1]"])
def test_json_fields_agree_with_json(path: str) -> None:
    values = [True, -1, 0.1, 10**30, [1, None], {"é": 1.5}]
    documents = [json.dumps({"a": {"b": [0, value]}}) for value in ('é"', *values)]
    text, *others = evaluate(X.json_field(path), x=("str", documents))
    assert (text, [*map(json.loads, others)]) == ('é"', values)
    without = ["", "{", "[]", '{"a": 1}', '{"a": {"b": [0, null]}}', '"\\ud800"', "[" * 5_000]
    assert set(evaluate(X.json_field(path), x=("str", without))) == {None}
