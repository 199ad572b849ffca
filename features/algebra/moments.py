"""Statistics that follow from exact sums of products: slope, cov, corr, skew and kurtosis.

Each formula is written once, and runs on Python integers here and on columns of large integers in
the batch kernel. Only the final quotient is rounded.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.exact import (
    ZERO,
    add_scaled,
    read_scaled,
    rounded_ratio,
    to_scaled_int,
    write_scaled,
)
from tondo.features.algebra.interface import Algebra, EventOrder, Partial
from tondo.features.algebra.pairs import input_dtypes, unpack_pair
from tondo.features.durations import DAY
from tondo.features.values.dtypes import DType

Product = tuple[int, ...]
"""The indexes of the inputs to multiply. For the inputs (y, x), ``(1, 1)`` is x²."""


class Quotient(NamedTuple):
    """The factors of a numerator, and those of a denominator that is not negative."""

    numerator: tuple[Any, ...]
    denominator: tuple[Any, ...]


def _slope(is_sample: bool, n: Any, y: Any, x: Any, xy: Any, xx: Any) -> Quotient:
    return Quotient((n * xy - x * y,), (n * xx - x * x,))


def _covariance(is_sample: bool, n: Any, y: Any, x: Any, xy: Any) -> Quotient:
    return Quotient((n * xy - x * y,), (n * (n - 1 if is_sample else n),))


def _correlation(is_sample: bool, n: Any, y: Any, x: Any, xy: Any, xx: Any, yy: Any) -> Quotient:
    covariance = n * xy - x * y
    return Quotient((covariance, covariance), (n * xx - x * x, n * yy - y * y))


def _skew(is_sample: bool, n: Any, s1: Any, s2: Any, s3: Any) -> Quotient:
    # mk is the k-th central moment times n**k.
    square = s1 * s1
    m2 = n * s2 - square
    m3 = n * n * s3 - s1 * (m2 * 3 + square)
    if is_sample:
        return Quotient((m3, m3, n * (n - 1)), (m2, m2, m2, (n - 2) * (n - 2)))
    return Quotient((m3, m3), (m2, m2, m2))


def _kurtosis(is_sample: bool, n: Any, s1: Any, s2: Any, s3: Any, s4: Any) -> Quotient:
    m2 = n * s2 - s1 * s1
    m2_squared = m2 * m2
    excess = n * n * (n * s4 - s1 * s3 * 4 + s2 * s2 * 3) - m2_squared * 6  # m4 − 3 · m2²
    if is_sample:
        return Quotient((excess * (n + 1) + m2_squared * 6, n - 1), (m2_squared, (n - 2) * (n - 3)))
    return Quotient((excess,), (m2_squared,))


class Statistic(NamedTuple):
    """How to compute one statistic.

    Attributes:
        formula: Takes whether to correct for a sample, the count, and the sum of each product.
        degrees: Doubling input ``i`` multiplies the quotient by ``2**degrees[i]``.
        min_sample: The minimum number of values with the correction for a sample.
        is_root: Whether the result is the quotient's square root, signed like its first factor.
    """

    formula: Callable[..., Quotient]
    products: tuple[Product, ...]
    degrees: tuple[int, ...]
    min_sample: int = 2
    is_root: bool = False


_PAIR_PRODUCTS = ((0,), (1,), (0, 1), (1, 1), (0, 0))
_POWERS = ((0,), (0, 0), (0, 0, 0), (0, 0, 0, 0))
STATISTICS = {
    "slope": Statistic(_slope, _PAIR_PRODUCTS[:4], (1, -1)),
    "cov": Statistic(_covariance, _PAIR_PRODUCTS[:3], (1, 1)),
    "corr": Statistic(_correlation, _PAIR_PRODUCTS, (0, 0), is_root=True),
    "skew": Statistic(_skew, _POWERS[:3], (0,), min_sample=3, is_root=True),
    "kurtosis": Statistic(_kurtosis, _POWERS, (0,), min_sample=4),
}


class ProductSums(Algebra):
    """Exact sums of products of inputs. Partials are (count, non-finite count, *sums)."""

    def __init__(self, products: Sequence[Product]) -> None:
        self.products = products

    def empty(self) -> Partial:
        return 0, 0, *[ZERO] * len(self.products)

    def of_event(self, inputs: Sequence[float]) -> Partial:
        """Returns the partial of one event. If an input is not finite, it adds to no sum."""
        if not all(map(math.isfinite, inputs)):
            return 1, 1, *[ZERO] * len(self.products)
        factors, terms = [*map(to_scaled_int, inputs)], []
        for product in self.products:
            mantissa, exponent = 1, 0
            for index in product:
                mantissa *= factors[index][0]
                exponent += factors[index][1]
            terms.append((mantissa, exponent) if mantissa else ZERO)
        return 1, 0, *terms

    def merge(self, a: Partial, b: Partial) -> Partial:
        return a[0] + b[0], a[1] + b[1], *map(add_scaled, a[2:], b[2:])

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(partial[0])
        out.integer(partial[1])
        for total in partial[2:]:
            write_scaled(total, out)

    def read(self, data: BinaryReader) -> Partial:
        return data.integer(), data.integer(), *[read_scaled(data) for _ in self.products]


class Moments(ProductSums):
    """One of the ``STATISTICS``, of numbers or of packed pairs."""

    def __init__(self, kind: str, dtype: DType, is_population: bool) -> None:
        self.statistic = STATISTICS[kind]
        super().__init__(self.statistic.products)
        self.dtypes = input_dtypes(dtype)
        self.min_count = 1 if is_population else self.statistic.min_sample
        self._is_sample = not is_population
        self._is_per_day = kind == "slope" and self.dtypes[1] == "time"

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        inputs = unpack_pair(value, self.dtypes) if len(self.dtypes) == 2 else (value,)
        return self.merge(partial, self.of_event(inputs))

    def quotient(self, count: Any, sums: Sequence[Any]) -> Quotient:
        """Applies the formula to integers, or to columns of integers."""
        quotient = self.statistic.formula(self._is_sample, count, *sums)
        if self._is_per_day:
            return Quotient((*quotient.numerator, DAY), quotient.denominator)
        return quotient

    def finish(self, partial: Partial) -> float | None:
        """Returns the result, None if it is undefined, or NaN for non-finite input."""
        count, non_finite_count, *sums = partial
        if count < self.min_count:
            return None
        if non_finite_count:
            return math.nan
        # With the inputs in units of 2**unit, all sums are integers.
        terms = [*zip(sums, map(len, self.products), strict=True)]
        unit = min([total[1] // degree for total, degree in terms])
        integers = [total[0] << (total[1] - unit * degree) for total, degree in terms]
        numerator, denominator = self.quotient(count, integers)
        if not all(denominator):
            return None
        exponent = unit * sum(self.statistic.degrees)
        result = rounded_ratio(math.prod(numerator), math.prod(denominator), exponent)
        if self.statistic.is_root:
            result = -math.sqrt(result) if numerator[0] < 0 else math.sqrt(result)
        return result + 0.0
