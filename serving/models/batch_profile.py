"""Finds out at load time what a model's calls cost, and whether its requests can be batched."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from time import perf_counter_ns, thread_time_ns

import numpy as np

from tondo.serving.models.batching import BatchingScorer, BatchProfile
from tondo.serving.models.model import MatrixScorer
from tondo.training.package import Package, Runtime
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU
from tondo.training.package.parity import FLOAT32_TOLERANCE, RECORDED_TOLERANCE
from tondo.training.package.validation import difference_from_recorded

_BATCHED_RUNTIMES = ("onnx", "torch")
_TIMED_ROWS, _PROBED_ROWS, _TIMING_ATTEMPTS = 32, 8, 3
_TIMED_NS = 1_000_000_000
"""A slow model is timed with fewer rows, so that a call takes about this long."""
_EXTREME_VALUES = (np.nan, 0.0, 1e30, -1e30)
_log = logging.getLogger("tondo.serving")


def with_batching(
    package: Package, runtime: Runtime, row: Matrix, target_ms: float, device: str = CPU
) -> MatrixScorer:
    """Adds a batch queue to a PyTorch or ONNX runtime. ``row`` is one that the model can score."""
    if not target_ms or package.manifest.parity.served not in _BATCHED_RUNTIMES:
        return runtime
    if runtime.is_apart:  # it has a queue of its own, and suspends a fiber that waits
        return runtime
    is_text = any(column.tokenizer for column in package.manifest.columns)
    # Unlike wall time, CPU time does not depend on how busy the replica is during the load.
    timer = thread_time_ns if device == CPU else perf_counter_ns
    profile = _measure_costs(runtime, row, _count_tokens if is_text else len, timer)
    if profile.is_call_cheap:
        profile = replace(profile, can_merge=False)
    elif not runtime.has_independent_rows:
        samples = package.prepare_table(package.samples().slice(0, _PROBED_ROWS))
        tolerance = RECORDED_TOLERANCE if device == CPU else FLOAT32_TOLERANCE
        if not are_rows_independent(runtime, samples, tolerance):
            profile = replace(profile, can_merge=False)
            _log.warning(
                "requests are not batched, because a score may depend on the other rows",
                extra={"model": package.manifest.family},
            )
    return BatchingScorer(runtime, profile, target_ms * 1e6)


def are_rows_independent(runtime: MatrixScorer, rows: Matrix, tolerance: float) -> bool:
    """Whether rows get the same scores alone, together, reversed and next to extreme rows."""
    if len(rows) < 2:
        return False
    try:
        expected_scores = np.concatenate([runtime.predict(row[None]) for row in rows])
        results: list[Floats] = [runtime.predict(rows), runtime.predict(rows[::-1].copy())[::-1]]
    except Exception:  # for example, the batch size is fixed
        return False
    for value in _EXTREME_VALUES:
        neighbor = np.full_like(rows[:1], value)
        with suppress(Exception):  # a batch that fails is split, so this affects no other request
            results.append(runtime.predict(np.concatenate([neighbor, rows, neighbor]))[1:-1])
    return all(difference_from_recorded(expected_scores, scores) <= tolerance for scores in results)


def _measure_costs(
    runtime: Runtime, row: Matrix, count_units: Callable[[Matrix], int], timer: Callable[[], int]
) -> BatchProfile:
    def time_call(matrix: Matrix) -> int:
        start_ns = timer()
        runtime.predict(matrix)
        return timer() - start_ns

    one_ns = min(time_call(row) for _ in range(_TIMING_ATTEMPTS))
    rows = np.repeat(row, min(max(_TIMED_NS // max(one_ns, 1), 2), _TIMED_ROWS), axis=0)
    try:
        many_ns = min(time_call(rows) for _ in range(_TIMING_ATTEMPTS))
    except Exception:  # the batch size is fixed
        return BatchProfile(one_ns, 0, count_units, can_merge=False)
    unit_ns = max(many_ns - one_ns, 0) / (count_units(rows) - count_units(row))
    return BatchProfile(max(one_ns - unit_ns * count_units(row), 0), unit_ns, count_units)


def _count_tokens(matrix: Matrix) -> int:
    """Counts the tokens of padded texts. A missing text costs as much as one token."""
    return max(matrix.size - int(np.count_nonzero(np.isnan(matrix))), len(matrix))
