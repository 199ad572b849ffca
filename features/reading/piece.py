"""The interface of readers: a file's columns, and its rows in pieces of limited size."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from tondo.features.reading.files import DataFile

PIECE_ROWS = 500_000


def row_ranges(rows: Sequence[int], most: int) -> Iterator[range]:
    """Ranges of successive parts, which have these ``rows``: one part, or at most ``most`` rows."""
    start = total = 0
    for part, count in enumerate(rows):
        if part > start and total + count > most:
            yield range(start, part)
            start, total = part, 0
        total += count
    if rows:
        yield range(start, len(rows))


@dataclass(frozen=True, slots=True)
class Piece:
    """Some rows of a file, in the file's own types.

    ``first_row`` counts from 1. Columns are Arrow arrays or lists of JSON values. ``decimal`` is
    the decimal sign of numbers in text, as explained at ``Column``. If rows were left out,
    ``row_numbers`` has the numbers of the remaining ones, and ``remarks`` the reasons.
    """

    columns: Mapping[str, Any]
    rows: int
    first_row: int = 1
    decimal: str | None = None
    row_numbers: Sequence[int] | None = None
    remarks: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Reader(ABC):
    """An open file.

    ``names`` are its columns, with nested objects flattened (address.city); ``top`` are its
    top-level columns. For JSON, these are the columns of the first rows. ``schema`` has the types
    of both, or is None for text and JSON. ``rows`` is the number of rows, or 0 if the file does not
    record it.
    """

    file: DataFile
    top: Sequence[str]
    names: Sequence[str]
    schema: pa.Schema | None = None
    rows: int = 0

    @abstractmethod
    def pieces(self, names: Sequence[str], groups: Sequence[int] | None = None) -> Iterator[Piece]:
        """Reads the rows with these columns; ``groups`` selects row groups of a Parquet file."""
