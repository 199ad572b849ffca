"""A formula with durations means the same, however it is split into features."""

from __future__ import annotations

import math
import random
from datetime import timedelta
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.four_events import AT, ROWS, value, view

NUMBERS = [
    ("f.sum(x)", 16.0), ("f.count()", 4), ("f.slope(x, t)", 2.6), ("f.last(n)", 2),
    ("(f.sum(gap) / 86_400)", 3.0), ("(f.sum(gap) / 3_600)", 72.0),
    ("(f.sum(x) / f.sum(gap) * days(1))", 16 / 3),
    ("f.last((-gap / days(7)).exp() * x)", 9 * math.exp(-1 / 7)),
    ("(f.variance(n * gap) / days(1) ** 2)", 64 / 3),
    ("(f.cov(n * gap, n * hours(1)) / (days(1) * hours(1)))", 64 / 3),
    ("f.slope(n * gap, n * hours(1))", 24.0),
    ("(f.last(n * gap, k=3).variance() / (0.5 * days(2) ** 2))", 32 / 3),
    ("f.last((-gap ** 2 / (2 * hours(12) ** 2)).exp())", math.exp(-2)),
    ("(f.sum(gap).sqrt() / days(3) ** 0.5)", 1.0), ("(f.sum(gap) * (2 / days(1)))", 6.0),
]  # fmt: skip
INTERVALS = [
    ("(now - f.first(t))", timedelta(4)),
    ("f.mean(gap)", timedelta(1)),
    ("(f.last(t) - f.first(t))", timedelta(3)),
    ("f.last(n * hours(5))", timedelta(hours=10)),
    ("f.mean(gap ** 2).sqrt()", timedelta(1)),
    ("(f.sum(gap) ** 3 / days(3) ** 2)", timedelta(3)),
    ("f.last(n * hours(1), k=3).median()", timedelta(hours=2)),
    ("f.sum(gap).by('n').values().max()", timedelta(2)),
    ("f.sum(n * hours(1)).by('s').get('a')", timedelta(hours=11)),
]
DURATIONS = [("days(1)", timedelta(1)), ("days(7)", timedelta(7)), ("hours(3)", timedelta(hours=3))]
Formula = tuple[str, str, Any]
"""The composed code, the code with references, and the value in Python."""


def generate(rng: random.Random, parts: dict[str, str], depth: int, is_length: bool) -> Formula:
    def leaf(choices: list[Any]) -> Formula:
        code, result = rng.choice(choices)
        return code, code, result

    def number() -> Formula:
        return generate(rng, parts, depth - 1, False)

    def length() -> Formula:
        return generate(rng, parts, depth - 1, True)

    def ratio() -> Formula:
        return combine("/", *rng.sample([length(), leaf(DURATIONS + INTERVALS)], 2))

    def combine(op: str, a: Formula, b: Formula) -> Formula:
        name = f"part{len(parts)}"
        parts[name] = f"{a[1]} {op} {b[1]}"
        return f"({a[0]} {op} {b[0]})", f"f.ref({name!r})", eval(f"a[2] {op} b[2]")

    if depth <= 0:
        return leaf(INTERVALS if is_length else NUMBERS)
    if is_length:
        op = rng.choice("+*/")
        return combine(op, length(), leaf(DURATIONS) if op == "+" else ratio())
    other = number() if rng.random() < 0.8 else leaf([("1e6", 1e6), ("1000", 1000), ("2", 2)])
    return combine(rng.choice("**//+"), *rng.sample([ratio(), other], 2))


@pytest.mark.thorough
def test_generated_formulas_equal_their_parts_and_timedelta_arithmetic() -> None:
    rng = random.Random(0)
    for _ in range(100):
        parts: dict[str, str] = {}
        composed, split, expected = generate(rng, parts, rng.randint(1, 3), False)
        values = view(composed=composed, split=split, **parts).test(ROWS, AT)
        assert values["composed"] == pytest.approx(expected, rel=1e-6, abs=0), composed
        assert values["split"] == pytest.approx(values["composed"], rel=1e-12, abs=0), composed


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("f.sum(x) / (f.sum(gap) / days(1)) / 1e6", 16 / 3e6),
        ("f.sum(x) / days(1) * f.sum(gap)", 48),
        ("f.last(gap / days(1) * 1e6)", 1e6),
        ("f.sum(gap) / 86_400 * days(1) / hours(1)", 72),
        ("f.mean(gap) * (f.slope(x, t) * (f.sum(gap) / days(1))) / days(1)", 7.8),
    ],
)
def test_factors_are_not_conversions(code: str, expected: float) -> None:
    assert value(code) == pytest.approx(expected)


def test_a_conversion_by_hand_is_refused() -> None:
    with pytest.raises(f.TondoError, match="unit-mismatch"):
        value("(now - f.ref('seen')) / days(1) * 1e6", seen="f.last(t)")
    with pytest.raises(f.DefinitionError, match="ambiguous"):
        value("f.sum(gap) * 1_000 / days(1)")
