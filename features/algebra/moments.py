"""Statistics that follow from exact sums of products: slope, cov, corr, skew and kurtosis.

Each formula is written once, in its aggregation's file, and runs on Python integers here and on
columns of large integers in the batch kernel. Only the final quotient is rounded.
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


Quotient = tuple[tuple[Any, ...], tuple[Any, ...]]
"""The factors of a numerator, and those of a denominator that is not negative."""


class Statistic(NamedTuple):
    """How to compute one statistic.

    Attributes:
        formula: Takes whether to correct for a sample, the count, and the sum of each product.
        degrees: Doubling input ``i`` multiplies the quotient by ``2**degrees[i]``.
        min_sample: The minimum number of values with the correction for a sample.
        is_root: Whether the result is the quotient's square root, signed like its first factor.
        is_rate: Whether the result is per day if the second input is a time.
    """

    formula: Callable[..., Quotient]
    products: tuple[Product, ...]
    degrees: tuple[int, ...]
    min_sample: int = 2
    is_root: bool = False
    is_rate: bool = False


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
    """A statistic of numbers or of packed pairs."""

    def __init__(self, statistic: Statistic, dtype: DType, is_population: bool) -> None:
        self.statistic = statistic
        super().__init__(self.statistic.products)
        self.dtypes = input_dtypes(dtype)
        self.min_count = 1 if is_population else self.statistic.min_sample
        self._is_sample = not is_population
        self._is_per_day = statistic.is_rate and self.dtypes[1] == "time"

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        inputs = unpack_pair(value, self.dtypes) if len(self.dtypes) == 2 else (value,)
        return self.merge(partial, self.of_event(inputs))

    def quotient(self, count: Any, sums: Sequence[Any]) -> Quotient:
        """Applies the formula to integers, or to columns of integers."""
        quotient = self.statistic.formula(self._is_sample, count, *sums)
        if self._is_per_day:
            return (*quotient[0], DAY), quotient[1]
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
