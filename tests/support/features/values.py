"""Reads feature values from packed cells."""

from __future__ import annotations

from typing import Any, NamedTuple

from tondo.features.algebra.cells import OpenCell
from tondo.features.algebra.finishing import WindowReader
from tondo.features.algebra.rows import ValueWriter


class Value(NamedTuple):
    value: Any
    state: str


def aggregate(slots, cells, query_time, ttl=None) -> list[Value]:
    """Returns the value of each aggregation, read on its own from a tail and its heads."""
    out, opened = ValueWriter(), [OpenCell(slots.storage, cell) for cell in cells]
    for slot in slots.storage.slots:
        WindowReader([slot], ttl).read(opened, query_time, out)
    return [Value(*each) for each in out.row().values()]
