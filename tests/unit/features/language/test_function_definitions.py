"""Functions in views: their units, plan warnings and hints."""

from __future__ import annotations

import math
from contextlib import suppress
from datetime import timedelta
from itertools import product
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.durations import IDLE, LATE, NOW, value
from tests.support.features.functions import parse_example, run_example
from tondo.features import col, days, ref
from tondo.features.definitions.mistakes.features import feature_problems
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.language.units.conversion import Units
from tondo.features.offline.checks.constant_search import ConstantSearch, run_searches
from tondo.features.offline.checks.value_origins import TableScanner, ValueOrigin

DAY_S = 86_400
LATE_BY_N = f.sum(LATE).by("n")


@pytest.mark.parametrize(
    ("feature", "expected"),
    [
        (f.last(f.greatest(LATE, days(1))), 10 * DAY_S),
        (f.least(IDLE, days(1)), DAY_S),
        (f.coalesce(f.max(LATE).over(days(1)), days(2)) / days(1), 2),
        (ref("late").bins([0, days(7), days(30)]), 2),
        (ref("late").is_between(days(7), days(30)), True),
        (IDLE.round() / days(1), 100),
        ((IDLE**2) ** 0.5 / days(1), 100),
        (0.5 ** (IDLE / days(50)), 0.25),
        ((-IDLE / days(100)).exp(), math.exp(-1)),
        (f.atan2(IDLE, days(100)).degrees(), 45),
        (LATE_BY_N.values().mean() / days(1), 10),
        (LATE_BY_N.get(3) > days(7), True),
        (LATE_BY_N.get(4, default=days(1)), DAY_S),
        (LATE_BY_N.values().contains(days(10)), True),
        (LATE_BY_N.count_matches(days(10)), 1),
        (f.concat_list(IDLE, days(80)).variance(ddof=0).sqrt() / days(1), 10),
        (f.concat_list(IDLE, days(80)).sort().median() / days(1), 90),
        (f.last(col("k").lookup({"a": days(7)}, default=days(30)) < LATE), True),
        (f.last(col("k").lookup({"a": days(1)}, default=LATE)), DAY_S),
        (IDLE.lookup({days(100): "yes"}), "yes"),
        ((f.query_time() - f.last(col("at"), k=2)[0]) / days(1), 100),
        (f.greatest(ref("last"), f.query_time()).truncate("month") + days(1), NOW + timedelta(1)),
        ((f.last(f.lit("07/26")).parse_time("%m/%y") - f.query_time()) / days(1), 30),
    ],
)
def test_durations_keep_their_unit(feature: Any, expected: Any) -> None:
    """The payment was 100 days ago, and 10 days late."""
    assert value(feature) == expected


@pytest.mark.parametrize(
    "expr",
    [
        (col("n") * days(1)).exp(),
        2 ** (col("n") * days(1)),
        col("n").bins([days(1)]),
        f.least(col("n"), days(1)),
    ],
)
def test_a_duration_next_to_a_plain_number_gets_a_warning(expr: f.Expr) -> None:
    units = Units({"n": "int"})
    units.convert_all("v", {"x": expr}, ["x"])
    assert "microseconds" in str(units.findings["x"].warnings[0])


@pytest.mark.parametrize(
    ("code", "warning"),
    [
        ("s.replace('[0-9]+', '')", "use replace_all"),
        ("t.quarter() == 0", "from 1 to 4"),
        ("n.bins([1, 2]) > 2", "from 0 to 2"),
        ("t.weekday().lookup({7: 'Sunday'})", "Monday is 0"),
    ],
)
def test_a_likely_mistake_gets_a_warning(code: str, warning: str) -> None:
    assert warning in "".join(map(str, feature_problems(parse_example(code))))


def test_the_examples_get_no_warning() -> None:
    codes = [code for function in FUNCTIONS.values() for code in function.examples]
    assert not [text for code in codes for text in feature_problems(parse_example(code))]


def test_the_search_for_typos_compares_whole_elements_of_lists() -> None:
    table = TableScanner("t", {"s": "str"}, lambda _: [pa.table({"s": ["red wine", None]})])
    search = ConstantSearch(
        "contains", [ValueOrigin(col("s").split(), table)], {"red": None, "win": None}
    )
    run_searches([search])
    assert search.missing == {"win": "wine"}


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("x.sum()", "sum(col('x'))"),
        ("x.sum().over(days(1))", "Aggregate first"),
        ("xs.std()", "stddev()"),
        ("x.round(digits=2)", "round(2)"),
        ("s.exp()", "a number"),
        ("s[0]", "substring"),
        ("xs['a']", "int index"),
        ("xs.values()", ".by("),
        ("x.bins([2, 1])", "[18, 30, 65]"),
        ("x.bins(1, 2)", "bins(["),
        ("greatest('a', 'b')", "col('a')"),
        ("s.lookup({1: 2})", "Cast"),
        ("s.replace({'a': 'b'})", "lookup"),
        ("s.matches('(?=a)')", "RE2"),
        ("s.extract('a', 1)", "parentheses"),
        ("s.json_field('a[*]')", "one field"),
        ("t.truncate('days')", "'day'"),
        ("t.truncate(days(7))", "'week'"),
        ("s.parse_time('yyyy-MM-dd')", "%Y-%m-%d"),
        ("s.parse_time('%Y-%M-%d')", "%m"),
        ("s.parse_time('%I:%M')", "%H"),
        ("s.parse_time('%F', 'Berlin')", "Europe/Berlin"),
        ("t.strftime('%c')", "%Y"),
    ],
)
def test_a_mistake_gets_a_hint(code: str, hint: str) -> None:
    with pytest.raises(f.DefinitionError) as error:
        run_example(code)
    assert hint in error.value.hint


@pytest.mark.parametrize(
    "op",
    [op for op, function in FUNCTIONS.items() if not function.builder.__name__.startswith("_")],
)
def test_wrong_arguments_raise_only_definition_errors(op: str) -> None:
    builder = FUNCTIONS[op].builder
    function = getattr(col("x") if "." in builder.__qualname__ else f, builder.__name__)
    values = [
        None,
        -1,
        math.nan,
        "a",
        [],
        [1, "a"],
        {1: []},
        dict,
        np.zeros(2),
        np.array(1),
        days(1),
        NOW,
        col("y"),
    ]
    for count in range(3):
        for args in product(values, repeat=count):
            with suppress(f.DefinitionError):
                function(*args)
