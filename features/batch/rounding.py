"""Rounds columns as the algebras of quantiles round single values."""

from __future__ import annotations

import math

import numpy as np

from tondo.features.algebra.collections import (
    BUCKET_BIAS,
    BUCKETS_PER_OCTAVE,
    INFINITY_BUCKET,
    NAN_BUCKET,
)
from tondo.features.algebra.ranking import KEPT_BITS, MAX_ROUNDED
from tondo.features.batch.digits import Floats
from tondo.features.batch.order import Ints


def bucket_indexes(values: Floats) -> Ints:
    """The column-wise ``bucket_index``."""
    fractions, exponents = np.frexp(np.abs(np.where(np.isfinite(values), values, 1.0)))
    steps = ((fractions - 0.5) * 2 * BUCKETS_PER_OCTAVE).astype(np.int64)
    buckets = BUCKET_BIAS + exponents.astype(np.int64) * BUCKETS_PER_OCTAVE + steps
    buckets = np.where(np.isinf(values), INFINITY_BUCKET, buckets)
    return np.select([values > 0, values < 0, values == 0], [buckets, -buckets, 0], NAN_BUCKET)


def bucket_midpoints(values: Floats) -> Floats:
    """The column-wise ``bucket_midpoint(bucket_index(value))``."""
    fractions, exponents = np.frexp(np.abs(values))
    steps = 2 * BUCKETS_PER_OCTAVE
    midpoints = np.ldexp((np.floor(fractions * steps) + 0.5) / steps, exponents)
    return np.where(values == 0, 0.0, np.where(values < 0, -midpoints, midpoints))


def round_numbers(numbers: Floats) -> Floats:
    """Rounds a column as a quantile of many values does, without clamping. Keeps the order."""
    fractions, exponents = np.frexp(np.clip(numbers, -MAX_ROUNDED, MAX_ROUNDED))
    rounded = np.ldexp(np.rint(fractions * 2**KEPT_BITS), exponents - KEPT_BITS)
    return np.where(np.isfinite(numbers), rounded, numbers)


def rounding_step(number: float) -> float:
    """Returns the distance between rounded values near a finite number."""
    return math.ldexp(1.0, math.frexp(number)[1] - KEPT_BITS) if number else 0.0
