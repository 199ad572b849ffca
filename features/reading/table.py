"""Reads files in any supported format, either with a declared schema or with all columns."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.reading.arrow_files import ArrowRows, ParquetRows
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import Column, Remarks
from tondo.features.reading.delimited import DelimitedRows
from tondo.features.reading.files import DataFile, wrap_read_errors
from tondo.features.reading.format import Format
from tondo.features.reading.json_rows import JsonRows
from tondo.features.reading.layout import TextTableReader
from tondo.features.reading.names import duplicate_names, is_index, match_columns
from tondo.features.reading.natural import INFERRED_TYPES, TypeInference, infer_cast
from tondo.features.reading.piece import FileReader, Piece
from tondo.features.reading.typed_totals import totals_remarks
from tondo.features.reading.workbook import SheetRows
from tondo.features.values.dtypes import DType, from_arrow, to_arrow

_READERS: Mapping[str, Any] = {
    "arrow": ArrowRows,
    "csv": DelimitedRows,
    "json": JsonRows,
    "parquet": ParquetRows,
    "workbook": SheetRows,
}


def open_file(file: DataFile, format: Format, columns: Mapping[str, DType]) -> FileReader:
    """Opens a file, using ``columns`` to help detect the header and the decimal separator.

    Raises BadInput if the content does not match the suffix.
    """
    with wrap_read_errors(file):
        reader: FileReader = _READERS[file.kind].open(file, format, columns)
        return reader


def read_pieces(
    reader: FileReader, names: Sequence[str], groups: Sequence[int] | None = None
) -> Iterator[Piece]:
    """Yields the named columns of an open file in batches. Raises BadInput if it is corrupt."""
    with wrap_read_errors(reader.file):
        for piece in reader.pieces(names, groups):
            remarks = (
                ()
                if isinstance(reader, TextTableReader)
                else totals_remarks(reader.file.name, piece)
            )
            yield replace(piece, remarks=(*piece.remarks, *remarks))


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
    remarks: Remarks = field(default_factory=Remarks)

    @classmethod
    def of(cls, file: DataFile, schema: Mapping[str, DType], format: Format) -> TypedRows:
        """Opens a file and matches its columns to the schema."""
        reader = open_file(file, format, schema)
        names = [name for name in schema if not name.startswith("__")]  # skip internal columns
        return cls(file, reader, schema, format, match_columns(file.name, names, reader.names))

    @property
    def columns(self) -> Collection[str]:
        """The declared columns found in the file or its partition path, plus optional columns."""
        others = (*self.file.folders, *(self.format.optional or ()))
        return {*self.names, *(name for name in others if name in self.schema)}

    @property
    def others(self) -> Sequence[str]:
        """The file columns that are not declared in the schema."""
        used = {"", *self.names.values()}
        return [name for name in self.reader.names if not (name in used or is_index(name))]

    def tables(self, groups: Sequence[int] | None = None) -> Iterator[pa.Table]:
        """Yields the rows in batches. Raises BadColumn for a value that cannot be converted."""
        names = dict(self.names)
        if self.file.kind == "json":  # a field may first appear after the rows that gave the names
            absent = (n for n in self.schema if n not in names and n not in self.file.folders)
            names |= {name: name for name in absent if not name.startswith("__")}
        for piece in read_pieces(self.reader, list(names.values()), groups):
            yield cast_piece(self.file, piece, self.schema, self.format, names, self.remarks)


def cast_piece(
    file: DataFile | str,
    piece: Piece,
    schema: Mapping[str, DType],
    format: Format,
    names: Mapping[str, str],
    remarks: Remarks,
) -> pa.Table:
    """Casts a batch of rows to a schema's types. Missing columns are null."""
    file_name, folders = (file, {}) if isinstance(file, str) else (file.name, file.folders)
    remarks.sentences += piece.remarks
    arrays = {}
    for name, dtype in schema.items():
        decimal = piece.decimal or format.decimal
        column = Column(
            file_name, name, piece.first_row, format, decimal, remarks, piece.row_numbers
        )
        if name in names:
            arrays[name] = cast_column(column, piece.columns[names[name]], dtype)
            _check_partition_value(column, arrays[name], folders.get(name), dtype)
        elif folders.get(name) is not None:
            arrays[name] = _constant_column(column, folders[name], dtype, piece.rows)
        else:
            arrays[name] = pa.nulls(piece.rows, to_arrow(dtype))
    return pa.table(arrays)


def _check_partition_value(
    column: Column, values: pa.Array, text: str | None, dtype: DType
) -> None:
    """Records a warning for rows that differ from the file's partition value."""
    # A folder may well name only the day of the times in it.
    if text is None or dtype not in ("str", "int", "bool"):
        return
    try:
        expected = cast_column(Column(column.file, column.name), pa.array([text]), dtype)[0]
    except BadInput:
        equal = 0
    else:
        equal = pc.sum(pc.equal(values, expected)).as_py() or 0
    what = f"column {column.name} in the file overrides the partition folder {column.name}={text}"
    column.remarks.add(what, len(values) - equal)


def _constant_column(column: Column, text: str | None, dtype: DType, rows: int) -> pa.Array:
    value = cast_column(column, pa.array([text], pa.string()), dtype)
    return pa.repeat(value[0], rows)


@dataclass(frozen=True, slots=True)
class WholeFiles:
    """Reads multiple files as one table that includes all of their columns.

    ``schema`` is the unified schema. ``needed`` maps required columns to their declared types; the
    remaining columns use their native or inferred types. Text files are read twice, first to infer
    types from all rows, so that memory use does not depend on file size.
    """

    files: Sequence[FileReader]
    needed: Mapping[str, DType]
    format: Format
    schema: pa.Schema
    remarks: Remarks

    @classmethod
    def of(
        cls,
        files: Sequence[DataFile],
        needed: Mapping[str, DType],
        format: Format,
        remarks: Remarks | None = None,
    ) -> WholeFiles:
        """Opens the files, and infers the types of text columns."""
        readers = [open_file(file, format, needed) for file in files]
        schemas = [_resolve_schema(reader, needed, format) for reader in readers]
        names = {name for schema in schemas for name in schema.names}
        folders = []  # columns that are only in folder names
        for name in dict.fromkeys(name for file in files for name in file.folders):
            if name not in names:
                inference = TypeInference()
                texts = pa.array([file.folders.get(name) for file in files], pa.string())
                inference.see(Column("folders", name), texts)
                folders.append((name, to_arrow(needed[name]) if name in needed else inference.type))
        try:
            schema = pa.unify_schemas([*schemas, pa.schema(folders)], promote_options="permissive")
        except (pa.ArrowInvalid, pa.ArrowTypeError) as error:
            raise BadInput(
                f"the files have incompatible schemas: {error}", "Load each file separately."
            ) from None
        return cls(readers, needed, format, schema, Remarks() if remarks is None else remarks)

    def tables(self) -> Iterator[pa.Table]:
        """Yields the rows of all files in order, in batches."""
        for reader in self.files:
            names = _map_column_names(reader, self.needed)
            for piece in read_pieces(reader, list(names.values())):
                self.remarks.sentences += piece.remarks
                columns = [self._column(reader.file, piece, names, field) for field in self.schema]
                yield pa.Table.from_arrays(columns, schema=self.schema)

    def _column(
        self, file: DataFile, piece: Piece, names: Mapping[str, str], field: pa.Field
    ) -> pa.Array:
        decimal = piece.decimal or self.format.decimal
        column = Column(
            file.name,
            field.name,
            piece.first_row,
            self.format,
            decimal,
            self.remarks,
            piece.row_numbers,
        )
        if field.name in names:
            values = _cast(column, piece.columns[names[field.name]], field, self.needed)
            if field.name in self.needed and values.type == to_arrow(self.needed[field.name]):
                text = file.folders.get(field.name)
                _check_partition_value(column, values, text, self.needed[field.name])
            return values
        if file.folders.get(field.name) is None:
            return pa.nulls(piece.rows, field.type)
        texts = pa.array([file.folders[field.name]], pa.string())
        return pa.repeat(_cast(column, texts, field, self.needed)[0], piece.rows)


def _map_column_names(reader: FileReader, needed: Mapping[str, DType]) -> dict[str, str]:
    """Maps output column names to file column names.

    Raises BadInput if two columns have the same name.
    """
    names = [name for name in reader.top if name]
    for duplicate in duplicate_names(names):
        raise BadInput(
            f"{reader.file.name} has two columns named {duplicate!r}", "Rename one column."
        )
    parts = [name for name in needed if name in reader.names and name not in names]
    in_file = match_columns(reader.file.name, needed, [*names, *parts])
    renamed = {header: name for name, header in in_file.items()}
    return {renamed.get(name, name): name for name in [*names, *parts]}


def _resolve_schema(reader: FileReader, needed: Mapping[str, DType], format: Format) -> pa.Schema:
    """Returns a file's schema from its declared, native or inferred column types."""
    names = _map_column_names(reader, needed)
    if (schema := reader.schema) is not None:
        types = {name: schema.field(header).type for name, header in names.items()}
        return pa.schema([(name, _resolve_type(types[name], needed.get(name))) for name in names])
    others = {name: header for name, header in names.items() if name not in needed}
    if reader.file.kind == "json":
        types = _infer_json_types(reader, others)
    else:
        types = _infer_text_types(reader, others, format)
    return pa.schema([(n, to_arrow(needed[n]) if n in needed else types[n]) for n in names])


def _resolve_type(kind: pa.DataType, dtype: DType | None) -> pa.DataType:
    """Chooses a required column's type, preferring the file's type if features support it.

    Keys are not cast, so that a join can reject mismatched key types. Only timestamp columns are
    converted from numbers or strings.
    """
    if dtype is None or pa.types.is_null(kind):
        return kind
    try:
        use_file_type = dtype in (from_arrow(kind), "str", "int", "float", "bool")
    except BadInput:
        use_file_type = False
    return kind if use_file_type else to_arrow(dtype)


def _infer_text_types(
    reader: FileReader, names: Mapping[str, str], format: Format
) -> dict[str, pa.DataType]:
    inferences = {name: TypeInference() for name in names}
    for piece in read_pieces(reader, list(names.values())) if names else ():
        for name, header in names.items():
            decimal = piece.decimal or format.decimal
            column = Column(reader.file.name, name, piece.first_row, format, decimal)
            inferences[name].see(column, piece.columns[header])
    return {name: inference.type for name, inference in inferences.items()}


def _infer_json_types(reader: FileReader, names: Mapping[str, str]) -> dict[str, pa.DataType]:
    types = {name: pa.null() for name in names}
    for piece in read_pieces(reader, list(names.values())):
        for name, header in names.items():
            try:
                kind = pa.array(piece.columns[header]).type
                schemas = [pa.schema([(name, types[name])]), pa.schema([(name, kind)])]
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


def _cast(column: Column, values: Any, field: pa.Field, needed: Mapping[str, DType]) -> pa.Array:
    dtype = needed.get(field.name)
    if dtype is not None and field.type == to_arrow(dtype):
        return cast_column(column, values, dtype)
    if isinstance(values, list):
        return pa.array(values, field.type)
    if pa.types.is_string(values.type) and field.type in INFERRED_TYPES:
        return infer_cast(column, values, field.type)
    return values.cast(field.type)
