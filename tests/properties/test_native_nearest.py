"""The C steps of a search for the nearest items give the same results as NumPy's."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra.numpy import array_shapes, arrays

from tondo.features.compiled import native
from tondo.training.package.candidates import clusters, similarity

NUMBERS = st.sampled_from([0, 1, -1, 2.0**60, -(2.0**60)]) | st.floats(
    width=32, allow_nan=False, allow_infinity=False
)
MATRICES = arrays(np.float32, array_shapes(min_dims=2, max_dims=2, max_side=21), elements=NUMBERS)


def assert_same_without_c(module, function, *arguments):
    results = function(*arguments)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "native", None)
        assert [*map(list, results)] == [*map(list, function(*arguments))]


@given(MATRICES, st.data(), st.integers(0, 25))
def test_the_best_rows_and_their_scores(vectors, data, count):
    rows = np.int64(data.draw(st.lists(st.integers(0, len(vectors) - 1), unique=True)))
    assert_same_without_c(similarity, similarity.best_rows, vectors, rows, vectors[0], count)


@pytest.mark.parametrize("row", [-1, 3])
def test_a_row_outside_the_matrix_is_refused(row):
    vectors = np.ones((3, 2), np.float32)
    with pytest.raises(ValueError, match="no such row"):
        native.best_rows(vectors, np.int64([row]), vectors[0], 1)


@pytest.mark.parametrize("seed", range(40))
def test_the_clusters_to_scan(seed):
    random = np.random.default_rng(seed)
    total, width = random.integers(1, 200), random.integers(1, 20)
    offsets = random.normal(size=(50, width)) * random.choice([0, 0.01, 0.3, 3])
    unused = np.empty(0)
    layout = clusters.Clusters(
        centers=random.standard_normal((total, width), np.float32),
        covariance=np.float32(offsets.T @ offsets / 50),
        spreads=np.float32(random.lognormal(0, 0.5, total)),
        levels=unused,
        members=unused,
        codes=unused,
    )
    for risk in (0, 0.001, 0.02, 0.1):
        sizes = random.integers(1, 500, total)
        sizes[1:] *= random.random(total - 1) < random.random()  # as a filter empties clusters
        vector, count = random.standard_normal(width, np.float32), int(random.integers(1, 300))
        assert_same_without_c(clusters, replace(layout, risk=risk).choose, vector, count, sizes)
