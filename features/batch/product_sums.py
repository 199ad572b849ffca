"""Exact sums of products, such as Σxy, over the events that cover each query."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from tondo.features.algebra.moments import Product
from tondo.features.batch.big_integers import BigIntegers, common_exponent
from tondo.features.batch.digits import ScaledIntegers
from tondo.features.batch.order import Ints, Mask, block_slices, run_starts
from tondo.features.batch.queries import Intervals

Inputs = Sequence[npt.NDArray[Any]]
"""One column of int64 or float64 for each input."""
_BLOCK_ROWS = 1 << 13
"""Events or queries per step, chosen so that their digits fit in the CPU cache."""


class SumBlock(NamedTuple):
    """Each product's sums for some queries, with input ``i`` in units of ``2**exponents[i]``."""

    queries: slice
    sums: list[BigIntegers]
    exponents: list[int]


def zero_non_finite(inputs: Inputs) -> tuple[Inputs, Mask]:
    """Sets all inputs of an event to 0 if one is not finite. Also returns a mask of such events."""
    mask = ~np.logical_and.reduce([np.isfinite(column) for column in inputs])
    return [np.where(mask, 0, column) for column in inputs] if mask.any() else inputs, mask


def scaled_products(
    inputs: Inputs, products: Sequence[Product]
) -> tuple[list[ScaledIntegers], Mask]:
    """Returns each event's exact products, and the mask of ``zero_non_finite``."""
    inputs, is_non_finite = zero_non_finite(inputs)
    exponents = [*map(common_exponent, inputs)]
    terms = [
        ScaledIntegers(tuple(digits), None, sum(exponents[index] for index in product))
        for product, digits in zip(
            products, _multiply_inputs(inputs, exponents, products), strict=True
        )
    ]
    return terms, is_non_finite


def _multiply_inputs(
    inputs: Inputs, exponents: Sequence[int], products: Sequence[Product]
) -> list[Ints]:
    """Returns the 26-bit digits of each product. A product must come after its prefix."""
    terms: dict[Product, BigIntegers] = {
        (index,): BigIntegers.from_numbers(column, exponents[index])
        for index, column in enumerate(inputs)
    }
    for product in products:
        if product not in terms:
            terms[product] = (terms[product[:-1]] * terms[product[-1:]]).carry()
    return [terms[product].digits for product in products]


def sum_products(
    intervals: Intervals, inputs: Inputs, products: Sequence[Product]
) -> Iterator[SumBlock]:
    """Yields the sums of finite inputs in blocks. Queries without events may be skipped."""
    used = np.flatnonzero(intervals.first < intervals.end)
    intervals = intervals.chosen(used)
    for events in _independent_parts(intervals):
        first, end = intervals.first[events], intervals.end[events]
        start, stop = int(first.min()), int(end.max())
        # Each part has its own scale, so an outlier makes only its neighbors' numbers longer.
        columns = [column[used[events]] for column in inputs]
        exponents = [*map(common_exponent, columns)]
        part = Intervals(first - start, end - start, stop - start)
        totals = _sum_digits(part, columns, exponents, products)
        for block in block_slices(part.size, _BLOCK_ROWS):
            sums = [BigIntegers(digits[:, block]) for digits in totals]
            yield SumBlock(slice(start + block.start, start + block.stop), sums, exponents)


def _independent_parts(intervals: Intervals) -> Iterator[slice]:
    """Splits the events into small parts that have no query in common, where that is possible."""
    if not len(intervals.first):
        return
    later_starts = np.minimum.accumulate(intervals.first[::-1])[::-1]
    is_gap = np.maximum.accumulate(intervals.end)[:-1] <= later_starts[1:]
    cuts = np.flatnonzero(np.append(True, is_gap))
    # A part should nearly fill a block of queries, unless that takes many blocks of events.
    progress = later_starts[cuts] + cuts // 16
    cuts = cuts[run_starts(progress // (_BLOCK_ROWS * 7 // 8))]
    for start, stop in pairwise([*cuts.tolist(), len(intervals.first)]):
        yield slice(start, stop)


def _sum_digits(
    intervals: Intervals, inputs: Inputs, exponents: Sequence[int], products: Sequence[Product]
) -> list[Ints]:
    changes = [np.zeros((0, intervals.size + 1), dtype=np.int64) for _ in products]
    for block in block_slices(len(intervals.first), _BLOCK_ROWS):
        first, end = intervals.first[block], intervals.end[block]
        terms = _multiply_inputs([column[block] for column in inputs], exponents, products)
        for index, digits in enumerate(terms):
            if len(digits) > len(changes[index]):
                longer = np.zeros((len(digits), intervals.size + 1), dtype=np.int64)
                longer[: len(changes[index])] = changes[index]
                changes[index] = longer
            for change, digit in zip(changes[index], digits, strict=False):
                np.add.at(change, first, digit)
                np.subtract.at(change, end, digit)
    return [np.cumsum(change, axis=1, out=change) for change in changes]
