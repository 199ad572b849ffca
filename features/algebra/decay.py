"""Exponentially decayed sums and means that do not depend on the order of events.

Instead of decaying old events, later events get larger weights: 2**(time / half-life), rounded to
53 bits. A weight depends only on its event, so weighted sums can be exact. The sum at a query time
is the weighted sum divided by the weight of that time.

Exact sums would grow by one bit per half-life. Time is therefore divided into *eras* of 128
half-lives, and only the era of the newest event and the one before it count.
"""

from __future__ import annotations

import math
from typing import Any

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.exact import ScaledInt, add_scaled, rounded_ratio
from tondo.features.algebra.interface import Algebra, EventOrder, Partial
from tondo.features.algebra.moments import ProductSums

ERA_HALF_LIVES = 128
_LN_2 = (0xB17217F7D1CF79AB, 1 << 64)
_COEFFICIENTS = [_LN_2[0] ** n / (_LN_2[1] ** n * math.factorial(n)) for n in range(16, -1, -1)]
"""The Taylor series of 2**x, highest power first."""
_UNDERFLOW_EXPONENT = -1_200


def weight_at(time: Any, half_life: int) -> tuple[Any, Any]:
    """Returns the weight of a time (µs), or of an array of times, as ``factor · 2**exponent``.

    The factor is from 1 to 2. Unlike ``exp2``, sums and products give the same bits everywhere.
    """
    exponent = time // half_life
    fraction, factor = (time - exponent * half_life) / float(half_life), 0.0
    for coefficient in _COEFFICIENTS:
        factor *= fraction
        factor += coefficient
    return factor, exponent


class Decayed(Algebra):
    """A decayed mean or sum.

    A partial has up to two (era, ``ProductSums`` partial) pairs, newest first. Their inputs are the
    value and its weight relative to the start of the era.
    """

    def __init__(self, kind: str, half_life: int) -> None:
        self.is_mean = kind == "decayed_mean"
        self.half_life = half_life
        self.sums = ProductSums(((0, 1), (1,)) if self.is_mean else ((0, 1),))

    def empty(self) -> Partial:
        return ()

    def add(self, partial: Partial, value: float, order: EventOrder) -> Partial:
        factor, exponent = weight_at(order[0], self.half_life)
        era, exponent = divmod(exponent, ERA_HALF_LIVES)
        sums = self.sums.of_event((value, math.ldexp(factor, exponent)))
        return self.merge(partial, ((era, sums),))

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b:
            return a or b
        eras, newest = dict(a), max(a[0][0], b[0][0])
        for era, sums in b:
            eras[era] = self.sums.merge(eras[era], sums) if era in eras else sums
        return tuple([(era, eras[era]) for era in (newest, newest - 1) if era in eras])

    def finish(self, partial: Partial) -> float | ScaledInt | None:
        """Returns the mean, or the weighted sum for ``decay``; NaN for non-finite input."""
        if not partial:
            return None
        era, (_, non_finite_count, *totals) = partial[0]
        for _, earlier in partial[1:]:
            non_finite_count += earlier[1]
            totals = [
                add_scaled(total, (mantissa, exponent - ERA_HALF_LIVES))
                for total, (mantissa, exponent) in zip(totals, earlier[2:], strict=True)
            ]
        if non_finite_count:
            return math.nan
        mantissa, exponent = totals[0]
        if self.is_mean:
            return rounded_ratio(mantissa, totals[1][0], exponent - totals[1][1]) + 0.0
        return mantissa, exponent + era * ERA_HALF_LIVES

    def decay(self, total: Any, query_time: int) -> Any:
        """Turns a result of ``finish``, or a map of them, into the sum at ``query_time`` (µs)."""
        if total is None:
            return None
        weight = weight_at(query_time, self.half_life)
        if isinstance(total, dict):
            return {group: _divide(each, *weight) for group, each in total.items()}
        return _divide(total, *weight)

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for era, sums in partial:
            out.integer(era)
            self.sums.write(sums, out)

    def read(self, data: BinaryReader) -> Partial:
        return tuple([(data.integer(), self.sums.read(data)) for _ in range(data.count())])


def _divide(total: ScaledInt | float, factor: float, exponent: int) -> float:
    if not isinstance(total, tuple):
        return total
    mantissa, shift = total[0], total[1] - exponent
    if mantissa.bit_length() + shift < _UNDERFLOW_EXPONENT:  # avoids a shift by millions of bits
        return 0.0
    numerator, denominator = factor.as_integer_ratio()
    return rounded_ratio(mantissa * denominator, numerator, shift) + 0.0
