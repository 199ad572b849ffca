"""Detects quantiles whose rounding hides most of the variation in their inputs."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.algebra.ranking import MAX_EXACT_VALUES
from tondo.features.batch import covering
from tondo.features.batch.digits import Floats
from tondo.features.batch.queries import Intervals
from tondo.features.batch.rounding import round_numbers, rounding_step

_SAMPLE_WINDOWS = 6
_MIN_STEPS = 8
"""The number of rounding steps that the middle 80 % of a window's values should span."""


def is_rounding_coarse(intervals: Intervals, values: pa.Array) -> bool:
    """Whether the values are clustered in at least half of a sample of the rounded windows."""
    queries = np.flatnonzero(covering.count(intervals) > MAX_EXACT_VALUES)
    if not len(queries):
        return False
    numbers = np.asarray(values).astype(np.float64, copy=False)
    sample = queries[:: -(-len(queries) // _SAMPLE_WINDOWS)].tolist()
    windows = (numbers[(intervals.first <= query) & (query < intervals.end)] for query in sample)
    return 2 * sum(map(_is_clustered, windows)) >= len(sample)


def _is_clustered(numbers: Floats) -> bool:
    numbers = np.sort(numbers[np.isfinite(numbers)])
    if not len(numbers):
        return False
    bulk = numbers[len(numbers) // 10 : len(numbers) - len(numbers) // 10]
    spread = float(bulk[-1]) - float(bulk[0])
    if not 0 < spread < _MIN_STEPS * rounding_step(float(bulk[len(bulk) // 2])):
        return False
    return bool((np.clip(round_numbers(bulk), numbers[0], numbers[-1]) != bulk).any())
