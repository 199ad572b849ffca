"""Infers a schemaless source's columns from its table and input files.

A column that no feature uses never causes a file to be rejected. If its type is unsupported or
conflicts with the table, the column is skipped and the reason is reported.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.lake import Lake
from tondo.features.offline.tables.lake_events import with_table_schema
from tondo.features.reading.casts import arrow_type_kind
from tondo.features.reading.column import BadColumn
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.names import duplicate_names, is_pandas_index, normalize_name
from tondo.features.reading.table import TypedRows, open_file
from tondo.features.reading.type_inference import is_naive_time_type, to_logical_type
from tondo.features.values.dtypes import DType

RequiredColumns = Mapping[str, DType | None]
"""Maps each column used by features to its required type, or None if unspecified."""
_SAFE_CASTS = frozenset(
    {("text", "str"), ("bool", "bool"), ("int", "int"), ("float", "float"), ("time", "time")}
)
"""Conversions that cannot fail for any value."""


@dataclass(slots=True)
class _InferredColumns:
    """The types inferred so far, the columns that may widen, and the skipped columns."""

    needed: RequiredColumns
    format: Format
    types: dict[str, DType]
    names: dict[str, str] = field(default_factory=dict)
    widening: dict[str, DType] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)

    def add(self, column: pa.Field, *, is_new: bool) -> None:
        """Registers a file column, using the matching name from the definitions or the table."""
        name = self.names.get(normalize_name(column.name), column.name)
        dtype, reason = self._infer_type(name, column.type)
        if name in self.types:
            if is_new and (self.types[name], dtype) == ("int", "float"):
                self.widening[name] = "float"
        elif dtype is not None:
            self.types[name] = dtype
            self.names.setdefault(normalize_name(name), name)
            self.left_out.pop(name, None)
            if column.type == pa.uint64() and self.needed.get(name) is None:
                self.widening[name] = "str"  # hashed ids
        elif not is_pandas_index(name):
            self.left_out[name] = reason

    def _infer_type(self, name: str, arrow_type: pa.DataType) -> tuple[DType | None, str]:
        """Infers a column's type. Returns (type, "") or, on failure, (None, reason)."""
        if (declared_type := self.needed.get(name)) is not None:
            return declared_type, ""
        if name.startswith("__"):
            return None, "names that begin with __ are reserved"
        if is_naive_time_type(arrow_type) and self.format.zone is None and name not in self.needed:
            return None, "its timestamps have no time zone (set one with --times)"
        if arrow_type_kind(arrow_type) == "bytes":  # Impala's text; other bytes are skipped later
            return "str", ""
        return to_logical_type(arrow_type)

    def widen_or_skip(self, error: BadColumn) -> None:
        """Handles a conversion error by widening the column or skipping it.

        Re-raises the error if a feature requires the column.
        """
        name = error.column
        if name in self.widening:
            self.types[name] = self.widening.pop(name)
        elif name in self.needed:
            raise error
        else:
            del self.types[name]
            self.left_out[name] = error.what


def with_open_schema(
    lake: Lake,
    source: Source,
    files: Sequence[DataFile],
    format: Format,
    required_columns: RequiredColumns,
) -> tuple[Source, Mapping[str, str]]:
    """Returns the source with its inferred schema, and the reason for each skipped column.

    Raises BadInput if a column that a feature needs does not fit, DefinitionError if there is
    neither a table nor a file with types.
    """
    required_columns = {**dict.fromkeys(source.named_columns), **required_columns}
    stored_types: Mapping[str, DType] = {}
    if source.table in lake.tables():
        stored_types = with_table_schema(source, lake).given_columns
    columns = _InferredColumns(
        required_columns,
        format,
        dict(stored_types),
        {normalize_name(n): n for n in (*required_columns, *stored_types)},
    )
    for file in files:
        reader = open_file(file, format, columns.types)
        if reader.schema is not None:
            duplicates = duplicate_names(reader.names)
            columns.left_out.update(
                dict.fromkeys(duplicates, "the column appears twice in the file")
            )
            fields = [reader.schema.field(name) for name in reader.names if name not in duplicates]
            for column in (*fields, *(pa.field(name, pa.string()) for name in file.folders)):
                columns.add(column, is_new=column.name not in stored_types)
    if not columns.types:
        raise DefinitionError(
            f"source {source.name!r} declares no schema, and {files[0].name} has no column types",
            f"Run `tondo features preview {files[0].path}` to get a suggested schema.",
        )
    for name in required_columns:
        if name in columns.left_out:
            reason = columns.left_out[name]
            raise BadInput(
                f"{files[0].name}: features of {source.name} require column {name!r}, but {reason}",
                "Correct the column in the file.",
            )
    for file in files:
        _skip_invalid_columns(columns, file)
    return source.with_schema(columns.types), columns.left_out


def _skip_invalid_columns(columns: _InferredColumns, file: DataFile) -> None:
    """Checks risky type conversions in advance and skips the columns that fail.

    Columns that features need are checked later, when all rows are read.
    """
    rows = TypedRows.from_file(file, columns.types, columns.format)
    unchecked_names = [n for n in rows.names if n in columns.widening or n not in columns.needed]
    if (schema := rows.reader.schema) is not None:
        arrow_types = {name: schema.field(rows.names[name]).type for name in unchecked_names}
        unchecked_names = [
            name
            for name, kind in arrow_types.items()
            if kind == pa.uint64() or (arrow_type_kind(kind), rows.schema[name]) not in _SAFE_CASTS
        ]
    while unchecked_names:
        types = {name: columns.types[name] for name in unchecked_names}
        try:
            for _ in TypedRows.from_file(file, types, columns.format).tables():
                pass
            return
        except BadColumn as error:
            columns.widen_or_skip(error)
            unchecked_names.remove(error.column)
