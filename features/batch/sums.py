"""Point-in-time counts, sums, means and variances, computed exactly and rounded once."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.batch import covering
from tondo.features.batch.big_integers import BigIntegers
from tondo.features.batch.digits import (
    DIGIT_BITS,
    ScaledIntegers,
    SignedDigits,
    divide_and_round,
    map_blocks,
    resolve_carries,
    scale_floats,
    scale_integers,
    square_exactly,
)
from tondo.features.batch.queries import Intervals, Ints, Mask

Floats = npt.NDArray[np.float64]
_MAX_EXACT_INT = 1 << 53
_MAX_SAFE_EXPONENT = 900
"""Below this exponent, a quotient of 53-bit numbers can be scaled without rounding again."""


@dataclass(frozen=True, slots=True)
class AggregateResult:
    """An aggregation's result, with one value per query.

    ``errors`` marks the values that are null because they could not be computed.
    """

    values: pa.Array
    errors: Mask | None = None


def count_events(intervals: Intervals, signs: Ints | None = None) -> AggregateResult:
    """Counts the events that cover each query, minus retractions."""
    return AggregateResult(pa.array(_net_counts(intervals, signs)))


def _net_counts(intervals: Intervals, signs: Ints | None) -> Ints:
    return covering.count(intervals) if signs is None else covering.sum_weights(intervals, signs)


class SumAggregator:
    """Computes sums, means and variances of non-null numbers, caching shared results.

    Booleans count as 1 and 0. ``signs`` are −1 for values to subtract.
    """

    def __init__(self, intervals: Intervals, values: pa.Array, signs: Ints | None = None) -> None:
        self._intervals = intervals
        self._signs = signs
        self._values = values
        self._is_float = pa.types.is_floating(values.type)

    def sum(self) -> AggregateResult:
        """Returns the sum per query. An integer sum that overflows 64 bits is an error."""
        if self._is_float:
            return AggregateResult(pa.array(self._float_sums(()), mask=self._counts == 0))
        return _to_int64(self._digit_sums, self._counts == 0)

    def mean(self) -> AggregateResult:
        """Returns the mean per query, or null if the query has no values."""
        return AggregateResult(
            pa.array(self._float_sums((np.maximum(self._counts, 1),)), mask=self._counts == 0)
        )

    def variance(self, ddof: int = 1) -> AggregateResult:
        """Returns the variance, or null with at most ``ddof`` values."""
        counts = np.maximum(self._counts, ddof + 1)
        exponent = 2 * self._scaled_integers.exponent
        squares = _sum_digits(self._intervals, square_exactly(self._scaled_integers))

        def block_variance(block: slice) -> Floats:
            n = counts[block]
            numerator = _variance_numerator(
                n, _slice_columns(self._digit_sums, block), _slice_columns(squares, block)
            )
            return divide_and_round(resolve_carries(numerator), exponent, (n, n - ddof))

        variances = map_blocks(len(counts), block_variance)
        if not self._finite_mask.all():
            has_non_finite = covering.count(self._intervals.chosen(~self._finite_mask)) > 0
            variances = np.where(has_non_finite, math.nan, variances)
        return AggregateResult(pa.array(variances, mask=self._counts <= ddof))

    def stddev(self, ddof: int = 1) -> AggregateResult:
        """Returns the standard deviation, or null with at most ``ddof`` values."""
        variances = self.variance(ddof).values
        roots = np.sqrt(variances.fill_null(0.0).to_numpy(zero_copy_only=False))
        return AggregateResult(pa.array(roots, mask=self._counts <= ddof))

    @cached_property
    def _counts(self) -> Ints:
        return _net_counts(self._intervals, self._signs)

    @cached_property
    def _finite_mask(self) -> Mask:
        if not self._is_float:
            return np.ones(len(self._values), dtype=bool)
        return np.asarray(np.isfinite(self._numbers))

    @cached_property
    def _numbers(self) -> npt.NDArray[Any]:
        values = self._values if self._is_float else self._values.cast(pa.int64())
        return np.asarray(values.to_numpy(zero_copy_only=False))

    @cached_property
    def _scaled_integers(self) -> ScaledIntegers:
        if not self._is_float:
            return scale_integers(self._numbers)
        is_finite = self._finite_mask
        return scale_floats(
            self._numbers if is_finite.all() else np.where(is_finite, self._numbers, 0.0)
        )

    @cached_property
    def _digit_sums(self) -> list[Ints]:
        return _sum_digits(self._intervals, self._scaled_integers, self._signs)

    def _float_sums(self, divisors: Sequence[Ints]) -> Floats:
        sums = _scale_and_divide(self._digit_sums, self._scaled_integers.exponent, divisors)
        return sums if self._finite_mask.all() else self._apply_non_finite(sums)

    def _apply_non_finite(self, sums: Floats) -> Floats:
        signs = self._signs
        has_nan, has_pos_inf, has_neg_inf = (
            _net_counts(self._intervals.chosen(mask), None if signs is None else signs[mask]) > 0
            for mask in (
                np.isnan(self._numbers),
                np.isposinf(self._numbers),
                np.isneginf(self._numbers),
            )
        )
        sums = np.where(has_pos_inf, math.inf, np.where(has_neg_inf, -math.inf, sums))
        return np.where(has_nan | (has_pos_inf & has_neg_inf), math.nan, sums)


def _sum_digits(
    intervals: Intervals, integers: ScaledIntegers, signs: Ints | None = None
) -> list[Ints]:
    return [
        covering.sum_weights(intervals, digit if signs is None else digit * signs)
        for digit in integers.digits()
    ]


def _scale_and_divide(totals: Sequence[Ints], exponent: int, divisors: Sequence[Ints]) -> Floats:
    """Scales digit sums by ``2**exponent`` and divides by all divisors, rounding once."""
    sums = totals[0]
    fits_in_float = len(totals) == 1 and (
        not len(sums) or int(np.abs(sums).max()) <= _MAX_EXACT_INT
    )
    if fits_in_float and abs(exponent) < _MAX_SAFE_EXPONENT and len(divisors) <= 1:
        floats: Floats = sums.astype(np.float64)
        return np.ldexp(floats / divisors[0] if divisors else floats, exponent)

    def round_block(block: slice) -> Floats:
        columns = _slice_columns(totals, block)
        if not divisors and abs(exponent) < _MAX_SAFE_EXPONENT:
            number = BigIntegers(np.stack(columns)).carry()
            if len(number.digits) <= 4:  # the sum of two floats, which one addition rounds
                high, _, shift = number.estimate
                return np.asarray(np.ldexp(high, shift + exponent))
        return divide_and_round(resolve_carries(columns), exponent, _slice_columns(divisors, block))

    return map_blocks(len(sums), round_block)


def _slice_columns(columns: Sequence[Ints], block: slice) -> list[Ints]:
    return [column[block] for column in columns]


def _variance_numerator(
    counts: Ints, totals: Sequence[Ints], squares: Sequence[Ints]
) -> list[Ints]:
    """Returns the digits of n·Σx² − (Σx)², before carry propagation."""
    sum_digits, square_digits = resolve_carries(totals).digits, resolve_carries(squares).digits
    size = max(len(square_digits), 2 * len(sum_digits) - 1)
    numerator = [np.zeros_like(counts) for _ in range(size)]
    for i, digit in enumerate(square_digits):
        numerator[i] += counts * digit
    for i, left in enumerate(sum_digits):
        for j, right in enumerate(sum_digits):
            numerator[i + j] -= left * right
    return numerator


def _to_int64(totals: Sequence[Ints], is_empty: Mask) -> AggregateResult:
    """Combines digit sums into int64 values, marking overflows as errors."""
    sums = np.zeros_like(totals[0])
    for i, total in enumerate(totals):
        sums += total << (DIGIT_BITS * i)  # correct modulo 2**64
    errors = (
        np.zeros(len(sums), dtype=bool)
        if len(totals) == 1
        else ~_fits_int64(resolve_carries(totals))
    )
    values = pa.array(sums, mask=is_empty | errors)
    return AggregateResult(values, errors if errors.any() else None)


def _fits_int64(number: SignedDigits) -> Mask:
    """Returns a mask of the numbers that fit in int64. Digit 2 starts at bit 52."""
    digits, limit = number.digits, 1 << (63 - 2 * DIGIT_BITS)
    is_int64_min = number.negative & (digits[2] == limit) & (digits[:2] == 0).all(axis=0)
    is_in_range = (digits[2] < limit) | is_int64_min
    return np.asarray(is_in_range & (digits[3:] == 0).all(axis=0))
