"""Where the values of a list or a map peak, and how evenly they are spread."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import Result, null_mask, to_numpy
from tondo.features.language.functions.building import call
from tondo.features.language.functions.registry import NUMBERS, SCALARS, Overload, Unit, define
from tondo.features.language.list_sums import exact_sum, exact_sums
from tondo.features.language.segments import Segments

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

_HINT = "Use a list or a map, such as sum(col('amount')).by('category')."


def _arg_extreme(pick: Callable[..., Any], ufunc: np.ufunc) -> tuple[Overload, Overload]:
    def row(entries: Iterable[tuple[Any, Any]]) -> Any:
        values = {key: value for key, value in entries if value is not None and value == value}
        return pick(sorted(values), key=values.__getitem__, default=None)

    def column(collections: pa.Array) -> pa.Array:
        rows = Segments.of(collections)
        if pa.types.is_map(collections.type):
            keys = Segments.of(collections, keys=True)
        else:
            indices = np.arange(len(rows.elements)) - rows.spread(rows.starts)
            keys = Segments(pa.array(indices), rows.offsets)
        is_valid = ~null_mask(rows.elements)
        if pa.types.is_floating(rows.elements.type):
            is_valid &= ~np.isnan(to_numpy(rows.elements))
        rows, keys = rows.filter(is_valid), keys.filter(is_valid)
        ranks = rows.sort_keys()
        winners = keys.filter(ranks == rows.spread(rows.reduce(ufunc, ranks)))
        return winners.sort().at(np.zeros(len(collections), np.int64))

    return (
        Overload("list<T> -> int", lambda values: row(enumerate(values)), column, SCALARS),
        Overload("map<str,T> -> str", lambda entries: row(entries.items()), column, SCALARS),
    )


def _entropy_row(collection: Any, base: float) -> float | None:
    values = collection if isinstance(collection, list) else collection.values()
    weights = [float(value) for value in values if value is not None]
    if not weights or not 0 < (total := exact_sum(weights)) < math.inf or min(weights) < 0:
        return None
    shares = (weight / total for weight in weights)
    return 0.0 - exact_sum([share * math.log(share) for share in shares if share]) / math.log(base)


def _entropy_column(collections: pa.Array, base: float) -> Result:
    rows = Segments.of(collections).drop_nulls()
    weights = to_numpy(rows.elements).astype(np.float64, copy=False)
    totals, deferred = exact_sums(rows, weights)
    shares = weights / rows.spread(totals)
    # NumPy's logarithm can differ from math.log in the last bit.
    shares, indices = np.unique(np.where(shares > 0, shares, 1.0), return_inverse=True)
    terms = shares * np.fromiter(map(math.log, shares.tolist()), np.float64, len(shares))
    sums, deferred_sums = exact_sums(rows, terms[indices])
    is_valid = (totals > 0) & (totals < math.inf) & (rows.count(weights < 0) == 0)
    deferred |= deferred_sums
    return Result(0.0 - sums / math.log(base), ~is_valid & ~deferred, deferred=deferred)


class DistributionMethods:
    """The methods that describe the distribution of a list, or of a map's values."""

    __slots__ = ()

    @define(
        *_arg_extreme(max, np.maximum),
        unit=Unit.COUNT,
        hint=_HINT,
        examples={"m.arg_max()": "7", "xs.arg_max()": 2},
    )
    def arg_max(self) -> Expr:
        """Returns the key (a string) of a map's largest value, or its index in a list.

        Nulls and NaN are skipped. On a tie, it is the first index, or the first of ``keys()``.
        """
        return call("arg_max", self)

    @define(
        *_arg_extreme(min, np.minimum),
        unit=Unit.COUNT,
        hint=_HINT,
        examples={"m.arg_min()": "a", "xs.arg_min()": 1},
    )
    def arg_min(self) -> Expr:
        """Returns the key or the index of the smallest value, by the rules of ``arg_max``."""
        return call("arg_min", self)

    @define(
        Overload("list<T>|map<str,T> -> float", _entropy_row, _entropy_column, NUMBERS),
        unit=Unit.COUNT,
        hint="Use a list or a map of counts or weights, as in histogram(col('x')).entropy().",
        examples={"m.entropy()": 0.5983, "xs.entropy(base=2)": 1.7527},
    )
    def entropy(self, base: float | None = None) -> Expr:
        """Returns the Shannon entropy of counts or weights. ``base`` defaults to e.

        The result is null if a value is negative, or if their sum is zero, infinite or NaN.
        """
        base = math.e if base is None else base
        if not (isinstance(base, int | float) and 1 < base < 2**63):
            raise DefinitionError(
                f"entropy() does not accept the base {base!r}", "Use a number above 1, such as 2."
            )
        return call("entropy", self, params=(float(base),))
