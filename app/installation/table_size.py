"""The size of a table in the lake."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TableSize:
    """The size of a lake table; ``bytes`` counts its files, 0 if there are none."""

    rows: int
    bytes: int = 0
