"""The kernels of the statistics equal their algebras for any intervals, and round correctly."""

from __future__ import annotations

import functools
import math
import random
from types import SimpleNamespace
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.history import same
from tondo.features.algebra.compiled import compile_aggregation, to_input_values
from tondo.features.algebra.exact import rounded_ratio
from tondo.features.algebra.pairs import pack_columns, pack_pair
from tondo.features.batch import product_sums
from tondo.features.batch.big_integers import BigIntegers, round_quotient
from tondo.features.batch.queries import Intervals
from tondo.features.language.aggregation_kinds import KINDS

X, N, MS = f.col("x"), f.col("n"), f.milliseconds(1)
EXTREMES = [math.nan, math.inf, -math.inf, 1.7976931348623157e308, -1e300, 5e-324, -3e-310]
SPECS = [
    *(f.median(X), f.quantile(X, 0.3).over(f.events(99)), f.approx_quantiles(X, [0, 0.3, 1])),
    *(f.mode(X), f.mode(N), f.first(N, k=2, distinct=True), f.last(X, k=4, distinct=True)),
    *(f.slope(X, N), f.cov(X, X), f.corr(X, N), f.skew(X, bias=False), f.kurtosis(X)),
    *(f.decayed_mean(X, MS), f.decayed_sum(X, MS), f.decayed_sum(N, 9 * MS)),
]


@pytest.mark.sampled
@pytest.mark.parametrize("spec", SPECS, ids=lambda spec: spec.kind)
def test_kernels_accept_intervals_in_any_order(
    spec: f.Aggregation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither starts nor ends ascend, some intervals are empty, and entities span blocks."""
    monkeypatch.setattr(product_sums, "_BLOCK_ROWS", 8)
    slot = compile_aggregation("feature", spec, {"x": "float", "n": "int"}, None)
    for seed, size in enumerate([0, 1, 30, 30, 60, 60, 120, *[900] * 2 * (spec.kind == "median")]):
        rng = np.random.default_rng(seed)
        entities, times = np.sort(rng.integers(0, 4, size)), np.arange(size) * 17_001 - 200_000
        first, end = np.sort(rng.integers(0, 11, (2, size)), axis=0) + 10 * entities
        columns = {
            "x": pa.array(rng.choice([0, 1, *rng.normal(size=20), *EXTREMES * (seed % 2)], size)),
            "n": pa.array(rng.choice([0, 1, -3, 2**63 - 1, -(2**63)], size)),
        }
        inputs = slot.take(columns, size)
        values: Any = SimpleNamespace(
            intervals=Intervals(first, end, 40),
            column=inputs.values,
            entities=entities,
            times=times,
            query_times=times.max(initial=0) + rng.integers(0, 1_100_000, 40),
        )
        values.in_order = functools.partial(lambda each: each, values)
        row_values = to_input_values(inputs, slot.dtype)
        for query, actual in enumerate(
            KINDS[slot.spec.kind].kernel(slot, values).values.to_pylist()
        ):
            partial = slot.inner.empty()
            for event in np.flatnonzero((first <= query) & (query < end)):
                partial = slot.inner.add(partial, row_values[event], (int(times[event]), 0, None))
            expected = slot.inner.finish(partial)
            if slot.decay:
                expected = slot.decay(expected, int(values.query_times[query]))
            assert repr(actual) == repr(expected), (seed, query)


def to_column(numbers: list[int]) -> BigIntegers:
    """Splits integers into signed digits."""
    shifts = range(0, max(number.bit_length() for number in numbers) + 1, 26)
    digits = [[(abs(n) >> s) % 2**26 * (-1 if n < 0 else 1) for n in numbers] for s in shifts]
    return BigIntegers(np.array(digits))


@pytest.mark.parametrize("exponent", [0, 970, -1_076, -1_100, -1_128, -5_000])
def test_quotients_near_a_tie_are_rounded_correctly(exponent: int) -> None:
    """Quotients are on, or just beside, the midpoint of two floats."""
    rng = random.Random(exponent)
    divisors = [rng.getrandbits(rng.choice([3, 30, 45, 70, 200, 2_000])) + 1 for _ in range(500)]
    dividends = [
        rng.choice([1, -1]) * divisor * (rng.getrandbits(55) | 1) + rng.randint(-1, 1)
        for divisor in divisors
    ]
    actual = round_quotient([to_column(dividends)], [to_column(divisors)], exponent)
    pairs = zip(dividends, divisors, strict=True)
    assert same(actual.tolist(), [rounded_ratio(a, b, exponent) for a, b in pairs])


def test_packed_pairs_keep_their_order() -> None:
    """Rows and columns have the same bytes, which break ties in windows of events."""
    floats = [math.nan, -math.inf, -1.5, -0.0, 5e-324, math.inf]
    pairs = [(y, x) for y in floats for x in (-(2**63), -1, 0, 2**63 - 1)]
    packed = pack_columns(*map(pa.array, zip(*pairs, strict=True))).to_pylist()
    assert packed == [pack_pair(y, x, ("float", "int")) for y, x in pairs] == sorted(set(packed))
