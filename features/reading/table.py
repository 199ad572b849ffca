"""Reads files in any supported format, either with a declared schema or with all columns."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.reading.arrow_files import ArrowRows, ParquetRows
from tondo.features.reading.casts import arrow_type_kind, cast_column
from tondo.features.reading.column import ColumnContext, ConversionWarnings
from tondo.features.reading.delimited import DelimitedRows
from tondo.features.reading.files import DataFile, wrap_read_errors
from tondo.features.reading.format import Format
from tondo.features.reading.json_rows import JsonRows
from tondo.features.reading.layout import TextTableReader
from tondo.features.reading.limits import MAX_COLUMNS
from tondo.features.reading.names import duplicate_names, is_pandas_index, match_columns
from tondo.features.reading.orc_files import OrcRows
from tondo.features.reading.piece import FileBatch, FileReader
from tondo.features.reading.type_inference import (
    INFERRED_TYPES,
    TypeInference,
    cast_to_inferred_type,
    infer_text_type,
    json_array,
    to_logical_type,
)
from tondo.features.reading.typed_totals import TotalsFinder
from tondo.features.reading.unnamed import name_columns
from tondo.features.reading.workbook import SheetRows
from tondo.features.values.dtypes import DType, from_arrow, to_arrow
from tondo.features.values.frozen import FrozenMap

_READERS_BY_KIND: Mapping[str, Any] = {
    "arrow": ArrowRows,
    "csv": DelimitedRows,
    "json": JsonRows,
    "orc": OrcRows,
    "parquet": ParquetRows,
    "workbook": SheetRows,
}


def open_file(file: DataFile, format: Format, columns: Mapping[str, DType]) -> FileReader:
    """Opens a file, using ``columns`` to help detect the header and the decimal separator.

    Raises BadInput if the content does not match the suffix.
    """
    with wrap_read_errors(file):
        reader: FileReader = _READERS_BY_KIND[file.kind].open(file, format, columns)
    if len(reader.names) > MAX_COLUMNS:
        raise BadInput(
            f"{file.name} has {len(reader.names):,} columns, and the limit is {MAX_COLUMNS:,}",
            "Store long vectors as lists, in one column.",
        )
    return reader if reader.schema is None else _with_all_names(reader, reader.schema, columns)


def _with_all_names(reader: FileReader, schema: pa.Schema, declared: Collection[str]) -> FileReader:
    """Names the columns of a typed file that have no name."""

    def has_data(position: int) -> bool:
        name = reader.top[position]
        if schema.get_field_index(name) < 0:  # several have the same empty name
            return False
        kind = arrow_type_kind(schema.field(name).type)
        return kind != "null" and not (kind == "int" and (position == 0 or is_pandas_index(name)))

    top = name_columns(reader.top, declared, has_data)
    renamed = {old: new for old, new in zip(reader.top, top, strict=True) if old != new}
    if not renamed:
        return reader
    return replace(
        reader,
        top=top,
        names=[renamed.get(name, name) for name in reader.names],
        schema=pa.schema([each.with_name(renamed.get(each.name, each.name)) for each in schema]),
        stored_names=FrozenMap({new: old for old, new in renamed.items()}),
    )


def read_file_batches(
    reader: FileReader, names: Sequence[str], groups: Sequence[int] | None = None
) -> Iterator[FileBatch]:
    """Yields the named columns of an open file in batches. Raises BadInput if it is corrupt."""
    with wrap_read_errors(reader.file):
        stored_names = {name: reader.stored_names.get(name, name) for name in names}
        totals = TotalsFinder(reader.file.name)
        for batch in reader.read_batches([*stored_names.values()], groups):
            remarks = () if isinstance(reader, TextTableReader) else totals.findings(batch)
            columns = {name: batch.columns[stored] for name, stored in stored_names.items()}
            yield replace(batch, columns=columns, remarks=(*batch.remarks, *remarks))


@dataclass(frozen=True, slots=True)
class TypedRows:
    """Reads a file and casts its rows to a declared schema.

    ``names`` maps the schema's columns to their names in the file; missing columns are null.
    ``remarks`` is filled while the rows are read.
    """

    file: DataFile
    reader: FileReader
    schema: Mapping[str, DType]
    format: Format
    names: Mapping[str, str]
    remarks: ConversionWarnings = field(default_factory=ConversionWarnings)

    @classmethod
    def from_file(cls, file: DataFile, schema: Mapping[str, DType], format: Format) -> TypedRows:
        """Opens a file and matches its columns to the schema."""
        reader = open_file(file, format, schema)
        names = [name for name in schema if not name.startswith("__")]  # skip internal columns
        headers = match_columns(file.name, names, reader.names)
        other_names = [name for name in names if name not in headers]
        if folders := match_columns(file.name, other_names, list(file.folders)):
            values = {name: file.folders[folder] for name, folder in folders.items()}
            file = replace(file, folders=FrozenMap({**file.folders, **values}))
        return cls(file, reader, schema, format, headers)

    @property
    def columns(self) -> Collection[str]:
        """The declared columns found in the file or its partition path, plus optional columns."""
        implicit_columns = (*self.file.folders, *(self.format.optional or ()))
        return {*self.names, *(name for name in implicit_columns if name in self.schema)}

    @property
    def undeclared_columns(self) -> Sequence[str]:
        """The file columns that are not declared in the schema."""
        used_names = {"", *self.names.values()}
        return [
            name for name in self.reader.names if not (name in used_names or is_pandas_index(name))
        ]

    def find_undeclared(self, names: Collection[str]) -> Collection[str]:
        """Returns those of the names that an undeclared column or a partition folder may have."""
        headers = [*self.undeclared_columns, *self.file.folders]
        is_json = self.file.kind == "json"
        return names if is_json else match_columns(self.file.name, names, [*{*headers}]).keys()

    def tables(
        self, groups: Sequence[int] | None = None, keys: Mapping[str, DType] = FrozenMap()
    ) -> Iterator[pa.Table]:
        """Yields the rows in batches. Raises BadColumn for a value that cannot be converted.

        ``keys`` are undeclared columns to add, if the file has them; see ``with_keys``.
        """
        names = dict(self.names)
        headers = match_columns(self.file.name, keys, self.undeclared_columns)
        if self.file.kind == "json":  # a field may first appear after the rows that gave the names
            absent_columns = (
                n for n in self.schema if n not in names and n not in self.file.folders
            )
            names |= {name: name for name in absent_columns if not name.startswith("__")}
            headers = {
                n: n for n in keys if n not in {*self.file.folders, *names.values()}
            } | headers
        folders = match_columns(self.file.name, keys, list(self.file.folders))
        for batch in read_file_batches(self.reader, [*names.values(), *headers.values()], groups):
            rows = cast_batch(self.file, batch, self.schema, self.format, names, self.remarks)
            values = {
                **{n: [self.file.folders[folder]] * batch.rows for n, folder in folders.items()},
                **{name: batch.columns[header] for name, header in headers.items()},
            }
            yield with_keys(rows, values, keys, self.format)


def with_keys(
    rows: pa.Table, values: Mapping[str, Any], types: Mapping[str, DType], format: Format
) -> pa.Table:
    """Adds key columns that the source does not declare, to compare them with erased keys.

    Nobody asked for these columns, so values that don't fit the key's type are never an error.
    """
    for name, column in values.items():
        try:
            column = cast_column(ColumnContext("", name, format=format), column, types[name])
        except BadInput:
            if isinstance(column, list):
                column = pa.array(
                    [str(v) if isinstance(v, str | int) else None for v in column], pa.string()
                )
            elif to_logical_type(column.type)[0] not in ("str", "int", "float"):
                continue
        rows = rows.append_column(name, column)
    return rows


def cast_batch(
    file: DataFile | str,
    batch: FileBatch,
    schema: Mapping[str, DType],
    format: Format,
    names: Mapping[str, str],
    remarks: ConversionWarnings,
) -> pa.Table:
    """Casts a batch of rows to a schema's types. Missing columns are null."""
    file_name, partition_values = (file, {}) if isinstance(file, str) else (file.name, file.folders)
    remarks.sentences += batch.remarks
    arrays = {}
    for name, dtype in schema.items():
        decimal = batch.decimal or format.decimal
        column = ColumnContext(
            file_name, name, batch.first_row, format, decimal, remarks, batch.row_numbers
        )
        if name in names:
            arrays[name] = cast_column(column, batch.columns[names[name]], dtype)
            _check_partition_value(column, arrays[name], partition_values.get(name), dtype)
        elif partition_values.get(name) is not None:
            arrays[name] = _constant_column(column, partition_values[name], dtype, batch.rows)
        else:
            arrays[name] = pa.nulls(batch.rows, to_arrow(dtype))
    return pa.table(arrays)


def _check_partition_value(
    column: ColumnContext, values: pa.Array, text: str | None, dtype: DType
) -> None:
    """Records a warning for rows that differ from the file's partition value."""
    # A folder may well name only the day of the times in it.
    if text is None or dtype not in ("str", "int", "bool"):
        return
    try:
        expected_value = cast_column(
            ColumnContext(column.file, column.name), pa.array([text]), dtype
        )[0]
    except BadInput:
        match_count = 0
    else:
        match_count = pc.sum(pc.equal(values, expected_value)).as_py() or 0
    message = (
        f"column {column.name} in the file overrides the partition folder {column.name}={text}"
    )
    column.remarks.add(message, len(values) - match_count)


def _constant_column(
    column: ColumnContext, text: str | None, dtype: DType, row_count: int
) -> pa.Array:
    value = cast_column(column, pa.array([text], pa.string()), dtype)
    return pa.repeat(value[0], row_count)


@dataclass(frozen=True, slots=True)
class MultiFileTable:
    """Reads multiple files as one table that includes all of their columns.

    ``schema`` is the unified schema. ``needed`` maps required columns to their declared types; the
    remaining columns use their native or inferred types. Text files are read twice, first to infer
    types from all rows, so that memory use does not depend on file size.
    """

    files: Sequence[FileReader]
    needed: Mapping[str, DType]
    format: Format
    schema: pa.Schema
    remarks: ConversionWarnings

    @classmethod
    def from_files(
        cls,
        files: Sequence[DataFile],
        needed: Mapping[str, DType],
        format: Format,
        remarks: ConversionWarnings | None = None,
    ) -> MultiFileTable:
        """Opens the files, and infers the types of text columns."""
        readers = [open_file(file, format, needed) for file in files]
        schemas = []
        for reader in readers:
            with wrap_read_errors(reader.file):
                schemas.append(_resolve_schema(reader, needed, format))
        names = {name for schema in schemas for name in schema.names}
        partition_fields = []  # columns that are only in folder names
        for name in dict.fromkeys(name for file in files for name in file.folders):
            if name not in names:
                partition_values = pa.array([file.folders.get(name) for file in files], pa.string())
                inferred = infer_text_type(ColumnContext("folders", name), partition_values)
                partition_fields.append(
                    (name, to_arrow(needed[name]) if name in needed else inferred)
                )
        try:
            schema = pa.unify_schemas(
                [*schemas, pa.schema(partition_fields)], promote_options="permissive"
            )
        except (pa.ArrowInvalid, pa.ArrowTypeError) as error:
            raise BadInput(
                f"the files have incompatible schemas: {error}", "Load each file separately."
            ) from None
        return cls(
            readers, needed, format, schema, ConversionWarnings() if remarks is None else remarks
        )

    def tables(self) -> Iterator[pa.Table]:
        """Yields the rows of all files in order, in batches."""
        for reader in self.files:
            names = _map_column_names(reader, self.needed)
            for batch in read_file_batches(reader, list(names.values())):
                self.remarks.sentences += batch.remarks
                columns = [
                    self._build_column(reader.file, batch, names, field) for field in self.schema
                ]
                yield pa.Table.from_arrays(columns, schema=self.schema)

    def _build_column(
        self, file: DataFile, batch: FileBatch, names: Mapping[str, str], field: pa.Field
    ) -> pa.Array:
        decimal = batch.decimal or self.format.decimal
        column = ColumnContext(
            file.name,
            field.name,
            batch.first_row,
            self.format,
            decimal,
            self.remarks,
            batch.row_numbers,
        )
        if field.name in names:
            values = _cast_to_field(column, batch.columns[names[field.name]], field, self.needed)
            if field.name in self.needed and values.type == to_arrow(self.needed[field.name]):
                text = file.folders.get(field.name)
                _check_partition_value(column, values, text, self.needed[field.name])
            return values
        if file.folders.get(field.name) is None:
            return pa.nulls(batch.rows, field.type)
        partition_values = pa.array([file.folders[field.name]], pa.string())
        return pa.repeat(
            _cast_to_field(column, partition_values, field, self.needed)[0], batch.rows
        )


def _map_column_names(reader: FileReader, required_types: Mapping[str, DType]) -> dict[str, str]:
    """Maps output column names to file column names.

    Raises BadInput if two columns have the same name.
    """
    names = [name for name in reader.top if name]
    for duplicate in duplicate_names(names):
        raise BadInput(
            f"{reader.file.name} has two columns named {duplicate!r}", "Rename one column."
        )
    nested_names = [name for name in required_types if name in reader.names and name not in names]
    header_by_name = match_columns(reader.file.name, required_types, [*names, *nested_names])
    name_by_header = {header: name for name, header in header_by_name.items()}
    return {name_by_header.get(name, name): name for name in [*names, *nested_names]}


def _resolve_schema(
    reader: FileReader, required_types: Mapping[str, DType], format: Format
) -> pa.Schema:
    """Returns a file's schema from its declared, native or inferred column types."""
    names = _map_column_names(reader, required_types)
    if (schema := reader.schema) is not None:
        types = {name: schema.field(header).type for name, header in names.items()}
        return pa.schema(
            [(name, _resolve_type(types[name], required_types.get(name))) for name in names]
        )
    undeclared_columns = {
        name: header for name, header in names.items() if name not in required_types
    }
    if reader.file.kind == "json":
        types = _infer_json_types(reader, undeclared_columns)
    else:
        types = _infer_text_types(reader, undeclared_columns, format)
    return pa.schema(
        [(n, to_arrow(required_types[n]) if n in required_types else types[n]) for n in names]
    )


def _resolve_type(arrow_type: pa.DataType, dtype: DType | None) -> pa.DataType:
    """Chooses a required column's type, preferring the file's type if features support it.

    Keys are not cast, so that a join can reject mismatched key types. Only timestamp columns are
    converted from numbers or strings.
    """
    if dtype is None or pa.types.is_null(arrow_type):
        return arrow_type
    try:
        use_file_type = dtype in (from_arrow(arrow_type), "str", "int", "float", "bool")
    except BadInput:
        use_file_type = False
    return arrow_type if use_file_type else to_arrow(dtype)


def _infer_text_types(
    reader: FileReader, names: Mapping[str, str], format: Format
) -> dict[str, pa.DataType]:
    inferences = {name: TypeInference() for name in names}
    for batch in read_file_batches(reader, list(names.values())) if names else ():
        for name, header in names.items():
            decimal = batch.decimal or format.decimal
            column = ColumnContext(reader.file.name, name, batch.first_row, format, decimal)
            inferences[name].update(column, batch.columns[header])
    return {name: inference.type for name, inference in inferences.items()}


def _infer_json_types(reader: FileReader, names: Mapping[str, str]) -> dict[str, pa.DataType]:
    types = {name: pa.null() for name in names}
    for batch in read_file_batches(reader, list(names.values())):
        for name, header in names.items():
            try:
                arrow_type = json_array(batch.columns[header]).type
                schemas = [pa.schema([(name, types[name])]), pa.schema([(name, arrow_type)])]
                types[name] = pa.unify_schemas(schemas, promote_options="permissive").field(0).type
            except OverflowError:
                raise BadInput(
                    f"{reader.file.name}, column {name!r} contains integers that exceed 64 bits",
                    "Store them as strings, or remove the column.",
                ) from None
            except (pa.ArrowInvalid, pa.ArrowTypeError) as error:
                raise BadInput(
                    f"{reader.file.name}, column {name!r} mixes types: {error}",
                    "Use one type, or remove the column.",
                ) from None
    return types


def _cast_to_field(
    column: ColumnContext, values: Any, field: pa.Field, required_types: Mapping[str, DType]
) -> pa.Array:
    dtype = required_types.get(field.name)
    if dtype is not None and field.type == to_arrow(dtype):
        return cast_column(column, values, dtype)
    if isinstance(values, list):
        return pa.array(values, field.type)
    if pa.types.is_string(values.type) and field.type in INFERRED_TYPES:
        return cast_to_inferred_type(column, values, field.type)
    return values.cast(field.type)
