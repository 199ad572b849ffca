# compiled with Cython
# cython: auto_pickle=False, boundscheck=False, cdivision=True, infer_types=True
# cython: initializedcheck=False, wraparound=False
"""The steps before and after FAISS's scan, for which NumPy would need a hundred small calls.

Scores depend on neither the machine nor the other rows, so that serving and offline jobs put items
in the same order. Indexes are not checked when this is compiled, so shapes are validated first.
"""

from __future__ import annotations

import math
from typing import Any

import cython
import numpy as np
from cython.cimports.libc.math import exp, sqrt

from tondo.training.package.arrays import Floats, Ints, Matrix

# mypy cannot read the types of Cython's arrays, so to it they are Any.
_Ints: Any = cython.typedef(cython.longlong[::1])
_Floats: Any = cython.typedef(cython.float[::1])
_Doubles: Any = cython.typedef(cython.double[::1])
_InputInts: Any = cython.typedef(cython.const[cython.longlong][::1])
_InputFloats: Any = cython.typedef(cython.const[cython.float][::1])
_InputMatrix: Any = cython.typedef(cython.const[cython.float][:, ::1])

_INF = cython.declare(cython.double, math.inf)
_BISECTIONS = cython.declare(cython.Py_ssize_t, 4)
_MAX_DEVIATIONS = cython.declare(cython.double, 6)
_ROWS_AHEAD = cython.declare(cython.Py_ssize_t, 64)
_POOLED_SIZE = cython.declare(cython.Py_ssize_t, 4_096)


def best_rows(
    vectors: _InputMatrix, rows: _InputInts, vector: _InputFloats, count: cython.Py_ssize_t
) -> tuple[Ints, list[float]]:
    """Returns the ``count`` best of these rows, and their scores. The lower row wins a tie."""
    if vectors.shape[1] != len(vector):
        raise ValueError("the vector does not fit the matrix")
    search: _Search = _start_search(vector, len(rows))
    end: cython.Py_ssize_t = 0
    while end < len(rows):
        start, end = end, min(end + _ROWS_AHEAD, len(rows))
        search.fetch(vectors, rows, start, end)
        for index in range(start, end):
            search.scores[index] = search.inner_product(vectors, rows[index])
            search.heap.add(float(search.scores[index]), rows[index])
    search.heap.arrange()
    scores = []
    for index in range(min(count, len(rows))):
        scores.append(float(search.heap.scores[0]))
        search.chosen[index] = search.heap.pop()
    best = search.chosen_array[: len(scores)].copy()
    search.finish()
    return best, scores


def choose_clusters(
    centers: _InputMatrix,
    covariance: _InputMatrix,
    spreads: _InputFloats,
    sizes: _InputInts,
    vector: _InputFloats,
    count: float,
    min_items: float,
    risk: float,
) -> tuple[Ints, Matrix, Floats]:
    """Returns the clusters to scan, their centers' scores, and the nearest items expected in each.

    It takes the most promising clusters until they have ``min_items``, and the others are expected
    to have less than the share ``risk`` of the ``count`` nearest items.

    The estimate takes a cluster's scores to be normally distributed. So the effort adapts to the
    query, and to a filter that leaves ``sizes`` items, perhaps none of them near.
    """
    total, width = len(spreads), len(vector)
    if not (
        centers.shape[0] == len(sizes) == total
        and centers.shape[1] == covariance.shape[0] == covariance.shape[1] == width
    ):
        raise ValueError("the arrays do not fit the clusters")
    search: _Search = _start_search(vector, total)
    deviation = search.deviation(covariance)
    for cluster in range(total):
        search.scores[cluster] = search.inner_product(centers, cluster)
        search.deviations[cluster] = float(spreads[cluster]) * deviation + 1e-30
    low = search.lowest_score(sizes, count)
    expected = search.count_above(sizes, low, _INF)
    search.heap.size = 0
    for cluster in range(total):
        if sizes[cluster] > 0:
            lead = float(search.scores[cluster]) - low
            search.heap.add(lead / search.deviations[cluster], cluster)
    search.heap.arrange()
    chosen: cython.Py_ssize_t = 0
    remaining, items = expected, 0.0
    while search.heap.size and (items < min_items or remaining >= risk * expected):
        best = search.heap.pop()
        search.chosen[chosen] = best
        chosen += 1
        items += sizes[best]
        remaining = remaining - search.counts[best] if remaining > search.counts[best] else 0
    order = search.chosen_array[:chosen].copy()
    result = order, search.score_array[order], search.count_array[order]
    search.finish()
    return result


@cython.final
@cython.cclass
class _Heap:
    """Yields numbers by descending score, since only the first few of a sorted list are needed."""

    scores: _Doubles
    numbers: _Ints
    size: cython.Py_ssize_t

    def __init__(self, capacity: cython.Py_ssize_t) -> None:
        self.scores = np.empty(capacity)
        self.numbers = np.empty(capacity, np.int64)
        self.size = 0

    @cython.cfunc
    @cython.exceptval(check=False)
    def add(self, score: float, number: cython.longlong) -> cython.void:
        """Appends an entry. Call ``arrange`` after the last one."""
        self.scores[self.size], self.numbers[self.size] = score, number
        self.size += 1

    @cython.cfunc
    @cython.exceptval(check=False)
    def arrange(self) -> cython.void:
        for at in range(self.size // 2 - 1, -1, -1):
            self._sift_down(at, self.scores[at], self.numbers[at])

    @cython.cfunc
    @cython.exceptval(check=False)
    def pop(self) -> cython.longlong:
        """Removes the best entry, whose score is ``scores[0]``, and returns its number."""
        best: cython.longlong = self.numbers[0]
        self.size -= 1
        self._sift_down(0, self.scores[self.size], self.numbers[self.size])
        return best

    @cython.cfunc
    @cython.exceptval(check=False)
    def _sift_down(
        self, top: cython.Py_ssize_t, score: float, number: cython.longlong
    ) -> cython.void:
        """Moves the gap at ``top`` down to a leaf, and then back up to the entry's place.

        That place is usually near a leaf, so this mispredicts fewer branches than stopping at it.
        """
        at, child = top, 2 * top + 1
        while child < self.size:
            if child + 1 < self.size:
                child += self._is_better(child + 1, self.scores[child], self.numbers[child])
            self.scores[at], self.numbers[at] = self.scores[child], self.numbers[child]
            at, child = child, 2 * child + 1
        while at > top and not self._is_better((at - 1) >> 1, score, number):
            parent = (at - 1) >> 1
            self.scores[at], self.numbers[at] = self.scores[parent], self.numbers[parent]
            at = parent
        self.scores[at], self.numbers[at] = score, number

    @cython.cfunc
    @cython.inline
    @cython.exceptval(check=False)
    def _is_better(
        self, at: cython.Py_ssize_t, score: float, number: cython.longlong
    ) -> cython.bint:
        if self.scores[at] == score:
            return bool(self.numbers[at] < number)
        return bool(self.scores[at] > score)


@cython.final
@cython.cclass
class _Search:
    """The query and the scratch arrays of one call. They are reused, as making them is slow."""

    query: _Doubles
    width: cython.Py_ssize_t
    heap: _Heap
    scores: _Floats  # storing a score rounds it to float32, in the interpreter too
    deviations: _Doubles
    counts: _Doubles
    chosen: _Ints
    score_array: Any
    count_array: Any
    chosen_array: Any

    def __init__(self, size: cython.Py_ssize_t) -> None:
        self.query = np.empty(size)
        self.deviations = np.empty(size)
        self.heap = _Heap(size)
        self.score_array, self.count_array = np.empty(size, np.float32), np.empty(size)
        self.chosen_array = np.empty(size, np.int64)
        self.scores = self.score_array
        self.counts = self.count_array
        self.chosen = self.chosen_array

    @cython.cfunc
    def finish(self) -> cython.void:
        if len(self.query) == _POOLED_SIZE:
            _idle_searches.append(self)

    @cython.cfunc
    def fetch(
        self,
        vectors: _InputMatrix,
        rows: _InputInts,
        start: cython.Py_ssize_t,
        end: cython.Py_ssize_t,
    ) -> cython.void:
        """Checks some rows, and reads a number from each of their cache lines.

        They are scattered over a matrix far larger than the CPU cache. In a loop this short, the
        processor waits for many of them at once.
        """
        for index in range(start, end):
            row = rows[index]
            if not 0 <= row < vectors.shape[0]:
                raise ValueError("no such row")
            highest: cython.float = vectors[row, self.width - 1] if self.width else 0
            for column in range(0, self.width, 16):
                highest = max(highest, vectors[row, column])
            self.scores[index] = highest  # or the compiler would remove the loop

    @cython.cfunc
    @cython.inline
    @cython.exceptval(check=False)
    def inner_product(self, matrix: _InputMatrix, row: cython.Py_ssize_t) -> float:
        """Multiplies a row with the query. Four sums are faster than one, and fix the order."""
        a: float = 0.0  # Cython infers no C type for these
        b: float = 0.0
        c: float = 0.0
        d: float = 0.0
        for group in range(self.width // 4):
            at = 4 * group
            a += self.query[at] * matrix[row, at]
            b += self.query[at + 1] * matrix[row, at + 1]
            c += self.query[at + 2] * matrix[row, at + 2]
            d += self.query[at + 3] * matrix[row, at + 3]
        for at in range(self.width // 4 * 4, self.width):
            a += self.query[at] * matrix[row, at]
        return (a + b) + (c + d)

    @cython.cfunc
    @cython.exceptval(check=False)
    def deviation(self, covariance: _InputMatrix) -> float:
        """Returns the standard deviation of the scores in a cluster whose spread is 1."""
        variance = 0.0
        for row in range(self.width):
            self.scores[row] = self.inner_product(covariance, row)
            variance += self.query[row] * self.scores[row]
        return sqrt(abs(variance))

    @cython.cfunc
    @cython.exceptval(check=False)
    def count_above(self, sizes: _InputInts, score: float, limit: float) -> float:
        """Estimates each cluster's items above a score, in ``counts``, and returns their sum.

        It stops as soon as the sum exceeds ``limit``.
        """
        total = 0.0
        for cluster in range(len(sizes)):
            distance, deviation = score - float(self.scores[cluster]), self.deviations[cluster]
            if distance >= _MAX_DEVIATIONS * deviation:
                self.counts[cluster] = 0
                continue
            z = distance / deviation
            odds = exp(z * (1.6 + 0.07 * z * z))  # nearly those of a normal tail
            self.counts[cluster] = sizes[cluster] / (1 + odds)
            total += self.counts[cluster]
            if total > limit:
                break
        return total

    @cython.cfunc
    @cython.exceptval(check=False)
    def lowest_score(self, sizes: _InputInts, count: float) -> float:
        """Estimates the lowest score of the ``count`` nearest items."""
        low, high, items = 0.0, -_INF, 0.0
        for cluster in range(len(sizes)):
            mean = float(self.scores[cluster])
            self.heap.add(mean, cluster)
            if sizes[cluster]:
                top = mean + 4 * self.deviations[cluster]
                high = high if high > top else top
        self.heap.arrange()
        while self.heap.size and items < 2 * count:
            low = self.heap.scores[0]
            items += sizes[self.heap.pop()]
        for _ in range(_BISECTIONS):
            middle = (low + high) / 2
            if self.count_above(sizes, middle, count) > count:
                low = middle
            else:
                high = middle
        return low


_idle_searches = cython.declare(list, list[_Search]())


@cython.cfunc
def _start_search(vector: _InputFloats, rows: cython.Py_ssize_t) -> _Search:
    size = max(rows, len(vector))
    search: _Search
    try:
        search = _Search(size) if size > _POOLED_SIZE else _idle_searches.pop()
    except IndexError:
        search = _Search(_POOLED_SIZE)
    search.width, search.heap.size = len(vector), 0
    for at in range(len(vector)):
        search.query[at] = vector[at]
    return search
