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
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.candidates.similarity import best_rows, choose_clusters

LEVELS = 16
_CLUSTER_RECALL, _RECALL = 0.98, 0.97
"""What calibration demands of the choice of clusters, and of the whole search."""
_MAX_RISK, _MIN_SCANNED = 0.1, 10
"""However easy calibration was: the risk, and the items scanned for each one to find."""
_QUERIES = 64
_SAMPLES_PER_CLUSTER = 64
_BATCH_ROWS = 16_384


@dataclass(frozen=True, slots=True, eq=False)
class Clusters:
    """The compressed vectors, and the effort that finding the ``count`` nearest ones takes.

    Attributes:
        centers: Each cluster's center, relative to the mean of the vectors.
        covariance: That of the vectors' offsets from their centers.
        spreads: The size of each cluster's offsets, relative to that.
        levels: For each dimension, the offsets that a code can stand for.
        members: Each item's cluster.
        codes: Each item's levels, two in a byte.
        shortlist: How many items are compared exactly.
        risk: The estimated share of the nearest items in the clusters that are not scanned.
    """

    centers: Matrix
    covariance: Matrix
    spreads: Matrix
    levels: Matrix
    members: NDArray[np.uint16]
    codes: NDArray[np.uint8]
    count: int = 1
    shortlist: int = 1
    risk: float = 0

    def rank(self, vector: Matrix, count: int, sizes: Ints) -> tuple[Ints, Floats]:
        """Returns the non-empty clusters, best first, and the risk of stopping before each."""
        arrays = self.centers, self.covariance, self.spreads, sizes, vector
        order, _, counts = choose_clusters(*arrays, count, math.inf, 0)
        remaining = counts[::-1].cumsum()[::-1]
        return order, remaining / remaining[0]

    def choose(self, vector: Matrix, count: int, sizes: Ints) -> tuple[Ints, Matrix]:
        """Returns the clusters to scan, and the scores of their centers."""
        arrays = self.centers, self.covariance, self.spreads, sizes, vector
        order, scores, _ = choose_clusters(*arrays, count, _MIN_SCANNED * count, self.risk)
        return order, scores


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
        """Returns rows that include most of the ``count`` nearest to a non-zero vector."""
        faiss, clusters = self._faiss, self.clusters
        vector, depth = vector / max(map(abs, vector.tolist())), max(1, count / clusters.count)
        order, scores = clusters.choose(vector, count, subset.sizes if subset else self.sizes)
        length = math.ceil(clusters.shortlist * depth)
        options = faiss.SearchParametersIVF()
        options.nprobe = len(order)
        options.sel = _selector = subset and faiss.IDSelectorBitmap(subset.bits)  # kept alive
        rows = np.empty(length, np.int64)
        arrays = order, scores, np.empty(length, np.float32), rows
        self.faiss_index.search_preassigned_c(
            1, faiss.swig_ptr(vector), length, *map(faiss.swig_ptr, arrays), False, options
        )
        return rows if rows[-1] >= 0 else rows[rows >= 0]  # FAISS pads the end with -1


def build_search(vectors: Matrix, count: int) -> ClusterSearch | None:
    """Returns a calibrated search, or None if only an exact one is accurate enough."""
    faiss, random = _import_faiss(len(vectors)), np.random.default_rng(0)
    vectors, is_nonzero = np.ascontiguousarray(vectors), vectors.any(1)
    if count * 16 > is_nonzero.sum():
        return None
    search = ClusterSearch(_compress(faiss, vectors, random))
    clusters = search.clusters
    # Users' vectors are unknown here. They may resemble the items', or point anywhere.
    like_items = vectors[random.choice(np.flatnonzero(is_nonzero), _QUERIES)]
    queries = np.vstack([like_items, random.standard_normal(like_items.shape, np.float32)])
    _, nearest = faiss.knn(queries, vectors, count, faiss.METRIC_INNER_PRODUCT)
    risks = np.zeros((len(queries), len(search.sizes)))
    for query, by_cluster in zip(queries, risks, strict=True):
        order, estimates = clusters.rank(query, count, search.sizes)
        by_cluster[order] = estimates
    lost_at = np.take_along_axis(risks, clusters.members[nearest], 1).reshape(2, -1)
    risk = min(_MAX_RISK, float(np.quantile(lost_at, 1 - _CLUSTER_RECALL, axis=1).min()))

    def recall(query: Matrix, rows: Ints) -> float:
        """Compares scores, because items with equal vectors are equally good."""
        lowest = best_rows(vectors, rows, query, count)[1][-1]
        _, scores = best_rows(vectors, search.shortlist(query, count), query, count)
        return sum(score >= lowest for score in scores) / count

    length = 2 * count
    while length * 8 <= len(vectors):
        search.clusters = replace(clusters, count=count, shortlist=length, risk=risk)
        if np.reshape([*map(recall, queries, nearest)], (2, -1)).mean(1).min() >= _RECALL:
            return search
        length += length // 4 + 1
    return None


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
    members, codes, squares, covariance = [], [], np.zeros(count), np.zeros((width, width))
    for batch in batches:
        members.append(kmeans.assign(batch - mean)[1].astype(np.uint16))
        offsets = batch - mean - centers[members[-1]]
        squares += np.bincount(members[-1], np.square(offsets).sum(1), count)
        covariance += offsets.T @ offsets / total
        # With one dimension per code, this is several times faster than the quantizer's own search.
        steps = np.zeros(offsets.shape, np.uint8)
        for boundary in (levels[:, 1:] + levels[:, :-1]).T.copy() / 2:
            steps += offsets > boundary
        steps = np.pad(steps, ((0, 0), (0, width % 2)))
        codes.append(steps[:, ::2] | steps[:, 1::2] << 4)
    sizes = np.bincount(np.concatenate(members), minlength=count)
    spreads = np.sqrt(squares / (sizes * covariance.trace() + 1e-100))
    return Clusters(
        centers=centers,
        covariance=covariance.astype(np.float32),
        spreads=spreads.astype(np.float32),
        levels=levels,
        members=np.concatenate(members),
        codes=np.vstack(codes),
    )


def _import_faiss(items: int) -> Any:
    try:
        import faiss
    except ModuleNotFoundError:
        raise BadInput(
            f"searching {items:,} items needs FAISS, which is not installed",
            module_install_hint("faiss"),
        ) from None
    return faiss
