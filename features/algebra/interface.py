# compiled with mypyc
"""The operations that define an aggregation: how to add to, merge and finish partial aggregates.

Serving, incremental loads and streams all use these. Partials are never modified: ``add`` and
``merge`` return new ones. ``merge`` is associative and commutative, and ``add`` is consistent with
it, so results do not depend on the order or partitioning of the values. Values are never null, and
0.0 is used for −0.0.
"""

from __future__ import annotations

from typing import Any, Final

from mypy_extensions import mypyc_attr

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.errors import ValueStateError

EventOrder = tuple[int, int, Any]
"""An event's sort key: (event time in µs, available time in µs, sequence number)."""
Partial = Any
ValueAndState = tuple[Any, str]
"""A feature value and its state: value, empty, absent, expired or error."""
FAILED: Final = object()
"""Marks an input that could not be computed."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Algebra:
    """A mergeable aggregation. A subclass defines the first six methods."""

    def empty(self) -> Partial:
        """Returns an empty partial."""
        raise NotImplementedError

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        """Returns a new partial that also includes ``value``."""
        raise NotImplementedError

    def merge(self, a: Partial, b: Partial) -> Partial:
        """Returns a new partial that combines ``a`` and ``b``."""
        raise NotImplementedError

    def finish(self, partial: Partial) -> Any:
        """Returns the final value. Raises ValueStateError if it cannot be computed."""
        raise NotImplementedError

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        """Writes a partial in its canonical binary form."""
        raise NotImplementedError

    def read(self, data: BinaryReader) -> Partial:
        """Decodes a partial from its binary form."""
        raise NotImplementedError

    def negate(self, partial: Partial) -> Partial:
        """Returns the partial that cancels this one, if the aggregation can retract events."""
        raise NotImplementedError

    def for_reading(self) -> Algebra:
        """Returns an algebra that may merge faster. Its results can be finished, but not stored."""
        return self

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        """Consumes a partial of each reader, and writes their merge."""
        self.write(self.merge(self.read(a), self.read(b)), out)

    def finish_encoded(self, data: BinaryReader) -> Any:
        """Consumes a partial, and returns its final value."""
        return self.finish(self.read(data))

    def read_result(self, data: BinaryReader) -> ValueAndState:
        """Consumes a partial, and returns its ``result``."""
        start = data.offset
        try:
            value = self.finish_encoded(data)
        except ValueStateError:
            value = None
        if value:
            return value, "value"
        data.offset = start  # the state depends on the partial
        return self.result(self.read(data))

    def result(self, partial: Partial) -> ValueAndState:
        """Returns the final value with its state."""
        try:
            value = self.finish(partial)
        except ValueStateError:
            return None, "error"
        is_empty = value is None or (not value and partial == self.empty())
        return value, "empty" if is_empty else "value"


def is_nan(value: Any) -> bool:
    """Whether a value is NaN."""
    return isinstance(value, float) and value != value


def value_sort_key(value: Any) -> tuple[bool, Any]:
    """Returns a sort key that orders NaN first and other values in their natural order."""
    return (False, 0) if is_nan(value) else (True, value)
