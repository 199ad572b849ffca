"""Cells that are packed by column have the same bytes as states built one event at a time."""

from __future__ import annotations

import math
import random
import struct
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.engines import OPTIONS, events, view
from tests.support.features.staged_tail import reference_cells
from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.exact import normalize
from tondo.features.algebra.view import valid_events
from tondo.features.batch.cells import suffixes
from tondo.features.batch.cells.encoding import encode_big_integers, encode_integers
from tondo.features.batch.hashing import hash_rows
from tondo.features.batch.view_test import events_table
from tondo.features.language import aggregations
from tondo.features.online.loading import tail_cells

X, N, S = f.col("x"), f.col("n"), f.col("s")
OTHER_NAN = struct.unpack("<d", struct.pack("<Q", 0xFFF8_0000_0000_0123))[0]
EDGES = [sign * 2**bits + step for bits in range(63) for sign in (1, -1) for step in (-1, 0, 1)]


def assert_same_cells(definition: f.FeatureView, rows: list[dict[str, Any]], cut: int) -> None:
    """Compares ``tail_cells`` with the reference."""
    table = valid_events(events_table(definition.source, rows), definition.source)
    expected = reference_cells(definition, table, cut)
    assert list(tail_cells.tail_cells(definition, table, cut)) == expected


def write_integers(*numbers: int) -> bytes:
    """Encodes integers with the row-wise writer."""
    out = BinaryWriter()
    for number in numbers:
        out.integer(number)
    return out.done()


def random_events(seed: int, count: int) -> list[dict[str, Any]]:
    """Generates events of large and small entities, with many ties. Odd seeds add NaNs."""
    rng = random.Random(seed)
    special_floats = [math.nan, OTHER_NAN, math.inf, -math.inf, 1e-30] if seed % 2 else []
    return [
        {
            "a": "k" * rng.randrange(3),
            "b": int(rng.expovariate(0.2)) - 2,
            "x": rng.choice([None, -0.0, 0.1, -0.1, rng.gauss(0, 99), *special_floats]),
            "n": rng.choice([None, 1, -1, rng.choice(EDGES)]),
            "flag": rng.choice([None, True, False]),
            "s": rng.choice([None, "", "u", "é", "z" * 200]),
            "vector": rng.choice([None, [], [-0.0, None], [math.nan], [rng.gauss(0, 1)]]),
            "tags": rng.choice([None, [], ["a"], ["é", ""]]),
            "seq": rng.choice([None, -1, 300]),
            "at": rng.randrange(-8, 8) * 2_500 + rng.choice([0, 0, 0, 1]),
            "known": rng.choice([18_000, 18_001]),
        }
        for _ in range(count)
    ]


@given(rows=events(), cut=st.integers(-13_000, 50_000), options=OPTIONS)
def test_every_aggregation_has_the_reference_bytes(
    rows: list[dict[str, Any]], cut: int, options: dict[str, Any]
) -> None:
    """Including future events, failures, lists and extreme numbers."""
    # Which of two tied NaNs is stored depends on the order of events; the next test covers that.
    rows = [row if row["x"] == row["x"] else row | {"x": math.nan} for row in rows]
    assert_same_cells(view(**options), rows, cut)


@pytest.mark.thorough
@pytest.mark.parametrize(("seed", "sequence"), [(0, None), (1, None), (2, "seq"), (3, "s")])
def test_block_sizes_do_not_change_the_bytes(
    monkeypatch: pytest.MonkeyPatch, seed: int, sequence: str | None
) -> None:
    """Many entities are split into blocks, entries into batches, and hot entities use states."""
    monkeypatch.setattr(tail_cells, "_PACK_EVENTS", 400)
    monkeypatch.setattr(tail_cells, "_HOT_ENTITY_EVENTS", 60)
    monkeypatch.setattr(suffixes, "_BATCH_ENTRIES", 150)
    kinds = [f.min(X), f.max(X), f.max(S), f.max(f.col("at")), f.variance(X), f.distinct(X)]
    kinds += [f.first(X), f.first(X, k=3), f.last(X, k=20), f.top_k(N, k=2), f.sum(N * 4)]
    features = dict(view().features)
    for index, kind in enumerate(kinds):
        features |= {f"by_{index}": kind.by("s"), f"recent_{index}": kind.over(20_000).by("flag")}
    definition = replace(view(sequence=sequence), features=features)
    # top_k keeps NaNs with different bits in order of arrival, so the reference needs time order.
    rows = sorted(random_events(seed, 1_000), key=lambda row: row["at"])
    assert_same_cells(definition, rows, 19_000)


@pytest.mark.parametrize("has_retractions", [False, True])
def test_retractions_have_the_reference_bytes(has_retractions: bool) -> None:
    """A block is packed by column only if it has no retractions."""
    features = {"count": f.count(), "sum": f.sum(X).over(9_000), "mean": f.mean(N)}
    source = replace(view().source, before_image="flag", stream="log.changes")
    rows = [row for row in random_events(1, 400) if has_retractions or not row["flag"]]
    assert_same_cells(replace(view(), source=source, features=features), rows, 19_000)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("aggregation", "limit"),
    [
        (f.count().by("n"), aggregations.MAX_GROUPS),
        (f.histogram(N), aggregations.MAX_HISTOGRAM_ENTRIES),
        (f.distinct(N), aggregations.MAX_DISTINCT_VALUES),
    ],
)
def test_maps_overflow_just_above_their_limit(aggregation: Any, limit: int) -> None:
    """The first hop's suffix has one entry too many, and the second is exactly full."""
    rows = [
        {"a": "p", "b": 0, "n": n, "at": min(n, 1 + n % 9) * 1_000, "known": 10_000}
        for n in range(limit + 1)
    ]
    assert_same_cells(replace(view(), features={"map": aggregation.over(12_000)}), rows, 11_000)


def test_integers_are_encoded_correctly_at_every_size_boundary() -> None:
    """Both alone, where small numbers take a shortcut, and in one column."""
    numbers = [*EDGES, 2**63 - 1, -(2**63)]
    expected = [write_integers(number) for number in numbers]
    assert encode_integers(np.array(numbers)).to_pylist() == expected
    assert [encode_integers(np.array([number]))[0].as_py() for number in numbers] == expected


@pytest.mark.parametrize("digit_count", [1, 2, 3, 5, 16, 17, 20])
def test_big_integers_are_encoded_like_python_integers(digit_count: int) -> None:
    """With carries, trailing zeros and both signs."""
    rng, shape = np.random.default_rng(digit_count), (digit_count, 3_000)
    digits = rng.choice(EDGES[:-6], shape) * (rng.random(shape) < 2 / (digit_count + 2))
    totals = [sum(digit << 26 * i for i, digit in enumerate(row)) for row in digits.T.tolist()]
    assert encode_big_integers([*digits]).to_pylist() == [*map(write_integers, totals)]
    scaled = [write_integers(*normalize(total, -70)) for total in totals]
    assert encode_big_integers([*digits], -70).to_pylist() == scaled


@given(st.lists(st.text("ab\0é", max_size=30), min_size=1))
def test_the_hash_of_a_string_does_not_depend_on_its_neighbors(strings: list[str]) -> None:
    """Otherwise, tasks would send one key to different buckets."""
    hashes = hash_rows([pa.array(["skipped", *strings])[1:]]).tolist()
    assert hashes == [hash_rows([pa.array([string])])[0] for string in strings]
    assert len(set(hashes)) == len(set(strings))
