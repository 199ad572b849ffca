"""Reads raw column values from a table's files for type inference."""

from __future__ import annotations

import json
import unicodedata
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.casts import arrow_type_kind
from tondo.features.reading.column import AMBIGUOUS_MARKER
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.names import is_pandas_index, normalize_name
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.table import open_file, read_file_batches
from tondo.features.reading.type_inference import json_array
from tondo.training.drafting.tables import MAX_BYTES, MAX_ROWS


@dataclass(frozen=True, slots=True)
class StringChunk:
    """A chunk of a string column, with its source file and row numbers."""

    file: str
    rows: Sequence[int]
    texts: pa.Array
    path: Path


@dataclass(slots=True)
class RawColumn:
    """A column's values before type inference, collected from one or more files.

    Attributes:
        header: The column's header in the first file.
        files: The files that contain the column.
        parts: The chunks of string values.
        typed: The chunks of non-string values.
        is_text: Whether any file stores the column as categorical.
        has_numbers: Whether some strings were converted from JSON numbers or booleans.
        problem: The reason the column is unreadable, if any.
        headers: The column's header by file path.
        is_code: Whether the column was passed to ``--id``.
    """

    name: str
    header: str
    files: list[DataFile] = field(default_factory=list)
    parts: list[StringChunk] = field(default_factory=list)
    typed: list[pa.Array] = field(default_factory=list)
    decimal: str | None = None
    is_text: bool = False
    has_numbers: bool = False
    problem: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    is_code: bool = False
    _counts: tuple[pa.Array, pa.Array] | None = None

    @property
    def nbytes(self) -> int:
        """The column's in-memory size in bytes."""
        arrays = [*(part.texts for part in self.parts), *self.typed]
        return sum(int(array.nbytes) for array in arrays)

    def concat_strings(self) -> pa.Array:
        """Returns all string chunks as a single array."""
        chunks = [part.texts for part in self.parts]
        return chunks[0] if len(chunks) == 1 else pa.concat_arrays(chunks)

    def count_strings(self) -> tuple[pa.Array, pa.Array]:
        """Returns the distinct strings in the order of the rows, and their counts."""
        if self._counts is None:
            self._counts = count_values(pa.chunked_array([part.texts for part in self.parts]))
        return self._counts

    def clear(self) -> None:
        """Drops the values."""
        self.parts, self.typed, self._counts = [], [], None

    def location_of(self, text: str) -> str:
        """Returns the file and row where a value first occurs."""
        for part in self.parts:
            if (index := pc.index(part.texts, text).as_py()) >= 0:
                return f"{part.file}, row {part.rows[index]}"
        return self.files[0].name

    def add(self, file: DataFile, piece: FileBatch, values: Any) -> None:
        """Adds an Arrow array or a list of JSON values."""
        if isinstance(values, list):
            values = self._to_array(values)
        if pa.types.is_dictionary(values.type):
            values, self.is_text = values.dictionary_decode(), True
        if values.null_count == len(values):
            return
        if arrow_type_kind(values.type) != "text":
            self.typed.append(values)
            return
        rows = piece.row_numbers or range(piece.first_row, piece.first_row + piece.rows)
        self.parts.append(StringChunk(file.name, rows, values.cast(pa.string()), file.path))
        if self.decimal in (None, AMBIGUOUS_MARKER):
            self.decimal = piece.decimal or self.decimal

    def _to_array(self, values: list[Any]) -> pa.Array:
        try:
            return json_array(values)
        except pa.ArrowInvalid, pa.ArrowTypeError, OverflowError:
            self.has_numbers = True
        strings = [v if v is None or isinstance(v, str) else json.dumps(v) for v in values]
        return pa.array(strings, pa.string())


def count_values(values: pa.Array | pa.ChunkedArray) -> tuple[pa.Array, pa.Array]:
    """Returns the distinct values that are not null, and their counts."""
    distinct_values, counts = values.drop_null().value_counts().flatten()
    return distinct_values, counts


def read_raw_columns(files: Sequence[DataFile], format: Format) -> list[RawColumn]:
    """Reads the files' columns up to the size limit. Raises BadInput for an unreadable file."""
    columns: dict[str, RawColumn] = {}
    row_count, is_at_limit = 0, False
    for file in files:
        reader = open_file(file, format, {})
        headers = dict(_register_columns(reader.names, file, columns))
        for name in file.folders:
            if name not in headers:
                columns.setdefault(name, RawColumn(name, name)).files.append(file)
        if is_at_limit or not headers:
            continue
        for piece in read_file_batches(reader, list(headers.values())):
            for name, header in headers.items():
                columns[name].add(file, piece, piece.columns[header])
            for name in file.folders.keys() - headers.keys():
                columns[name].add(file, piece, [file.folders[name]] * piece.rows)
            row_count += piece.rows
            is_at_limit = (
                row_count >= MAX_ROWS and sum(c.nbytes for c in columns.values()) >= MAX_BYTES
            )
            if is_at_limit:
                break
    return list(columns.values())


def _register_columns(
    headers: Sequence[str], file: DataFile, columns: dict[str, RawColumn]
) -> Iterator[tuple[str, str]]:
    """Registers a file's columns and yields (name, header) for each readable column."""
    pairs = [
        (_normalize_header(header), header)
        for header in headers
        if header and not is_pandas_index(header)
    ]
    counts = Counter(name for name, _ in pairs)
    for name, header in pairs:
        # Price ($) and Price (€) would get the same name, so they are reported by their headers.
        column_name = name if name and counts[name] == 1 else header
        column = columns.setdefault(column_name, RawColumn(column_name, header))
        column.files.append(file)
        column.headers[str(file.path)] = header
        if headers.count(header) > 1:
            column.problem = f"{file.name} has two columns with this name. Rename one."
        elif not name:
            column.problem = "its name has no letters or digits. Rename it."
        elif counts[name] > 1 and header != name:
            other_header = next(
                candidate
                for candidate_name, candidate in pairs
                if candidate_name == name and candidate != header
            )
            column.problem = f"its name is too similar to {other_header!r}. Rename one of them."
        else:
            yield column_name, header


def _normalize_header(header: str) -> str:
    return normalize_name(unicodedata.normalize("NFC", header))
