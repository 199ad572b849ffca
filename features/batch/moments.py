"""Point-in-time slopes, covariances, correlations, skews and kurtoses."""

from __future__ import annotations

import operator

import numpy as np
import pyarrow as pa

from tondo.features.algebra.moments import Moments
from tondo.features.algebra.pairs import unpack_columns
from tondo.features.batch import covering
from tondo.features.batch.big_integers import BigIntegers, round_quotient
from tondo.features.batch.product_sums import sum_products, zero_non_finite
from tondo.features.batch.queries import Intervals
from tondo.features.batch.sums import AggregateResult


def moments(algebra: Moments, intervals: Intervals, values: pa.Array) -> AggregateResult:
    """Returns what ``algebra.finish`` would return for each query."""
    inputs, is_non_finite = zero_non_finite(unpack_columns(values, algebra.dtypes))
    counts, results = covering.count(intervals), np.full(intervals.size, np.nan)
    for queries, sums, exponents in sum_products(intervals, inputs, algebra.products):
        numerator, denominator = algebra.quotient(BigIntegers.from_numbers(counts[queries]), sums)
        exponent = sum(map(operator.mul, exponents, algebra.statistic.degrees))
        quotients = round_quotient(numerator, denominator, exponent)
        if algebra.statistic.is_root:
            quotients = np.copysign(np.sqrt(quotients), numerator[0].estimate.high) + 0.0
        results[queries] = quotients
    is_undefined = np.isnan(results)
    if is_non_finite.any():
        is_nan = covering.count(intervals.chosen(is_non_finite)) > 0
        results[is_nan], is_undefined[is_nan] = np.nan, False
    return AggregateResult(pa.array(results, mask=is_undefined | (counts < algebra.min_count)))
