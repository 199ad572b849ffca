"""Approximate search with FAISS: scans 4-bit codes of the items in the most promising clusters.

Unlike a graph, this is built in seconds and keeps its recall under a filter. It is stored as plain
arrays, so that no file depends on a version of FAISS or reaches its parser.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from tondo.features.errors import BadInput
from tondo.features.system.extras import module_install_hint
from tondo.training.package.arrays import Ints, Matrix

LEVELS = 16
_CLUSTER_RECALL, _RECALL = 0.98, 0.97
"""What calibration demands of the choice of clusters, and of the whole search."""
_QUERIES = 64
_SAMPLES_PER_CLUSTER = 64
_BATCH_ROWS = 16_384


@dataclass(frozen=True, slots=True, eq=False)
class Clusters:
    """The compressed vectors, and the effort that finding the ``count`` nearest ones takes.

    Attributes:
        centers: Each cluster's center, relative to the mean of the vectors.
        levels: For each dimension, the distances from a center that a code can stand for.
        members: Each item's cluster.
        codes: Each item's levels, two in a byte.
        scanned: How many items' codes are scanned.
        shortlist: How many of them are then compared exactly.
    """

    centers: Matrix
    levels: Matrix
    members: NDArray[np.uint16]
    codes: NDArray[np.uint8]
    count: int
    scanned: int
    shortlist: int


class Subset(NamedTuple):
    """The items that pass a filter: a bit for each item, and their number in each cluster."""

    bits: NDArray[np.uint8]
    sizes: Ints


class ClusterSearch:
    """Searches in the calling thread. Threads may share it. FAISS keeps a copy of the codes."""

    def __init__(self, clusters: Clusters) -> None:
        self.clusters, self._faiss = clusters, _import_faiss(len(clusters.members))
        faiss, (count, width) = self._faiss, clusters.centers.shape
        self.sizes = np.bincount(clusters.members, minlength=count)
        self._centers = faiss.IndexFlatIP(width)
        self._centers.add(clusters.centers)
        plain = faiss.IndexIVFPQ(self._centers, width, count, width, 4, faiss.METRIC_INNER_PRODUCT)
        faiss.copy_array_to_vector(clusters.levels.ravel(), plain.pq.centroids)
        order = np.argsort(clusters.members, kind="stable")
        for number, rows in enumerate(np.split(order, self.sizes.cumsum()[:-1])):
            codes = clusters.codes[rows]
            plain.invlists.add_entries(number, len(rows), *map(faiss.swig_ptr, (rows, codes)))
        plain.is_trained, plain.ntotal = True, len(order)
        self.faiss_index = faiss.IndexIVFPQFastScan(plain)
        self.faiss_index.orig_invlists = None
        plain.reset()

    def subset(self, mask: NDArray[np.bool_]) -> Subset:
        """Prepares the marked items for ``shortlist``."""
        sizes = np.bincount(self.clusters.members.compress(mask), minlength=len(self.sizes))
        return Subset(np.packbits(mask, bitorder="little"), sizes)

    def shortlist(self, vector: Matrix, count: int, subset: Subset | None = None) -> Ints:
        """Returns sorted rows that include most of the ``count`` nearest to a non-zero vector."""
        faiss, clusters = self._faiss, self.clusters
        vector, depth = vector / np.abs(vector).max(), max(1, count / clusters.count)
        sizes, scores = subset.sizes if subset else self.sizes, clusters.centers @ vector
        order = np.argsort(-scores)
        order = order[sizes[order] > 0]
        length = math.ceil(clusters.shortlist * depth)
        # Only items that pass count as effort, since a filter may exclude all the near clusters.
        scanned = max(length, clusters.scanned * math.sqrt(depth))
        order = order[: sizes[order].cumsum().searchsorted(scanned) + 1]
        options = faiss.SearchParametersIVF()
        options.nprobe = len(order)
        options.sel = _selector = subset and faiss.IDSelectorBitmap(subset.bits)  # kept alive
        rows = np.empty(length, np.int64)
        arrays = order, scores[order], np.empty(length, np.float32), rows
        self.faiss_index.search_preassigned_c(
            1, faiss.swig_ptr(vector), length, *map(faiss.swig_ptr, arrays), False, options
        )
        return np.sort(rows[rows >= 0])


def build_search(vectors: Matrix, count: int) -> ClusterSearch | None:
    """Returns a calibrated search, or None if only an exact one is accurate enough."""
    faiss, random = _import_faiss(len(vectors)), np.random.default_rng(0)
    is_nonzero = vectors.any(1)
    if count * 16 > is_nonzero.sum():
        return None
    search = ClusterSearch(_compress(faiss, vectors, random))
    clusters = search.clusters
    # Users' vectors are unknown here. They may resemble the items', or point anywhere.
    like_items = vectors[random.choice(np.flatnonzero(is_nonzero), _QUERIES)]
    queries = np.vstack([like_items, random.standard_normal(like_items.shape, np.float32)])
    _, nearest = faiss.knn(queries, vectors, count, faiss.METRIC_INNER_PRODUCT)
    order = np.argsort(-queries @ clusters.centers.T)
    items_before = np.empty_like(order)
    np.put_along_axis(items_before, order, search.sizes[order].cumsum(1) - search.sizes[order], 1)
    efforts = np.take_along_axis(items_before, clusters.members[nearest], 1).reshape(2, -1)
    scanned = int(np.quantile(efforts, _CLUSTER_RECALL, axis=1).max()) + 1

    def recall(query: Matrix, rows: Ints) -> float:
        """Compares scores, because items with equal vectors are equally good."""
        lowest = exact_scores(vectors[rows], query).min()
        scores = exact_scores(vectors[search.shortlist(query, count)], query)
        return min(1, int((scores >= lowest).sum()) / count)

    length = 2 * count
    while length * 8 <= len(vectors):
        search.clusters = replace(clusters, count=count, scanned=scanned, shortlist=length)
        if np.reshape([*map(recall, queries, nearest)], (2, -1)).mean(1).min() >= _RECALL:
            return search
        length += length // 2
    return None


def exact_scores(vectors: Matrix, vector: Matrix) -> Matrix:
    """Returns inner products that depend on neither the machine nor the other rows."""
    scores: Matrix = (vectors * vector.astype(np.float64)).sum(1).astype(np.float32)
    return scores


def _compress(faiss: Any, vectors: Matrix, random: np.random.Generator) -> Clusters:
    (total, width), mean = vectors.shape, vectors.mean(0, dtype=np.float64).astype(np.float32)
    count = math.isqrt(total)
    batches = np.array_split(vectors, total // _BATCH_ROWS + 1)
    # Long vectors win most searches, so they need the finest clusters and levels.
    weights = np.concatenate([np.square(b - mean, dtype=float).sum(1) for b in batches]) + 1e-100
    rows = random.choice(total, count * _SAMPLES_PER_CLUSTER, p=weights / weights.sum())
    sample, kmeans = vectors[rows] - mean, faiss.Kmeans(width, count, niter=8)
    kmeans.train(sample)
    centers, sample = kmeans.centroids, sample[: 256 * LEVELS]
    quantizer = faiss.ProductQuantizer(width, width, 4)
    quantizer.train(sample - centers[kmeans.assign(sample)[1]])
    levels = np.sort(faiss.vector_to_array(quantizer.centroids).reshape(width, LEVELS))
    members, codes = [], []
    for batch in batches:
        members.append(kmeans.assign(batch - mean)[1].astype(np.uint16))
        offsets = batch - mean - centers[members[-1]]
        # With one dimension per code, this is several times faster than the quantizer's own search.
        steps = np.zeros(offsets.shape, np.uint8)
        for boundary in (levels[:, 1:] + levels[:, :-1]).T.copy() / 2:
            steps += offsets > boundary
        steps = np.pad(steps, ((0, 0), (0, width % 2)))
        codes.append(steps[:, ::2] | steps[:, 1::2] << 4)
    return Clusters(centers, levels, np.concatenate(members), np.vstack(codes), total, total, total)


def _import_faiss(items: int) -> Any:
    try:
        import faiss
    except ModuleNotFoundError:
        raise BadInput(
            f"searching {items:,} items needs FAISS, which is not installed",
            module_install_hint("faiss"),
        ) from None
    return faiss
