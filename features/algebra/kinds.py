"""The algebras of the basic aggregations: how to add to, merge and finish partial aggregates.

Partials are never modified: ``add`` and ``merge`` return new ones. ``merge`` is associative and
commutative, and ``add`` is consistent with it, so results do not depend on the order or
partitioning of the values. Values are never null, and 0.0 is used for −0.0.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Protocol

from tondo.features.algebra import exact
from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.exact import ALL_FINITE, ZERO, NonFiniteCounts, ScaledInt
from tondo.features.values.integers import check_int64

EventOrder = tuple[int, int, Any]
"""An event's sort key: (event time in µs, available time in µs, sequence number)."""
Partial = Any


class Algebra(Protocol):
    """The operations that define a mergeable aggregation."""

    def empty(self) -> Partial:
        """Returns an empty partial."""
        ...

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        """Returns a new partial that also includes ``value``."""
        ...

    def merge(self, a: Partial, b: Partial) -> Partial:
        """Returns a new partial that combines ``a`` and ``b``."""
        ...

    def finish(self, partial: Partial) -> Any:
        """Returns the final value. Raises ValueStateError if it cannot be computed."""
        ...

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        """Writes a partial in its canonical binary form."""
        ...

    def read(self, data: BinaryReader) -> Partial:
        """Decodes a partial aggregate from its binary form."""
        ...


class Count(Algebra):
    """An aggregation that counts values."""

    def empty(self) -> int:
        return 0

    def add(self, partial: int, value: Any, order: EventOrder) -> int:
        return partial + 1

    def merge(self, a: int, b: int) -> int:
        return a + b

    def finish(self, partial: int) -> int:
        return partial

    def write(self, partial: int, out: BinaryWriter) -> None:
        out.integer(partial)

    def read(self, data: BinaryReader) -> int:
        return data.integer()


class IntSum(Algebra):
    """The exact sum or mean of integers, as (count, sum); booleans count as 1 and 0."""

    def __init__(self, kind: str) -> None:
        self._is_mean = kind == "mean"

    def empty(self) -> tuple[int, int]:
        return 0, 0

    def add(self, partial: tuple[int, int], value: int, order: EventOrder) -> tuple[int, int]:
        return partial[0] + 1, partial[1] + int(value)

    def merge(self, a: tuple[int, int], b: tuple[int, int]) -> tuple[int, int]:
        return a[0] + b[0], a[1] + b[1]

    def finish(self, partial: tuple[int, int]) -> int | float | None:
        """Returns the sum or mean. Raises ValueStateError if the sum overflows int64."""
        count, total = partial
        if count == 0:
            return None
        return exact.rounded_ratio(total, count) if self._is_mean else check_int64(total)

    def write(self, partial: tuple[int, int], out: BinaryWriter) -> None:
        out.integers(*partial)

    def read(self, data: BinaryReader) -> tuple[int, int]:
        count, total = data.integers(2)
        return count, total


class FloatSum(Algebra):
    """The sum or mean of floats. Partials are (count, exact finite sum, non-finite counts)."""

    def __init__(self, kind: str) -> None:
        self._is_mean = kind == "mean"

    def empty(self) -> tuple[int, ScaledInt, NonFiniteCounts]:
        return 0, ZERO, ALL_FINITE

    def add(self, partial: Partial, value: float, order: EventOrder) -> Partial:
        count, total, non_finite = partial
        if math.isfinite(value):
            return count + 1, exact.add_scaled(total, to_scaled_int(value)), non_finite
        return count + 1, total, count_non_finite(non_finite, value)

    def merge(self, a: Partial, b: Partial) -> Partial:
        return a[0] + b[0], exact.add_scaled(a[1], b[1]), merge_non_finite(a[2], b[2])

    def finish(self, partial: Partial) -> float | None:
        """Returns the correctly rounded sum or mean, or None if there are no values."""
        count, total, non_finite = partial
        if count == 0:
            return None
        non_finite_total = exact.non_finite_sum(non_finite)
        if non_finite_total is not None:
            return non_finite_total
        return exact.rounded_ratio(total.mantissa, count if self._is_mean else 1, total.exponent)

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        count, total, non_finite = partial
        out.integers(count, *total, *encode_non_finite(non_finite))

    def read(self, data: BinaryReader) -> Partial:
        count, mantissa, exponent, non_finite_marker = data.integers(4)
        return count, ScaledInt(mantissa, exponent), read_non_finite(data, non_finite_marker)


class Variance(Algebra):
    """The variance or standard deviation of a sample or a population.

    Partials are (count, sum, sum of squares, non-finite counts). Both sums are exact, for integers
    and floats alike.
    """

    def __init__(self, kind: str, is_population: bool = False) -> None:
        self._root = kind == "stddev"
        self._ddof = 0 if is_population else 1

    def empty(self) -> Partial:
        return 0, ZERO, ZERO, ALL_FINITE

    def add(self, partial: Partial, value: float, order: EventOrder) -> Partial:
        count, total, squares, non_finite = partial
        if isinstance(value, float) and not math.isfinite(value):
            return count + 1, total, squares, count_non_finite(non_finite, value)
        term = to_scaled_int(value)
        square = ScaledInt(term.mantissa * term.mantissa, 2 * term.exponent)
        return (
            count + 1,
            exact.add_scaled(total, term),
            exact.add_scaled(squares, square),
            non_finite,
        )

    def merge(self, a: Partial, b: Partial) -> Partial:
        total, squares = exact.add_scaled(a[1], b[1]), exact.add_scaled(a[2], b[2])
        return a[0] + b[0], total, squares, merge_non_finite(a[3], b[3])

    def finish(self, partial: Partial) -> float | None:
        """Returns the result, None for too few values, or NaN for non-finite input."""
        count, total, squares, non_finite = partial
        if count <= self._ddof:
            return None
        if non_finite != ALL_FINITE:
            return math.nan
        variance = exact.variance(count, total, squares, self._ddof)
        return math.sqrt(variance) if self._root else variance

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        count, total, squares, non_finite = partial
        out.integers(count, *total, *squares, *encode_non_finite(non_finite))

    def read(self, data: BinaryReader) -> Partial:
        count, *sums, non_finite_marker = data.integers(6)
        return (
            count,
            ScaledInt(*sums[:2]),
            ScaledInt(*sums[2:]),
            read_non_finite(data, non_finite_marker),
        )


class MinMax(Algebra):
    """The minimum or maximum, with NaN propagated. Partials are tuples of zero or one value."""

    def __init__(self, kind: str) -> None:
        self._is_max = kind == "max"

    def empty(self) -> tuple[Any, ...]:
        return ()

    def add(self, partial: tuple[Any, ...], value: Any, order: EventOrder) -> tuple[Any, ...]:
        return self.merge(partial, (value,))

    def merge(self, a: tuple[Any, ...], b: tuple[Any, ...]) -> tuple[Any, ...]:
        if not a or not b:
            return a or b
        if is_nan(a[0]) or is_nan(b[0]):
            return (math.nan,)
        return a if (a[0] >= b[0]) == self._is_max else b

    def finish(self, partial: tuple[Any, ...]) -> Any:
        return partial[0] if partial else None

    def write(self, partial: tuple[Any, ...], out: BinaryWriter) -> None:
        out.value(partial[0] if partial else None)

    def read(self, data: BinaryReader) -> tuple[Any, ...]:
        value = data.value()
        return () if value is None else (value,)


class FirstLast(Algebra):
    """The first or last ``k`` values in event order, including duplicates.

    ``unpack`` decodes values that are stored in packed form: one list, or ``k`` records in a row.
    """

    def __init__(
        self, kind: str, k: int | None, unpack: Callable[[bytes], Any] | None = None
    ) -> None:
        self._newest_first = kind == "last"
        self._is_scalar = k is None
        self._k = k or 1
        self._unpack = unpack

    def empty(self) -> tuple[Any, ...]:
        return ()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        return self.merge(partial, ((*order, value),))

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b:
            return a or b
        if self._k == 1:
            left, right = a[0], b[0]
            if left[0] == right[0]:
                left, right = event_sort_key(left), event_sort_key(right)
            return a if (left >= right) == self._newest_first else b
        events = sorted(a + b, key=event_sort_key, reverse=self._newest_first)
        return tuple(events[: self._k])

    def finish(self, partial: Partial) -> Any:
        """Returns one value, or a list if ``k`` is set. ``last`` lists the newest value first."""
        if not partial:
            return None
        if self._unpack is not None:
            return self._unpack(b"".join([event[3] for event in partial]))
        return partial[0][3] if self._is_scalar else [event[3] for event in partial]

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.integer(len(partial))
        for event_time, available_at, sequence, value in partial:
            out.times(event_time, available_at)
            out.value(sequence)
            out.value(value)

    def read(self, data: BinaryReader) -> Partial:
        size = data.integer()
        return (
            (data.event_entry(),) if size == 1 else tuple([data.event_entry() for _ in range(size)])
        )


class TopK(Algebra):
    """The ``k`` largest values, largest first, including duplicates; NaN is lowest."""

    def __init__(self, k: int) -> None:
        self._k = k

    def empty(self) -> tuple[Any, ...]:
        return ()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        return self.merge(partial, (value,))

    def merge(self, a: Partial, b: Partial) -> Partial:
        return tuple(sorted(a + b, key=value_sort_key, reverse=True)[: self._k])

    def finish(self, partial: Partial) -> list[Any] | None:
        return list(partial) or None

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.value(list(partial))

    def read(self, data: BinaryReader) -> Partial:
        return tuple(data.value())


def to_scaled_int(value: float) -> ScaledInt:
    """Losslessly converts a finite number to a scaled integer."""
    numerator, denominator = value.as_integer_ratio()
    return exact.normalize(numerator, 1 - denominator.bit_length())


def count_non_finite(non_finite: NonFiniteCounts, value: float) -> NonFiniteCounts:
    """Returns new counts that include ``value``, which is NaN or infinite."""
    kind = "nan" if value != value else "plus" if value > 0 else "minus"
    return non_finite._replace(**{kind: getattr(non_finite, kind) + 1})


def merge_non_finite(a: NonFiniteCounts, b: NonFiniteCounts) -> NonFiniteCounts:
    """Adds two sets of NaN and infinity counts."""
    if a is ALL_FINITE or b is ALL_FINITE:
        return b if a is ALL_FINITE else a
    return NonFiniteCounts(a.nan + b.nan, a.plus + b.plus, a.minus + b.minus)


def is_nan(value: Any) -> bool:
    """Whether a value is NaN."""
    return isinstance(value, float) and value != value


def value_sort_key(value: Any) -> tuple[bool, Any]:
    """Returns a sort key that orders NaN first and other values in their natural order."""
    return (False, 0) if is_nan(value) else (True, value)


def event_sort_key(event: tuple[int, int, Any, Any]) -> tuple[Any, ...]:
    """Returns a sort key of event time, available time, sequence (nulls first) and value."""
    event_time, available_at, sequence, value = event
    sequence_key = (False, 0) if sequence is None else (True, sequence)
    return event_time, available_at, sequence_key, value_sort_key(value)


def encode_non_finite(counts: NonFiniteCounts) -> tuple[int, ...]:
    """Encodes NaN and infinity counts: 0 if there are none, otherwise 1 and the three counts."""
    return (0,) if counts is ALL_FINITE or counts == ALL_FINITE else (1, *counts)


def read_non_finite(reader: BinaryReader, marker: int) -> NonFiniteCounts:
    """Reads the NaN and infinity counts, which are only stored if ``marker`` is not 0."""
    return NonFiniteCounts(*reader.integers(3)) if marker else ALL_FINITE
