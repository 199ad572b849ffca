"""The steps of a search for the nearest items give what plain NumPy gives."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra.numpy import array_shapes, arrays

from tests.support.interpreted import interpreted
from tondo.training.package.candidates import similarity
from tondo.training.package.candidates.clusters import Clusters

NUMBERS = st.sampled_from([0, 1, -1, 2.0**60, -(2.0**60)]) | st.floats(
    width=32, allow_nan=False, allow_infinity=False
)
MATRICES = arrays(np.float32, array_shapes(min_dims=2, max_dims=2, max_side=21), elements=NUMBERS)


def exact_scores(vectors, vector):
    """Adds in four lanes of float64, and the remaining columns to the first."""
    sums, in_lanes = np.zeros((4, len(vectors))), len(vector) // 4 * 4
    for column, products in enumerate((vectors * vector.astype(np.float64)).T):
        sums[column % 4 if column < in_lanes else 0] += products
    with np.errstate(over="ignore"):
        return ((sums[0] + sums[1]) + (sums[2] + sums[3])).astype(np.float32)


def assert_best_rows(vectors, rows, count):
    scores = exact_scores(vectors[rows], vectors[0])
    order = np.lexsort((rows, -scores))[:count]
    best, best_scores = similarity.best_rows(vectors, rows, vectors[0], count)
    assert (best.tolist(), best_scores) == (rows[order].tolist(), scores[order].tolist())


def rank_clusters(layout, vector, count, sizes):
    """Returns the clusters that have items, best first, and the risk of stopping before each."""
    means = exact_scores(layout.centers, vector).astype(np.float64)
    variance = exact_scores(layout.covariance, vector) @ vector.astype(np.float64)
    deviations = layout.spreads.astype(np.float64) * np.sqrt(abs(variance)) + 1e-30

    def count_above(score):
        z = np.minimum((score - means) / deviations, 6)
        return np.where(z < 6, sizes / (1 + np.exp(z * (1.6 + 0.07 * z * z))), 0)

    order = np.argsort(-means)
    low = means[order[: sizes[order].cumsum().searchsorted(2 * count) + 1][-1]]
    high = (means + 4 * deviations)[sizes > 0].max()
    for _ in range(4):
        middle = (low + high) / 2
        low, high = (middle, high) if count_above(middle).sum() > count else (low, middle)
    order = np.argsort((low - means) / deviations, kind="stable")
    order = order[sizes[order] > 0]
    remaining = count_above(low)[order[::-1]].cumsum()[::-1]
    return order, remaining / remaining[0]


def random_clusters(random, total):
    width, unused = random.integers(1, 20), np.empty(0)
    offsets = random.normal(size=(50, width)) * random.choice([0, 0.01, 0.3, 3])
    return Clusters(
        centers=random.standard_normal((total, width), np.float32),
        covariance=np.float32(offsets.T @ offsets / 50),
        spreads=np.float32(random.lognormal(0, 0.5, total)),
        levels=unused,
        members=unused,
        codes=unused,
    )


def random_query(random, layout):
    total, width = layout.centers.shape
    sizes = random.integers(1, 500, total)
    sizes[1:] *= random.random(total - 1) < random.random()  # as a filter empties clusters
    return random.standard_normal(width, np.float32), int(random.integers(1, 300)), sizes


@given(MATRICES, st.data(), st.integers(0, 25))
def test_the_best_rows_and_their_scores(vectors, data, count):
    rows = np.int64(data.draw(st.lists(st.integers(0, len(vectors) - 1), unique=True)))
    assert_best_rows(vectors, rows, count)


@pytest.mark.parametrize("shape", [(4_096, 3), (4_097, 3), (3, 4_097)])
def test_the_best_of_many_or_long_rows_with_ties(shape):
    random = np.random.default_rng(0)
    assert_best_rows(np.float32(random.integers(1, 4, shape)), random.permutation(shape[0]), 3_000)


@pytest.mark.parametrize("row", [-1, 3])
def test_a_row_outside_the_matrix_is_refused(row):
    vectors = np.ones((3, 2), np.float32)
    with pytest.raises(ValueError, match="no such row"):
        similarity.best_rows(vectors, np.int64([0] * 70 + [row]), vectors[0], 1)


def test_a_vector_of_another_length_is_refused():
    with pytest.raises(ValueError, match="does not fit"):
        similarity.best_rows(np.ones((3, 2), np.float32), np.int64([2]), np.ones(3, np.float32), 1)


@pytest.mark.parametrize("seed", range(40))
def test_the_clusters_to_scan(seed):
    random = np.random.default_rng(seed)
    layout = random_clusters(random, random.integers(1, 200) if seed else 5_000)
    for risk in (0, 0.001, 0.02, 0.1):
        vector, count, sizes = query = random_query(random, layout)
        order, risks = rank_clusters(layout, *query)
        actual_order, actual_risks = layout.rank(*query)
        assert actual_order.tolist() == order.tolist()
        np.testing.assert_allclose(actual_risks, risks, rtol=1e-9)
        least = sizes[order].cumsum().searchsorted(10 * count) + 1
        order = order[: max(least, (risks >= risk).sum())]
        chosen, scores = replace(layout, risk=risk).choose(*query)
        assert chosen.tolist() == order.tolist()
        assert scores.tobytes() == exact_scores(layout.centers[order], vector).tobytes()


@pytest.mark.parametrize("short", range(5))
def test_arrays_that_do_not_fit_the_clusters_are_refused(short):
    random = np.random.default_rng(0)
    layout = random_clusters(random, 9)
    vector, _, sizes = random_query(random, layout)
    inputs = [layout.centers, layout.covariance, layout.spreads, sizes, vector]
    inputs[short] = inputs[short][:-1]
    with pytest.raises(ValueError, match="do not fit"):
        similarity.choose_clusters(*inputs, 1, 10, 0.1)


@pytest.mark.parametrize("seed", range(10))
def test_the_interpreted_source_gives_the_same_bits(seed):
    random = np.random.default_rng(seed)
    layout = random_clusters(random, 80)
    vector, count, sizes = random_query(random, layout)
    inputs, rows = (layout.centers, layout.covariance, layout.spreads), random.permutation(80)

    def bits(module):
        chosen = module.choose_clusters(*inputs, sizes, vector, count, 10 * count, 0.01)
        best, scores = module.best_rows(layout.centers, rows, vector, 30)
        return [array.tobytes() for array in (*chosen, best)], repr(scores)

    assert bits(interpreted(similarity)) == bits(similarity)
