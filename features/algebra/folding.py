# compiled with mypyc
"""Builds a partial from a list of events at once, for windows of events.

Adding them one by one would create a partial for each, and copy a map every time.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from operator import mul
from typing import Any

from tondo.features.algebra.collections import Distinct, Grouped, ValueHistogram
from tondo.features.algebra.exact import ALL_FINITE, normalize
from tondo.features.algebra.interface import Algebra, Partial
from tondo.features.algebra.kinds import Count, FloatSum, IntSum, MinMax, TopK, Variance
from tondo.features.algebra.moments import Moments
from tondo.features.algebra.pairs import unpack_pair
from tondo.features.algebra.ranking import Mode, Quantile


def fold_events(algebra: Algebra, events: Sequence[Any], values: list[Any]) -> Partial:
    """Returns the partial of non-null ``values``. Each event starts with its ``EventOrder``.

    A window has too few events to exceed the limit of any map.
    """
    if isinstance(algebra, Grouped):
        return _fold_groups(algebra, events, values)
    if values and (partial := _fold_values(algebra, values)) is not None:
        return partial
    partial = algebra.empty()
    for event, value in zip(events, values, strict=True):
        partial = algebra.add(partial, value, event[:3])
    return partial


def _fold_groups(algebra: Grouped, events: Sequence[Any], pairs: list[Any]) -> Partial:
    groups: dict[Any, tuple[list[Any], list[Any]]] = {}
    for event, (group, value) in zip(events, pairs, strict=True):
        group_events, values = groups.setdefault(group, ([], []))
        if value is not None:
            group_events.append(event)
            values.append(value)
    return {group: fold_events(algebra.inner, *members) for group, members in groups.items()}


def _fold_values(algebra: Algebra, values: list[Any]) -> Partial:
    """Returns the partial of one or more values, or None if they must be added one by one."""
    kind = type(algebra)
    if kind is Count:
        return len(values)
    if kind is IntSum:
        return len(values), sum(values)
    if isinstance(values[0], float) and not math.isfinite(sum(values)):
        return None
    if kind is FloatSum:
        integers, exponent = _to_integers(_compress_sum(values))
        mantissa, exponent = normalize(sum(integers), exponent)
        return len(values), mantissa, exponent, ALL_FINITE
    if kind is Variance:
        integers, exponent = _to_integers(values)
        squares = normalize(sum(map(mul, integers, integers)), 2 * exponent)
        return len(values), normalize(sum(integers), exponent), squares, ALL_FINITE
    if type(algebra) is Moments:
        return _fold_moments(algebra, values)
    if kind is MinMax:
        return algebra.merge((min(values),), (max(values),))
    if kind is TopK:
        return algebra.merge((), tuple(values))
    if isinstance(algebra, Quantile) and algebra.is_exact:
        return dict(Counter(map(float, values)))
    return dict(Counter(values)) if kind in (Distinct, Mode, ValueHistogram) else None


def _fold_moments(algebra: Moments, values: list[Any]) -> Partial:
    columns: list[Sequence[Any]] = [values]
    if len(algebra.dtypes) == 2:
        columns = [*zip(*[unpack_pair(pair, algebra.dtypes) for pair in values], strict=True)]
    if not all(math.isfinite(sum(column)) for column in columns):
        return None
    integers, exponents = zip(*map(_to_integers, columns), strict=True)
    sums = []
    for product in algebra.products:
        terms: Any = integers[product[0]]
        for index in product[1:]:
            terms = map(mul, terms, integers[index])
        sums.append(normalize(sum(terms), sum([exponents[index] for index in product])))
    return len(values), 0, *sums


def _compress_sum(values: list[float]) -> list[float]:
    """Returns a few floats, usually two, whose exact sum is that of ``values``."""
    terms, remainder = [], values.copy()
    try:
        while term := math.fsum(remainder):
            terms.append(term)
            remainder.append(-term)
    except OverflowError:
        return values
    return terms or [0.0]


def _to_integers(values: Sequence[Any]) -> tuple[list[int], int]:
    """Returns finite numbers as multiples of one power of two, and its exponent."""
    ratios = [value.as_integer_ratio() for value in values]
    common = max([denominator for _, denominator in ratios])
    integers = [numerator * (common // denominator) for numerator, denominator in ratios]
    return integers, 1 - common.bit_length()
