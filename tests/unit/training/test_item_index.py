"""The index of items, against a search that compares every item."""

from __future__ import annotations

import math
import sys

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.training.item_indexes import SAME_SHELF, candidate_plan, index_of
from tondo.features import days, ref
from tondo.features.errors import BadInput, DamagedData
from tondo.training.package.candidates.index import MAX_EXACT_ITEMS
from tondo.training.package.candidates.index_file import decode_index, encode_index

PLAIN, FILTERED = candidate_plan(), candidate_plan(SAME_SHELF)
# Sums of these cancel and tie, which float32 gets wrong.
VECTORS = st.lists(st.sampled_from([0, 1, -1, 0.5, 3, 2**24, -(2**24)]), min_size=5, max_size=5)
SHELVES = st.sampled_from([0, 1, None])


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.tuples(VECTORS, SHELVES), max_size=30),
    st.lists(st.tuples(VECTORS, SHELVES, st.integers(1, 4)), min_size=3, max_size=6),
    st.sets(st.integers(0, 30), max_size=2),
    st.sampled_from([PLAIN, FILTERED]),
)
def test_a_small_index_is_exact(items, queries, exclude, plan):
    vectors = np.reshape([vector for vector, _ in items], (-1, 5))
    index = decode_index(plan, encode_index(index_of(plan, vectors, [s for _, s in items])))
    for query, shelf, count in queries:
        scores = [
            (key, float(np.float32(math.fsum(a * b for a, b in zip(vector, query, strict=True)))))
            for key, (vector, own) in enumerate(items)
            if key not in exclude and (plan is PLAIN or (own == shelf and own is not None))
        ]
        nearest = index.search(np.float32(query), count, [shelf] * (plan is FILTERED), exclude)
        assert [*nearest.items()] == sorted(scores, key=lambda pair: -pair[1])[:count]


def test_rounding_does_not_hide_the_nearest_item():
    for position in range(3):
        index = index_of(PLAIN, [[0.25, 0, 0], np.roll([2**25, 0.5, -(2**25)], position)])
        assert index.search(np.ones(3), 1, [], ()) == {1: 0.5}


def test_a_filter_can_take_a_list():
    plan = candidate_plan(ref("page:shelves").contains(ref("product:shelf")))
    index = index_of(plan, np.ones((24, 2)), np.arange(24) % 3)
    for shelves, keys in (([2], [2, 5]), ((1, 2), [1, 2]), ([], []), (None, [])):
        assert [*index.search(np.ones(2), 2, [shelves], ())] == keys


def test_a_query_of_another_length_is_refused():
    index = index_of(PLAIN, np.eye(3))
    with pytest.raises(BadInput, match="has 1 values, but the items' have 3"):
        index.search(np.ones(1), 2, [], ())
    assert index.search(np.float32([np.nan]), 2, [], ()) == {}  # a user without an embedding


def test_only_a_large_index_needs_faiss(monkeypatch):
    monkeypatch.setitem(sys.modules, "faiss", None)
    assert index_of(PLAIN, np.ones((MAX_EXACT_ITEMS, 2))).search(np.ones(2), 1, [], ()) == {0: 2}
    with pytest.raises(BadInput, match="50,001 items needs FAISS") as caught:
        index_of(PLAIN, np.ones((MAX_EXACT_ITEMS + 1, 2)))
    assert "pip install" in caught.value.hint


def test_only_the_content_decides_the_fingerprint():
    renamed = candidate_plan(name="other", lag=days(1), clock="replay", max_staleness=days(2))
    assert renamed.index_id == PLAIN.index_id
    assert candidate_plan(ref("product:shelf") < ref("page:shelf")).index_id == FILTERED.index_id
    others = [candidate_plan(ref("product:shelf") > n) for n in (0, 1)]
    others += [PLAIN, FILTERED, candidate_plan(metric="cosine")]
    assert len({plan.index_id for plan in others}) == len(others)


def test_a_large_index_survives_its_file():
    vectors = np.random.default_rng(0).normal(size=(MAX_EXACT_ITEMS + 1, 5))
    content = encode_index(built := index_of(PLAIN, vectors))
    index = decode_index(PLAIN, content)
    assert index.approximate
    assert 0 <= index.vectors.ctypes.data - content.address < content.size
    for query in vectors[:5]:
        assert index.search(query, 50, [], ()) == built.search(query, 50, [], ())
    assert index.search(np.zeros(5), 2, [], {0}) == {1: 0, 2: 0}
    with pytest.raises(DamagedData):
        decode_index(PLAIN, content[:-100])


@pytest.mark.thorough
def test_a_large_index_of_equal_vectors_finds_enough():
    index = index_of(PLAIN, np.ones((MAX_EXACT_ITEMS + 1, 4)))
    assert [*index.search(np.ones(4), 200, [], ()).values()] == [4] * 200


SHAPES = {
    "no structure": lambda x, random: x,
    "far from zero": lambda x, random: x / np.arange(1, 17) + 5,
    "long tail": lambda x, random: x * random.lognormal(0, 1, (len(x), 1)),
    "tight clusters": lambda x, random: x[random.integers(40, size=len(x))] + x / 20,
    "duplicates": lambda x, random: x[random.integers(3_000, size=len(x))],
}


@pytest.mark.thorough
@pytest.mark.parametrize("shape", SHAPES)
def test_recall_holds_with_filters_and_exclusions(shape):
    random = np.random.default_rng(1)
    vectors = SHAPES[shape](random.normal(size=(120_000, 16)), random).astype(np.float32)
    shelves = np.int64(vectors[:, 0] > np.median(vectors[:, 0]))  # one is far from many queries
    shelves[::10_000] = 2
    index = index_of(candidate_plan(ref("product:shelf") >= ref("page:shelf")), vectors, shelves)
    assert index.approximate
    queries = np.vstack([random.normal(size=(20, 16)), vectors[:20]]).astype(np.float32)
    for shelf, seen in ((0, 0), (1, 0), (0, 1_000), (2, 0)):
        recalls, rows = [], np.flatnonzero(shelves >= shelf)
        for query, scores in zip(queries, np.float64(queries) @ vectors.T, strict=True):
            best = rows[np.argsort(-scores[rows])][: seen + 200]
            keys = [*index.search(query, 200, [shelf], {*best[:seen].tolist()})]
            assert len(keys) == len(best) - seen
            assert (shelves[keys] >= shelf).all()
            recalls.append(np.mean(scores[keys] >= scores[best[-1]] - 1e-9))
        assert np.mean(recalls) >= (1 if shelf == 2 else 0.95), (shelf, seen)
