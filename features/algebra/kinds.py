# compiled with mypyc
"""The algebras of the basic aggregations.

The sums repeat ``merge_encoded`` and ``finish_encoded``: with their exact types, the compiled code
allocates no partials.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, final

from tondo.features.algebra import exact
from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.exact import ALL_FINITE, ZERO, NonFiniteCounts, ScaledInt
from tondo.features.algebra.interface import Algebra, EventOrder, is_nan, value_sort_key
from tondo.features.errors import ValueStateError

IntTotal = tuple[int, int]
"""A count and a sum."""
FloatTotal = tuple[int, int, int, NonFiniteCounts]
"""A count, the mantissa and the exponent of the finite values' sum, and the other values."""
Squares = tuple[int, ScaledInt, ScaledInt, NonFiniteCounts]
"""A count, the sum of the finite values and of their squares, and the other values."""
Items = tuple[Any, ...]


@final
class Count(Algebra):
    """An aggregation that counts values."""

    def empty(self) -> int:
        return 0

    def add(self, partial: int, value: Any, order: EventOrder) -> int:
        return partial + 1

    def merge(self, a: int, b: int) -> int:
        return a + b

    def negate(self, partial: int) -> int:
        return -partial

    def finish(self, partial: int) -> int:
        return partial

    def write(self, partial: int, out: BinaryWriter) -> None:
        out.integer(partial)

    def read(self, data: BinaryReader) -> int:
        return data.integer()

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        self.write(self.merge(self.read(a), self.read(b)), out)

    def finish_encoded(self, data: BinaryReader) -> Any:
        return self.finish(self.read(data))


@final
class IntSum(Algebra):
    """The exact sum or mean of integers; booleans count as 1 and 0."""

    def __init__(self, kind: str) -> None:
        self._is_mean = kind == "mean"

    def empty(self) -> IntTotal:
        return 0, 0

    def add(self, partial: IntTotal, value: Any, order: EventOrder) -> IntTotal:
        return self.merge(partial, (1, int(value)))

    def merge(self, a: IntTotal, b: IntTotal) -> IntTotal:
        return a[0] + b[0], a[1] + b[1]

    def negate(self, partial: IntTotal) -> IntTotal:
        return -partial[0], -partial[1]

    def finish(self, partial: IntTotal) -> Any:
        """Returns the sum or mean. Raises ValueStateError if the sum overflows int64."""
        count, total = partial
        if count == 0:
            return None
        if self._is_mean:
            return exact.rounded_ratio(total, count)
        if (total if total >= 0 else ~total).bit_length() > 63:
            raise ValueStateError("integer overflow")
        return total

    def write(self, partial: IntTotal, out: BinaryWriter) -> None:
        out.integer(partial[0])
        out.integer(partial[1])

    def read(self, data: BinaryReader) -> IntTotal:
        return data.integer(), data.integer()

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        self.write(self.merge(self.read(a), self.read(b)), out)

    def finish_encoded(self, data: BinaryReader) -> Any:
        return self.finish(self.read(data))


@final
class FloatSum(Algebra):
    """The correctly rounded sum or mean of floats."""

    def __init__(self, kind: str) -> None:
        self._is_mean = kind == "mean"

    def empty(self) -> FloatTotal:
        return 0, 0, 0, ALL_FINITE

    def add(self, partial: FloatTotal, value: Any, order: EventOrder) -> FloatTotal:
        if not math.isfinite(value):
            return self.merge(partial, (1, 0, 0, exact.count_non_finite(value)))
        mantissa, exponent = exact.to_scaled_int(value)
        return self.merge(partial, (1, mantissa, exponent, ALL_FINITE))

    def merge(self, a: FloatTotal, b: FloatTotal) -> FloatTotal:
        mantissa, exponent = exact.add_scaled((a[1], a[2]), (b[1], b[2]))
        return a[0] + b[0], mantissa, exponent, exact.add_non_finite(a[3], b[3])

    def negate(self, partial: FloatTotal) -> FloatTotal:
        return -partial[0], -partial[1], partial[2], tuple([-count for count in partial[3]])

    def finish(self, partial: FloatTotal) -> Any:
        count, mantissa, exponent, non_finite = partial
        if count == 0:
            return None
        if len(non_finite):
            return exact.non_finite_sum(non_finite)
        return exact.rounded_ratio(mantissa, count if self._is_mean else 1, exponent)

    def write(self, partial: FloatTotal, out: BinaryWriter) -> None:
        out.integer(partial[0])
        exact.write_scaled((partial[1], partial[2]), out)
        exact.write_non_finite(partial[3], out)

    def read(self, data: BinaryReader) -> FloatTotal:
        count = data.integer()
        mantissa, exponent = exact.read_scaled(data)
        return count, mantissa, exponent, exact.read_non_finite(data)

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        self.write(self.merge(self.read(a), self.read(b)), out)

    def finish_encoded(self, data: BinaryReader) -> Any:
        return self.finish(self.read(data))


@final
class Variance(Algebra):
    """The variance or standard deviation of a sample or a population, of integers or floats."""

    def __init__(self, kind: str, is_population: bool = False) -> None:
        self._is_root = kind == "stddev"
        self._ddof = 0 if is_population else 1

    def empty(self) -> Squares:
        return 0, ZERO, ZERO, ALL_FINITE

    def add(self, partial: Squares, value: Any, order: EventOrder) -> Squares:
        if not math.isfinite(value):
            return self.merge(partial, (1, ZERO, ZERO, exact.count_non_finite(value)))
        term = exact.to_scaled_int(value)
        return self.merge(partial, (1, term, (term[0] * term[0], 2 * term[1]), ALL_FINITE))

    def merge(self, a: Squares, b: Squares) -> Squares:
        total, squares = exact.add_scaled(a[1], b[1]), exact.add_scaled(a[2], b[2])
        return a[0] + b[0], total, squares, exact.add_non_finite(a[3], b[3])

    def finish(self, partial: Squares) -> Any:
        """Returns the result, None for too few values, or NaN for non-finite input."""
        count, total, squares, non_finite = partial
        if count <= self._ddof:
            return None
        if len(non_finite):
            return math.nan
        variance = exact.variance(count, total, squares, self._ddof)
        return math.sqrt(variance) if self._is_root else variance

    def write(self, partial: Squares, out: BinaryWriter) -> None:
        out.integer(partial[0])
        exact.write_scaled(partial[1], out)
        exact.write_scaled(partial[2], out)
        exact.write_non_finite(partial[3], out)

    def read(self, data: BinaryReader) -> Squares:
        count, total, squares = data.integer(), exact.read_scaled(data), exact.read_scaled(data)
        return count, total, squares, exact.read_non_finite(data)

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        self.write(self.merge(self.read(a), self.read(b)), out)

    def finish_encoded(self, data: BinaryReader) -> Any:
        return self.finish(self.read(data))


@final
class MinMax(Algebra):
    """The minimum or maximum, with NaN propagated. Partials are tuples of zero or one value."""

    def __init__(self, kind: str) -> None:
        self._is_max = kind == "max"

    def empty(self) -> Items:
        return ()

    def add(self, partial: Items, value: Any, order: EventOrder) -> Items:
        return self.merge(partial, (value,))

    def merge(self, a: Items, b: Items) -> Items:
        if len(a) == 0 or len(b) == 0:
            return a if len(a) else b
        if is_nan(a[0]) or is_nan(b[0]):
            return (math.nan,)
        return a if bool(a[0] >= b[0]) == self._is_max else b

    def finish(self, partial: Items) -> Any:
        return partial[0] if len(partial) else None

    def write(self, partial: Items, out: BinaryWriter) -> None:
        out.value(self.finish(partial))

    def read(self, data: BinaryReader) -> Items:
        value = data.value()
        return () if value is None else (value,)


class FirstLast(Algebra):
    """The first or last ``k`` values in event order, including duplicates.

    Partials have (event time, available time, sequence, value) entries. ``unpack`` decodes values
    that are stored in packed form: one list, or ``k`` records in a row.
    """

    def __init__(
        self, kind: str, k: int | None, unpack: Callable[[bytes], Any] | None = None
    ) -> None:
        self._newest_first = kind == "last"
        self._is_scalar = k is None
        self._k = k or 1
        self._unpack = unpack

    def empty(self) -> Items:
        return ()

    def add(self, partial: Items, value: Any, order: EventOrder) -> Items:
        return self.merge(partial, ((order[0], order[1], order[2], value),))

    def merge(self, a: Items, b: Items) -> Items:
        return merge_entries(a, b, self._k, self._newest_first, event_sort_key)

    def finish(self, partial: Items) -> Any:
        """Returns one value, or a list if ``k`` is set. ``last`` lists the newest value first."""
        if len(partial) == 0:
            return None
        if self._is_scalar and self._unpack is None:
            return partial[0][3]
        values = [entry[3] for entry in partial]
        return values if self._unpack is None else self._unpack(b"".join(values))

    def write(self, partial: Items, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for entry in partial:
            write_entry(entry, entry[3], out)

    def read(self, data: BinaryReader) -> Items:
        count = data.count()
        if count == 1:
            return ((data.time(), data.time(), data.value(), data.value()),)
        return tuple([(data.time(), data.time(), data.value(), data.value()) for _ in range(count)])


@final
class TopK(Algebra):
    """The ``k`` largest values, largest first, including duplicates; NaN is lowest."""

    def __init__(self, k: int) -> None:
        self._k = k

    def empty(self) -> Items:
        return ()

    def add(self, partial: Items, value: Any, order: EventOrder) -> Items:
        return self.merge(partial, (value,))

    def merge(self, a: Items, b: Items) -> Items:
        return tuple(sorted(a + b, key=value_sort_key, reverse=True)[: self._k])

    def finish(self, partial: Items) -> Any:
        return list(partial) if len(partial) else None

    def write(self, partial: Items, out: BinaryWriter) -> None:
        out.value(partial)

    def read(self, data: BinaryReader) -> Items:
        return tuple(data.value())


def create_sum(kind: str, dtype: str) -> Algebra:
    """Returns the algebra of ``sum`` or ``mean`` for an input type."""
    return FloatSum(kind) if dtype == "float" else IntSum(kind)


def merge_entries(
    a: Items, b: Items, limit: int, newest_first: bool, sort_key: Callable[[Any], Any]
) -> Items:
    """Returns the first entries of two sorted partials. ``sort_key`` decides at equal times."""
    if len(a) == 0 or len(b) == 0:
        entries = a if len(a) else b
        return entries if len(entries) <= limit else entries[:limit]
    if limit == 1:
        return (a[0] if _is_as_new(a[0], b[0], sort_key) == newest_first else b[0],)
    merged, i, j = list[Any](), 0, 0
    for _ in range(min(limit, len(a) + len(b))):
        if i == len(a) or j == len(b):
            takes_a = j == len(b)
        elif newest_first:
            takes_a = _is_as_new(a[i], b[j], sort_key)
        else:  # ties differ at most in the bits of a NaN, and keep their order
            takes_a = _is_as_new(b[j], a[i], sort_key)
        if takes_a:
            merged.append(a[i])
            i += 1
        else:
            merged.append(b[j])
            j += 1
    return tuple(merged)


def _is_as_new(a: Items, b: Items, sort_key: Callable[[Any], Any]) -> bool:
    a_time: int = a[0]
    b_time: int = b[0]
    return bool(sort_key(a) >= sort_key(b)) if a_time == b_time else a_time > b_time


def write_entry(entry: Items, value: Any, out: BinaryWriter) -> None:
    """Writes an event's two times and its sequence, followed by ``value``."""
    out.time(entry[0])
    out.time(entry[1])
    out.value(entry[2])
    out.value(value)


def event_sort_key(event: Items) -> Items:
    """Returns a sort key of event time, available time, sequence (nulls first) and value."""
    event_time, available_at, sequence, value = event
    return event_time, available_at, sequence is not None, sequence, value_sort_key(value)
