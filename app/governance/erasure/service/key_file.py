"""Reads the keys to erase from a table file."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.subject import Subject
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.layout import TextTableReader
from tondo.features.reading.table import TypedRows, cast_batch, read_file_batches

MAX_KEYS = 100_000
"""The maximum number of keys in one request, and in the requests that are processed together."""


def read_key_file(entity: Entity, path: Path) -> Subject:
    """Reads one key per row, ignoring duplicates and other columns.

    Raises BadInput instead of guessing, because a misread key would erase someone else.
    """
    try:
        return _read_subject(entity, path)
    except BadInput as error:
        if "--" in error.hint.replace("--key", ""):  # the reader suggests options of `ingest`
            hint = "Save the keys as a CSV file in UTF-8, with plain integers and ISO 8601 times."
            raise BadInput(error.what, hint) from None
        raise


def _read_subject(entity: Entity, path: Path) -> Subject:
    if not path.is_file():
        raise BadInput(f"file {path} not found", "Pass a table file with one key per row.")
    schema = dict(zip(entity.keys, entity.types, strict=True))
    rows = TypedRows.from_file(data_file(path), schema, Format())
    header_hint = f"Start the file with the header {','.join(schema)}, then list one key per row."
    if missing_columns := [name for name in schema if name not in rows.names]:
        raise BadInput(f"{path.name} has no column {missing_columns[0]}", header_hint)
    if isinstance(rows.reader, TextTableReader) and rows.reader.layout.lines > 1:
        raise BadInput(f"{path.name} has lines above its header", header_hint)
    keys = set[tuple[Any, ...]]()
    for key in _read_keys(rows):
        keys.add(key)
        if len(keys) > MAX_KEYS:
            raise BadInput(f"{path.name} has more than {MAX_KEYS:,} keys", "Split the file.")
    if remarks := list(rows.remarks.messages()):
        raise BadInput(f"{path.name} is ambiguous: {remarks[0]}", header_hint)
    if not keys:
        raise BadInput(f"{path.name} has no keys", header_hint)
    return Subject.from_keys(entity, keys)


def _read_keys(rows: TypedRows) -> Iterator[tuple[Any, ...]]:
    for batch in read_file_batches(rows.reader, list(rows.names.values())):
        table = cast_batch(rows.file, batch, rows.schema, rows.format, rows.names, rows.remarks)
        columns = []
        for name, dtype in rows.schema.items():
            values = (table[name].cast(pa.int64()) if dtype == "time" else table[name]).to_pylist()
            cells = batch.columns[rows.names[name]]
            cells = cells if isinstance(cells, list) else cells.to_pylist()
            for index, (cell, value) in enumerate(zip(cells, values, strict=True)):
                if problem := _describe_problem(cell, value, dtype, rows.names[name]):
                    row = batch.row_numbers[index] if batch.row_numbers else batch.first_row + index
                    raise BadInput(
                        f"{rows.file.name}, column {name!r}, row {row}: {problem}",
                        "Correct or remove the row."
                        + (" To erase exactly this key, use --key." if value else ""),
                    )
            columns.append(values)
        yield from zip(*columns, strict=True)


def _describe_problem(cell: Any, value: Any, dtype: str, header: str) -> str | None:
    if value is None or value == "":
        return "the key is empty"
    if dtype == "str" and isinstance(cell, int | float):
        return f"{cell!r} is a number, but the key is a string and may have lost leading zeros"
    if dtype == "str" and value != value.strip():
        return f"{cell!r} starts or ends with whitespace"
    if dtype == "str" and any(unicodedata.category(char) in ("Cc", "Cf") for char in value):
        return f"{cell!r} contains an invisible character"
    if dtype == "str" and value.startswith('="'):
        return f"{cell!r} is a spreadsheet formula"
    if value == header:
        return "the header is repeated"
    if dtype == "int" and isinstance(cell, str) and cell.strip() != str(value):
        return f"{cell!r} is not a plain integer"
    return None
