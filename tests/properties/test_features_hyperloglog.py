"""Registers: one estimate whatever the order and split, as far off as they say."""

from __future__ import annotations

import math

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from librt.vecs import vec
from mypy_extensions import i64

from tests.support.features.oracle import register_and_rank
from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.hyperloglog import (
    RANK_COUNT,
    REGISTER_COUNT,
    HyperLogLog,
    estimate,
)
from tondo.features.algebra.interface import Partial
from tondo.features.batch.distinct import approx_distinct
from tondo.features.batch.queries import Intervals
from tondo.features.errors import DamagedData

SKETCH = HyperLogLog()
ORDER = (0, 0, None)
VALUES = st.one_of(st.integers(-5, 5), st.text(max_size=3), st.floats(), st.booleans())


def sketched(values: list[object]) -> Partial:
    """A partial of values, one after another."""
    partial = SKETCH.empty()
    for value in values:
        partial = SKETCH.add(partial, value, ORDER)
    return partial


def of_numbers(numbers: range) -> Partial:
    """A partial of whole numbers, put together from a thousand at a time."""
    registers = np.zeros(REGISTER_COUNT, dtype=np.uint8)
    for number in numbers:
        register, rank = register_and_rank(number)
        registers[register] = max(registers[register], rank)
    return SKETCH.read(BinaryReader(written(registers.tobytes())))


def written(data: bytes) -> bytes:
    """Bytes as a partial is stored."""
    out = BinaryWriter()
    out.raw(data)
    return out.done()


@given(left=st.lists(VALUES, max_size=30), right=st.lists(VALUES, max_size=30))
def test_order_and_split_change_no_byte(left: list[object], right: list[object]) -> None:
    """The bytes of all values at once, in any order, are those of two parts merged."""
    whole = sketched([*left, *right])
    assert SKETCH.merge(sketched(left), sketched(right)) == whole
    assert sketched([*right[::-1], *left, *right]) == whole
    out = BinaryWriter()
    SKETCH.write(whole, out)
    assert SKETCH.read(BinaryReader(out.done())) == whole


@given(values=st.lists(st.integers(0, 400), max_size=300))
def test_a_few_values_are_counted_nearly_exactly(values: list[int]) -> None:
    """Below some hundred values hardly two share a register."""
    exact = len(set(values))
    assert abs(SKETCH.finish(sketched(list(values))) - exact) <= 1 + exact // 20


@pytest.mark.sampled
@pytest.mark.parametrize("size", [5_000, 30_000, 200_000])
def test_many_values_are_counted_within_the_error(size: int) -> None:
    """Within four standard errors of 1.6 %, also where every register is taken."""
    found = SKETCH.finish(of_numbers(range(size)))
    assert abs(found / size - 1) < 4 * 1.04 / math.sqrt(REGISTER_COUNT)


@pytest.mark.parametrize(("seed", "different"), [(0, 5), (1, 500), (2, 50_000)])
def test_a_join_estimates_each_query_like_a_sketch_of_its_events(seed: int, different: int) -> None:
    """Events enter and leave in any order, so a register also falls back to a lower rank."""
    rng, queries = np.random.default_rng(seed), 30
    values = rng.integers(different, size=12_000)
    first, end = np.sort(rng.integers(queries + 1, size=(2, len(values))), axis=0)
    registers, ranks = np.array([register_and_rank(value) for value in values.tolist()]).T
    expected = []
    for query in range(queries):
        sketch, covers = np.zeros(REGISTER_COUNT, np.int64), (first <= query) & (query < end)
        np.maximum.at(sketch, registers[covers], ranks[covers])
        expected.append(estimate(vec[i64](np.bincount(sketch, minlength=RANK_COUNT).tolist())))
    found = approx_distinct(Intervals(first, end, queries), pa.array(values))
    assert found.values.to_pylist() == expected


def test_the_estimate_grows_with_every_register() -> None:
    """From nothing to all registers full, and a value there is always above none."""
    rest = [0] * (RANK_COUNT - 2)
    found = [estimate(vec[i64]([REGISTER_COUNT - n, n, *rest])) for n in range(REGISTER_COUNT + 1)]
    assert (found[0], found[1]) == (0, 1)
    assert (np.diff(found) >= 0).all()


@pytest.mark.parametrize(
    "data",
    [
        b"\0",
        b"\x05\0\x01\x04\0\x01",
        b"\x05\0\x01\x05\0\x01",
        b"\xff\xff\x01",
        b"\x05\0\x00",
        b"\x05\0\x36",
        bytes(REGISTER_COUNT),
        b"\x36" * REGISTER_COUNT,
        b"\x01\0\x01" * (REGISTER_COUNT // 3 + 1),
    ],
    ids=["torn", "disorder", "twice", "no register", "no rank", "rank", "none", "ranks", "long"],
)
def test_other_bytes_are_damage(data: bytes) -> None:
    """Bytes that no sketch writes are refused, so that equal sketches are equal bytes."""
    with pytest.raises(DamagedData):
        SKETCH.read(BinaryReader(written(data)))
