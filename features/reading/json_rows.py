"""Reads JSON Lines, arrays of objects, and JSON documents with nested rows."""

from __future__ import annotations

import io
import itertools
import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import orjson
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.encodings import encoding_error, open_text, text_encoding
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.json_text import (
    DuplicateKeyCollector,
    find_duplicate_keys,
    is_too_deep,
    may_have_duplicate_keys,
    parse_json,
)
from tondo.features.reading.limits import (
    MAX_DEPTH,
    MAX_ROW_BYTES,
    MIB,
    long_row_error,
    nesting_error,
)
from tondo.features.reading.names import normalize_name
from tondo.features.reading.piece import FileBatch, FileReader
from tondo.features.reading.unnamed import holds_data, is_unnamed, name_columns
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import FrozenMap

_PIECE_ROWS = 50_000
_BATCH_LINES = 1_000
_MAX_LISTED_FIELDS = 5
_CHARACTERS = 1 << 20
_LONGEST_TOKEN = 32
_PIECE_BYTES = 64 * MIB
_ITEM_SEPARATOR = re.compile(r"[\s,]+")
_ROW_LABEL_PATTERN = re.compile(r"-?\d+|\d{4}-\d\d-\d\d.*")
_JSON_FORMAT_HINT = "Use one JSON object per line, or an array of objects."
NumberedRows = Iterator[tuple[int, int, dict[str, Any]]]
"""Yields each row's line number or position, its size in the file, and its values."""
KeyCheck = Callable[[str, Sequence[str]], None]
"""A callback that receives a file position and the conflicting duplicate keys found there."""


@dataclass(frozen=True, slots=True)
class JsonRows(FileReader):
    """Reads a JSON or JSON Lines file.

    If the file is a single object, ``document`` holds its rows and ``repeated`` its duplicate keys.
    ``reads_every_key`` is set when values also depend on keys that are not column names.
    """

    encoding: str = "utf-8"
    document: Sequence[dict[str, Any]] | None = None
    repeated: Sequence[str] = ()
    reads_every_key: bool = False

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> JsonRows:
        """Infers column names from the first rows. Raises BadInput if a row is not an object."""
        encoding = text_encoding(file, format.encoding)
        single_object, duplicate_keys = _parse_single_object(file, encoding)
        document_rows = None if single_object is None else extract_rows(single_object, columns)
        rows = _iter_objects(file, encoding, document_rows, lambda position, keys: None)
        sample = [row for _, _, row in _take(rows, _PIECE_ROWS, _PIECE_BYTES)]
        top_level_names = [*dict.fromkeys(name for row in sample for name in row)]
        names = dict.fromkeys(name for row in sample for name in field_paths(row, columns))
        has_objects = any(
            isinstance(get_nested_value(r, n), dict) for r in sample[:_BATCH_LINES] for n in columns
        )
        # In a document of rows, keys such as "data" are not columns but still hold values.
        reads_every_key = has_objects or (
            document_rows is not None and document_rows != [single_object]
        )

        def has_data(position: int) -> bool:
            key = top_level_names[position]
            return holds_data((row.get(key) for row in sample), may_number_rows=True)

        top = name_columns(top_level_names, columns, has_data)
        renamed = {old: new for old, new in zip(top_level_names, top, strict=True) if old != new}
        return cls(
            file,
            top,
            [renamed.get(name, name) for name in names],
            stored_names=FrozenMap({new: old for old, new in renamed.items()}),
            encoding=encoding,
            document=document_rows,
            repeated=duplicate_keys,
            reads_every_key=reads_every_key,
        )

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches, as lists of JSON values."""
        used_keys = {*names, *(part for name in names for part in name.split("."))}

        def reject_duplicates(position: str, keys: Sequence[str]) -> None:
            for key in keys:
                if self.reads_every_key or key in used_keys:
                    raise BadInput(
                        f"{self.file.name}{position}: duplicate JSON key {key!r}",
                        "Remove or rename the duplicate key.",
                    )

        reject_duplicates("", self.repeated)
        rows = _iter_objects(self.file, self.encoding, self.document, reject_duplicates)
        seen_fields = {*self.top, *self.stored_names.values(), *names}
        seen_fields.update(name.partition(".")[0] for name in names)
        while batch := _take(rows, _PIECE_ROWS, _PIECE_BYTES):
            objects = [row for _, _, row in batch]
            columns = {name: column_values(objects, name) for name in names}
            new_fields = sorted(set[str]().union(*objects) - seen_fields)
            seen_fields.update(new_fields)
            remarks = [self._late_fields_warning(new_fields)] if new_fields else []
            yield FileBatch(columns, len(batch), batch[0][0], remarks=remarks)

    def _late_fields_warning(self, names: Sequence[str]) -> Finding:
        listing = ", ".join(map(repr, names[:_MAX_LISTED_FIELDS])) + ", …" * (
            len(names) > _MAX_LISTED_FIELDS
        )
        return Finding(
            "skipped-columns",
            f"{self.file.name}: skipped {listing} (not present in the first rows)",
            "To load a skipped field, add its exact name to schema=",
            subject=self.file.name,
        )


def _take[Sized: tuple[int, int, Any]](
    rows: Iterator[Sized], max_rows: int, max_bytes: int
) -> list[Sized]:
    """Returns the next rows, until either limit is reached."""
    batch = []
    for row in itertools.islice(rows, max_rows):
        batch.append(row)
        if (max_bytes := max_bytes - row[1]) <= 0:
            break
    return batch


def field_paths(
    row: Mapping[str, Any], columns: Collection[str], prefix: str = ""
) -> Iterator[str]:
    """Yields a row's field paths. Nested objects are flattened unless listed in ``columns``."""
    for name, value in row.items():
        path = f"{prefix}{name}"
        if isinstance(value, dict) and path not in columns:
            yield from field_paths(value, columns, f"{path}.")
        elif value is not None or not any(name.startswith(f"{path}.") for name in columns):
            yield path


def column_values(rows: Sequence[Mapping[str, Any]], name: str) -> list[Any]:
    """Returns a column's values. ``name`` may be a nested path such as address.city."""
    if "." in name:
        return [get_nested_value(row, name) for row in rows]
    return [row.get(name) for row in rows]


def get_nested_value(row: Mapping[str, Any], name: str) -> Any:
    """Returns a row's value for ``name``, which may be a nested path such as address.city."""
    if name in row or "." not in name:
        return row.get(name)
    top_level_key, _, nested_path = name.partition(".")
    nested_value = row.get(top_level_key)
    return (
        get_nested_value(nested_value, nested_path) if isinstance(nested_value, Mapping) else None
    )


def _iter_objects(
    file: DataFile, encoding: str, document: Sequence[dict[str, Any]] | None, check_keys: KeyCheck
) -> NumberedRows:
    """Yields each JSON object with its line number or array position."""
    if document is not None:
        yield from (
            (n, 0, _require_object(file, f"object {n}", row)) for n, row in enumerate(document, 1)
        )
        return
    try:
        with open_text(file, encoding) as text:
            is_array = text.peek().removeprefix(b"\xef\xbb\xbf").lstrip().startswith(b"[")
        with open_text(file, encoding, has_lines=not is_array) as text:
            yield from (_read_array if is_array else _read_lines)(file, text, check_keys)
    except UnicodeError:
        raise encoding_error(file, encoding) from None


def _parse_single_object(file: DataFile, encoding: str) -> tuple[dict[str, Any] | None, list[str]]:
    """Parses a file that consists of one object. Returns the object and its duplicate keys.

    The object is None if the file has several objects or is too large.
    """
    try:
        with open_text(file, encoding, has_lines=False) as stream:
            start = stream.read(_CHARACTERS).removeprefix(b"\xef\xbb\xbf").lstrip()
            line, _, rest = start.partition(b"\n")
            if not start.startswith(b"{") or (rest.strip() and line.rstrip().endswith(b"}")):
                return None, []
            text = start + stream.read(MAX_ROW_BYTES)
            document = parse_json(text)
            _check_depth(file, document)
            duplicate_keys = (
                find_duplicate_keys(text) if may_have_duplicate_keys(text, document) else []
            )
    except ValueError, pa.ArrowInvalid, OSError:
        return None, []  # the error is reported when the rows are read
    return (document, duplicate_keys) if isinstance(document, dict) else (None, [])


def _read_lines(file: DataFile, lines: io.BufferedReader, check_keys: KeyCheck) -> NumberedRows:
    numbered_lines = ((n, len(line), line) for n, line in enumerate(lines, 1) if not line.isspace())
    while batch := _take(numbered_lines, _BATCH_LINES, MIB):
        texts = [(n, line.removeprefix(b"\xef\xbb\xbf")) for n, _, line in batch]
        values = _parse_lines(file, texts, check_keys)
        for (line_number, size, line), value in zip(batch, values, strict=True):
            if size > 2 * MAX_DEPTH and line.count(b"[") + line.count(b"{") > MAX_DEPTH:
                _check_depth(file, value)
            yield line_number, size, _require_object(file, f"line {line_number}", value)


def _check_depth(file: DataFile, value: object) -> None:
    if is_too_deep(value, MAX_DEPTH):
        raise nesting_error(file.name)


def _parse_lines(
    file: DataFile, lines: Sequence[tuple[int, bytes]], check_keys: KeyCheck
) -> Iterator[Any]:
    """Parses JSON lines, first trying all at once because that is much faster."""
    try:
        text = b"[" + b",".join(line for _, line in lines) + b"]"
        values = orjson.loads(text)
        if len(values) == len(lines):
            for line_number, line in lines if may_have_duplicate_keys(text, values) else ():
                check_keys(f", line {line_number}", find_duplicate_keys(line))
            yield from values
            return
    except orjson.JSONDecodeError:
        pass
    for line_number, line in lines:
        try:
            value = json.loads(line.decode())  # takes NaN and Infinity, which Python writes
        except UnicodeError:
            raise
        except ValueError as error:
            raise _syntax_error(file, f"line {line_number}", error) from None
        if may_have_duplicate_keys(line, value):
            check_keys(f", line {line_number}", find_duplicate_keys(line))
        yield value


def _read_array(file: DataFile, stream: io.BufferedReader, check_keys: KeyCheck) -> NumberedRows:
    """Streams objects from a JSON array one at a time to limit memory use."""
    duplicate_hook = DuplicateKeyCollector()
    decoder, text_stream = (
        json.JSONDecoder(object_pairs_hook=duplicate_hook),
        io.TextIOWrapper(stream, "utf-8-sig"),
    )
    buffer, offset, object_number = text_stream.read(_CHARACTERS).lstrip()[1:], 0, 1
    while True:
        if separator := _ITEM_SEPARATOR.match(buffer, offset):
            offset = separator.end()
        if buffer[offset : offset + 1] == "]":
            # Paginated API responses are often saved one after another.
            trailing_text = buffer[offset + 1 :]
            trailing_text += text_stream.read(max(0, _CHARACTERS - len(trailing_text)))
            buffer, offset = trailing_text.lstrip(", \t\r\n"), 1
            if buffer.startswith("["):
                continue
            if "{" in buffer:
                raise BadInput(
                    f"{file.name} contains extra objects after the JSON array", _JSON_FORMAT_HINT
                )
            return
        try:
            value, end = decoder.raw_decode(buffer, offset)
        except ValueError as error:
            pending = len(buffer) - offset
            # Text that is only cut off fails in a string or at its very end.
            is_cut_off = isinstance(error, json.JSONDecodeError) and (
                error.msg.startswith("Unterminated") or error.pos > len(buffer) - _LONGEST_TOKEN
            )
            if is_cut_off and pending > MAX_ROW_BYTES:
                raise long_row_error(file.name) from None
            if not (is_cut_off and (chunk := text_stream.read(max(_CHARACTERS, pending // 4)))):
                raise _syntax_error(file, f"object {object_number}", error) from None
            buffer, offset = buffer[offset:] + chunk, 0
            continue
        if duplicate_hook.keys:
            check_keys(f", object {object_number}", duplicate_hook.keys)
            duplicate_hook.keys.clear()
        if buffer.count("[", offset, end) + buffer.count("{", offset, end) > MAX_DEPTH:
            _check_depth(file, value)
        yield object_number, end - offset, _require_object(file, f"object {object_number}", value)
        offset, object_number = end, object_number + 1


def _syntax_error(file: DataFile, location: str, error: ValueError) -> BadInput:
    reason = error.msg if isinstance(error, json.JSONDecodeError) else "a number is too long"
    return BadInput(f"{file.name}, {location}: invalid JSON ({reason})", _JSON_FORMAT_HINT)


def _require_object(file: DataFile, location: str, value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise BadInput(
            f"{file.name}, {location}: expected a JSON object, found {type(value).__name__}",
            'Format each row as {"column": value, …}.',
        )
    return value


_Row = dict[str, Any]


def extract_rows(document: _Row, columns: Collection[str]) -> Sequence[_Row]:
    """Extracts the rows from a JSON document, or treats the document as a single row.

    ``columns`` lists the expected columns, if known.
    """
    if (frame := _read_split_layout(document, columns)) is not None:
        return frame
    column_names = {normalize_name(name) for name in columns if not is_unnamed(name)}
    cells = list(document.values())
    if cells and all(isinstance(cell, dict) and cell.keys() == cells[0].keys() for cell in cells):
        if _are_row_labels(cells[0], column_names) and not _are_row_labels(document, column_names):
            rows = [{name: document[name][row] for name in document} for row in cells[0]]
            return _with_labels(rows, [*cells[0]], columns)
        if _are_row_labels(document, column_names) and not _are_row_labels(cells[0], column_names):
            return _with_labels(cells, [*document], columns)
    if column_names.isdisjoint(map(normalize_name, document)):
        tables = list(_find_tables(document))
        non_empty_tables = [table for table in tables if table]
        if len(non_empty_tables) == 1 or (column_names and tables and not non_empty_tables):
            return next(iter(non_empty_tables), [])
    return [document]


def _with_labels(rows: Sequence[_Row], labels: Any, columns: Collection[str]) -> Sequence[_Row]:
    """Adds the labels that pandas gives the rows, as a column without a name."""
    if not isinstance(labels, list) or len(labels) != len(rows):
        return rows
    if not (holds_data(labels, may_number_rows=True) or any(map(is_unnamed, columns))):
        return rows
    return [{"": label, **row} for label, row in zip(labels, rows, strict=True)]


def _read_split_layout(document: _Row, columns: Collection[str]) -> Sequence[_Row] | None:
    """Reads pandas' orient="split" layout. Returns None for any other layout."""
    names, rows = document.get("columns"), document.get("data")
    if not (isinstance(names, list) and isinstance(rows, list)):
        return None
    if not all(isinstance(row, list) and len(row) == len(names) for row in rows):
        return None
    objects = [dict(zip(map(str, names), row, strict=True)) for row in rows]
    return _with_labels(objects, document.get("index"), columns)


def _are_row_labels(names: Mapping[str, Any], column_names: Collection[str]) -> bool:
    """Checks whether the keys are row labels rather than column names."""
    if column_names:
        return not any(normalize_name(name) in column_names for name in names)
    return all(map(_ROW_LABEL_PATTERN.fullmatch, names))


def _find_tables(value: Any) -> Iterator[Sequence[_Row]]:
    """Yields the lists of objects in a document, without descending into rows."""
    if isinstance(value, dict):
        for child in value.values():
            yield from _find_tables(child)
    elif isinstance(value, list) and all(isinstance(row, dict) for row in value):
        yield value
