# compiled with mypyc
"""Algebras that add retractions or failures to another algebra."""

from __future__ import annotations

from typing import Any, final

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter
from tondo.features.algebra.interface import FAILED, Algebra, EventOrder, Partial
from tondo.features.errors import ValueStateError


@final
class Reversible(Algebra):
    """Adds support for retractions to an additive algebra. Inputs are (value, sign) pairs.

    An event and its retraction may be in different partials. They cancel out when the partials are
    merged.
    """

    def __init__(self, inner: Algebra) -> None:
        self._inner = inner

    def empty(self) -> Partial:
        return self._inner.empty()

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        inner = self._inner
        event = inner.add(inner.empty(), value[0], order)
        return inner.merge(partial, event if value[1] > 0 else inner.negate(event))

    def merge(self, a: Partial, b: Partial) -> Partial:
        return self._inner.merge(a, b)

    def finish(self, partial: Partial) -> Any:
        if (partial if isinstance(partial, int) else partial[0]) < 0:
            raise ValueStateError("more rows were retracted than stored")
        return self._inner.finish(partial)

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        self._inner.write(partial, out)

    def read(self, data: BinaryReader) -> Partial:
        return self._inner.read(data)

    def merge_encoded(self, a: BinaryReader, b: BinaryReader, out: BinaryWriter) -> None:
        self._inner.merge_encoded(a, b, out)


@final
class Fallible(Algebra):
    """Wraps an algebra to count failed values. Any failure turns the result into an error."""

    def __init__(self, inner: Algebra) -> None:
        self._inner = inner

    def empty(self) -> tuple[int, Partial]:
        return 0, self._inner.empty()

    def add(
        self, partial: tuple[int, Partial], value: Any, order: EventOrder
    ) -> tuple[int, Partial]:
        if value is FAILED:
            return partial[0] + 1, partial[1]
        return partial[0], self._inner.add(partial[1], value, order)

    def merge(self, a: tuple[int, Partial], b: tuple[int, Partial]) -> tuple[int, Partial]:
        return a[0] + b[0], self._inner.merge(a[1], b[1])

    def finish(self, partial: tuple[int, Partial]) -> Any:
        if partial[0]:
            raise ValueStateError(f"{partial[0]} values could not be computed")
        return self._inner.finish(partial[1])

    def write(self, partial: tuple[int, Partial], out: BinaryWriter) -> None:
        out.integer(partial[0])
        self._inner.write(partial[1], out)

    def read(self, data: BinaryReader) -> tuple[int, Partial]:
        return data.integer(), self._inner.read(data)
