"""Builds histograms of model inputs and scores, using the training data's bins.

Monitors compare these histograms with the training data. They cover every row, whether or not it is
logged. Small requests are buffered and counted by a background thread. Large requests are counted
inline, which needs no buffer.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from tondo.features.language.expressions import Col
from tondo.serving.monitoring.drift import Histogram, new_code_mask
from tondo.training.package.answer import Answer
from tondo.training.package.baseline import Baseline, Bins
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.output_definitions import (
    gathered_output,
)
from tondo.training.package.unknown import is_unknown

Matrix = NDArray[np.float32]
Counts = NDArray[np.int64]
NamedCounts = tuple[tuple[str, ...], Counts]
"""The names of inputs and scores, and a row of counts for each."""
InputObserver = Callable[[Matrix, NDArray[np.float64]], None]
"""A callback that receives a request's feature matrix and scores."""
SCORE_COLUMN = "score"
"""The name of the model's own score among the columns of a monitor."""
_MAX_BUFFERED_ROWS = 128
"""Requests with more rows than this are counted inline."""
_FLUSH_BYTES = 16 * 1024 * 1024
"""The total buffer size that triggers a count, even if each model has few requests."""
_OVERHEAD_BYTES = 400
"""The memory overhead of a buffered request, in bytes."""
_BATCH_SIZE = 1_024
"""The requests or rows counted per batch. Larger batches would hold the GIL too long."""
_MAX_EXACT_INT = 2**24
"""Above this value, float32 can round a new code to a known one."""
_MIN_EDGE_STEPS = 128
"""The minimum distance between usable bin edges, in float32 steps."""


@dataclass(frozen=True, slots=True, eq=False)
class MonitoredColumns:
    """A model's monitored columns: its scores, and the inputs with a training histogram.

    Attributes:
        edges: Each column's inner bin edges, in the row order of the count matrix. Range limits, if
            any, are the first and last edges (see ``histogram_from_counts``).
        places: The inputs' column indexes in the model's input matrix.
        parts: The score names.
        texts: The count rows in which unknown strings are counted above the last edge.
        codes: The known integer codes by count row. These rows have an extra bin, after an infinite
            edge, for in-range values that are not known codes.
    """

    edges: Mapping[str, Matrix]
    places: NDArray[np.intp]
    parts: tuple[str, ...]
    answer: Answer
    texts: tuple[int, ...] = ()
    codes: tuple[tuple[int, tuple[float, ...]], ...] = ()
    _edge_table: Matrix = field(init=False)

    def __post_init__(self) -> None:
        shape = max(map(len, self.edges.values()), default=0), len(self.edges), 1
        table = np.full(shape, np.inf, np.float32)
        for row, edges in enumerate(self.edges.values()):
            table[: len(edges), row, 0] = edges
        object.__setattr__(self, "_edge_table", table)

    def counts(self, matrix: Matrix, scores: NDArray[np.float64]) -> Counts:
        """Returns one row of bin counts per column. The last bin counts missing values."""
        series = self.answer.series(scores)
        values = np.empty((len(self.edges), len(matrix)), np.float32)
        values[: len(self.places)] = matrix[:, self.places].T
        for row, part in enumerate(self.parts, len(self.places)):
            values[row] = series[part]
        for row in self.texts:
            values[row, is_unknown(values[row])] = np.inf
        width = len(self._edge_table) + 2
        is_above = (values > self._edge_table).view(np.uint8)
        bins = is_above.sum(axis=0, dtype=np.min_scalar_type(width)).astype(np.intp)
        bins[np.isnan(values)] = width - 1
        edges_by_row = [*self.edges.values()] if self.codes else []
        for row, codes in self.codes:
            edges = edges_by_row[row]
            is_new = new_code_mask(values[row], codes, edges[0]) & (values[row] <= edges[-2])
            bins[row, is_new] = len(edges)
        bins += np.arange(0, len(values) * width, width)[:, None]
        return np.bincount(bins.ravel(), minlength=len(values) * width).reshape(-1, width)


def score_name(part: str) -> str:
    """Returns the monitor column name for an output part; "" means a scalar output."""
    return f"{SCORE_COLUMN}[{part}]" if part else SCORE_COLUMN


def select_monitored_columns(
    columns: Sequence[MatrixColumn], baseline: Baseline, output_spec: Answer
) -> MonitoredColumns:
    """Returns a model's monitored columns. Derived inputs have no histogram."""
    feature_names = [name for column in columns for name in _feature_names(column)]
    indexes = {name: index for index, name in enumerate(feature_names) if name in baseline.features}
    input_edges = _float32_edges({name: baseline.features[name] for name in indexes})
    score_edges = _float32_edges(baseline.scores)
    codes = (baseline.features[name].codes for name in input_edges)
    return MonitoredColumns(
        {**input_edges, **{score_name(part): edges for part, edges in score_edges.items()}},
        np.array([indexes[name] for name in input_edges], np.intp),
        tuple(score_edges),
        output_spec,
        tuple(row for row, name in enumerate(input_edges) if baseline.features[name].has_texts),
        tuple((row, row_codes) for row, row_codes in enumerate(codes) if row_codes),
    )


def histogram_from_counts(reference: Histogram, row_counts: Sequence[int]) -> Histogram:
    """Converts a row of counts to a histogram with the reference's bins."""
    bin_count, missing_count = len(reference.counts), row_counts[-1]
    if reference.limits is None:
        return replace(reference, counts=tuple(row_counts[:bin_count]), missing=missing_count)
    underflow_count, *counts, overflow_count = row_counts[: bin_count + 2]
    new_code_count = sum(row_counts[bin_count + 2 : -1])
    counts[0] += underflow_count
    counts[-1] += overflow_count + new_code_count
    return replace(
        reference,
        counts=tuple(counts),
        missing=missing_count,
        outside=underflow_count + overflow_count + new_code_count,
        commonest=None,
        beyond=underflow_count + overflow_count if reference.codes else None,
    )


def reference_histogram(bins: Bins) -> Histogram:
    """Converts a package's training bins to a histogram."""
    histogram = Histogram(
        bins.edges, bins.counts, bins.missing, bins.limits, bins.outside, codes=bins.codes
    )
    return (
        replace(histogram, has_texts=True, commonest=bins.commonest)
        if bins.has_texts
        else histogram
    )


def _feature_names(column: MatrixColumn) -> list[str]:
    """Returns the feature name for each matrix index that a column occupies, or ""."""
    name = column.expr.name if isinstance(column.expr, Col) and not column.expands_text else ""
    name = name or gathered_output(column.expr)
    if column.length is None:
        return [name]
    return [f"{name}[{index}]" for index in range(column.length)]


def _float32_edges(histograms: Mapping[str, Bins]) -> dict[str, Matrix]:
    """Converts bin edges to float32, skipping columns that would lose too much precision."""
    edges_by_name = {}
    for name, bins in histograms.items():
        if any(abs(code) >= _MAX_EXACT_INT for code in bins.codes):
            continue
        edges64 = np.array(bins.edges, np.float64)
        with np.errstate(over="ignore"):
            edges32 = edges64.astype(np.float32)
            limits = np.array(bins.limits or (), np.float64).astype(np.float32)
            # Rounded up, the lower limit could exclude the smallest value.
            limits[:1] = np.nextafter(limits[:1], np.float32(-np.inf))
        if (
            np.isfinite(edges32).all()
            and _can_resolve_bins(edges64, edges32)
            and _can_resolve_range(limits)
        ):
            new_code_edge = np.array([np.inf] if bins.codes else [], np.float32)
            edges_by_name[name] = np.concatenate([limits[:1], edges32, limits[1:], new_code_edge])
    return edges_by_name


def _can_resolve_range(limits: Matrix) -> bool:
    """Whether float32 is precise enough to detect out-of-range values."""
    if not limits.size or not np.isfinite(limits).all():
        return True
    low, high = limits.tolist()
    return bool(
        np.abs(limits).max() * np.finfo(np.float32).eps <= max(1, (high - low) / _MIN_EDGE_STEPS)
    )


def _can_resolve_bins(edges64: NDArray[np.float64], edges32: Matrix) -> bool:
    """Whether float32 is precise enough to distinguish adjacent bins."""
    steps = np.spacing(np.abs(edges32))
    if len(edges64) == 1:  # the bins may be two whole numbers
        return bool(steps[0] <= 1)
    return bool((np.diff(edges64) >= _MIN_EDGE_STEPS * steps[1:]).all())


@dataclass(slots=True, eq=False)
class _PendingRequests:
    """A model's buffered inputs and scores that have not been counted yet."""

    digest: str
    columns: MonitoredColumns
    requests: deque[tuple[Matrix, NDArray[np.float64]]] = field(default_factory=deque)


class InputCounts:
    """Accumulates a replica's input and score histograms, keyed by package digest."""

    def __init__(self) -> None:
        self._pending_buffers: set[_PendingRequests] = set()
        self._buffered_bytes = 0
        self._count_lock, self._add_lock = threading.Lock(), threading.Lock()
        self._counts: dict[str, NamedCounts] = {}

    def create_observer(self, digest: str, columns: MonitoredColumns) -> InputObserver:
        """Returns a callback that records a model's inputs and scores."""
        buffer = _PendingRequests(digest, columns)
        requests = buffer.requests

        def observe(matrix: Matrix, scores: NDArray[np.float64]) -> None:
            if len(matrix) > _MAX_BUFFERED_ROWS:
                self._add_counts(digest, columns, matrix, scores)
                return
            requests.append((matrix, scores))
            # Added after the request, so that a count in another thread cannot miss it.
            self._pending_buffers.add(buffer)
            # Threads may lose an addition, which only delays the count.
            self._buffered_bytes += matrix.nbytes + scores.nbytes + _OVERHEAD_BYTES

        return observe

    def flush(self) -> None:
        """Counts the buffered requests once enough have accumulated."""
        with self._count_lock:
            for buffer in [*self._pending_buffers]:
                while len(buffer.requests) >= _BATCH_SIZE:
                    self._count_pending(buffer)
            if self._buffered_bytes >= _FLUSH_BYTES:
                self._count_all()

    def take(self) -> dict[str, NamedCounts]:
        """Returns the counts and resets them to zero."""
        with self._count_lock:
            self._count_all()
        with self._add_lock:
            counts, self._counts = self._counts, {}
        return counts

    def _count_all(self) -> None:
        self._buffered_bytes = 0
        for buffer in [*self._pending_buffers]:
            self._pending_buffers.discard(buffer)
            while buffer.requests:
                self._count_pending(buffer)

    def _count_pending(self, buffer: _PendingRequests) -> None:
        count = min(len(buffer.requests), _BATCH_SIZE)
        matrices, outputs = zip(*(buffer.requests.popleft() for _ in range(count)), strict=True)
        matrix, scores = np.concatenate(matrices), np.concatenate(outputs)
        self._buffered_bytes -= matrix.nbytes + scores.nbytes + count * _OVERHEAD_BYTES
        self._add_counts(buffer.digest, buffer.columns, matrix, scores)

    def _add_counts(
        self, digest: str, columns: MonitoredColumns, matrix: Matrix, scores: NDArray[np.float64]
    ) -> None:
        for start in range(0, len(matrix), _BATCH_SIZE):
            row_slice = slice(start, start + _BATCH_SIZE)
            new_counts = columns.counts(matrix[row_slice], scores[row_slice])
            with self._add_lock:
                names, previous_counts = self._counts.get(digest, (tuple(columns.edges), 0))
                self._counts[digest] = names, previous_counts + new_counts
