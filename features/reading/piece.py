"""The interface for file readers, which expose column names and read rows in batches."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from tondo.features.findings import Finding
from tondo.features.reading.files import DataFile
from tondo.features.values.frozen import FrozenMap


@dataclass(frozen=True, slots=True)
class FileBatch:
    """A batch of rows from a file, in the file's native types.

    Columns are Arrow arrays or lists of JSON values.

    Attributes:
        first_row: The one-based number of the batch's first row.
        decimal: The decimal separator; see ``Column``.
        row_numbers: The original row numbers, if any rows were skipped.
        remarks: Warnings that explain why rows were skipped.
    """

    columns: Mapping[str, Any]
    rows: int
    first_row: int = 1
    decimal: str | None = None
    row_numbers: Sequence[int] | None = None
    remarks: Sequence[Finding] = ()


@dataclass(frozen=True, slots=True)
class FileReader(ABC):
    """Base class for format-specific file readers.

    For JSON files, the columns are inferred from the first rows.

    Attributes:
        names: The column names, with nested objects flattened (``address.city``).
        top: The top-level column names.
        schema: The types of the flattened and top-level columns, or None for text and JSON.
        rows: The row count, or 0 if the file does not record it.
        stored_names: The file's own spelling of the names given to columns without one.
    """

    file: DataFile
    top: Sequence[str]
    names: Sequence[str]
    schema: pa.Schema | None = None
    rows: int = 0
    stored_names: Mapping[str, str] = field(default=FrozenMap(), kw_only=True)

    @abstractmethod
    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches. ``groups`` selects Parquet row groups."""
