"""The size of a table in the lake."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TableSize:
    """A lake table's row count and total file size in bytes."""

    rows: int
    bytes: int = 0
