"""Reads and writes Arrow bodies: streams of record batches with a column for each key and field.

Types are checked once per column, not for each value.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Mapping, Sequence
from itertools import repeat

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.values.dtypes import from_arrow, to_arrow
from tondo.serving.errors import TooLarge
from tondo.serving.inputs.body import MAX_BODY, MAX_ROWS, Request, Row
from tondo.serving.inputs.fields import Field, compile_field, parse_time, suggest_names
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.tensors import STRING_DATATYPE, Tensor, text_array

ARROW_MEDIA_TYPE = b"application/vnd.apache.arrow.stream"
_CHECKED_BY_VALUE = frozenset({("float", "int"), ("float", "bool"), ("int", "bool")})
"""Pairs of a column's and a field's type that fit for some numbers; see ``FieldReader``."""


def warm_up_arrow() -> None:
    """Triggers Arrow's lazy import of pandas, which takes up to a second."""
    pa.array([])


class _PandasBlocker:
    def find_spec(self, name: str, *_: object) -> None:
        if name == "pandas":
            raise ModuleNotFoundError(name=name)


def keep_arrow_from_importing_pandas() -> None:
    """Makes Arrow's only attempt fail, which saves a sixth of a standalone server's start.

    Arrow then cannot convert from or to pandas, so never call this in a user's program.
    """
    sys.meta_path.insert(0, blocker := _PandasBlocker())
    try:
        warm_up_arrow()
    finally:
        sys.meta_path.remove(blocker)


def read_table(body: bytes) -> pa.Table:
    """Parses and fully validates an Arrow stream. Raises BadInput or TooLarge."""
    try:
        reject_compressed(body)
        with pa.ipc.open_stream(body) as stream:
            table = stream.read_all()
        table.validate(full=True)
    except (pa.ArrowException, OSError, ValueError, struct.error) as error:
        raise BadInput(
            f"the body is not an Arrow stream: {error}", "Use pyarrow.ipc.new_stream."
        ) from None
    if table.num_rows > MAX_ROWS:
        raise TooLarge(
            f"the request is too large: {table.num_rows} rows",
            f"Send at most {MAX_ROWS} at a time.",
        )
    if not table.num_rows:
        raise BadInput("the table has no rows", "Send at least one row.")
    return table


def table_to_request(shape: RequestShape, table: pa.Table) -> Request:
    """Builds a request from a table with one column per entity key and request field.

    ``at`` in the schema's metadata is the time of the request. Raises BadInput with the name of the
    first invalid column.
    """
    names = [field.name for field in (*shape.keys, *shape.fields)]
    unknown_names = [name for name in table.column_names if name not in names]
    if unknown_names:
        raise BadInput(
            f"unknown column {unknown_names[0]!r}", suggest_names(unknown_names[0], names)
        )
    _check_unique_columns(table)
    entities, request = _to_records(shape.keys, table), _to_records(shape.fields, table)
    return Request(tuple(map(Row, entities, request)), _parse_request_time(table))


def untyped_request(table: pa.Table) -> Request:
    """Builds a request without schema validation, for an unavailable model's fallback."""
    types = zip(table.column_names, table.columns, strict=True)
    records = _to_records(
        [compile_field(name, from_arrow(column.type)) for name, column in types], table
    )
    return Request(tuple(map(Row, records, records)), _parse_request_time(table))


def table_to_tensors(table: pa.Table) -> dict[str, Tensor]:
    """Converts each column to a string or numeric tensor. Numeric nulls become NaN."""
    _check_unique_columns(table)
    tensors = {}
    for name, column in zip(table.column_names, table.columns, strict=True):
        dtype = from_arrow(column.type)
        if dtype == "str":
            tensors[name] = Tensor(name, STRING_DATATYPE, text_array(_read_strings(name, column)))
            continue
        if dtype not in ("bool", "int", "float"):
            raise BadInput(
                f"column {name!r} has unsupported type {column.type}", "Send numbers or strings."
            )
        is_numeric = pa.types.is_floating(column.type) or pa.types.is_integer(column.type)
        # Casting takes ten times as long as everything else, so it is avoided.
        values = (column if is_numeric else column.cast(pa.float64())).to_numpy()
        tensors[name] = Tensor(name, "FP64", values)
    return tensors


def write_arrow_stream(
    columns: Mapping[str, pa.Array], metadata: Mapping[str, str | bytes]
) -> bytes:
    """Serializes columns and schema metadata to an Arrow IPC stream."""
    batch = pa.record_batch(dict(columns)).replace_schema_metadata(dict(metadata))
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batch.schema) as stream:
        stream.write_batch(batch)
    content: bytes = sink.getvalue().to_pybytes()
    return content


def _check_unique_columns(table: pa.Table) -> None:
    if len(set(table.column_names)) < len(table.column_names):
        raise BadInput("column names must be unique")


def _parse_request_time(table: pa.Table) -> int | None:
    raw_time = (table.schema.metadata or {}).get(b"at")
    return None if raw_time is None else parse_time(raw_time.decode("latin-1"), '"at"')


def _to_records(fields: Sequence[Field], table: pa.Table) -> list[dict[str, object]]:
    if not fields:
        return [{} for _ in range(table.num_rows)]
    names, columns = (
        [field.name for field in fields],
        [_read_column(field, table) for field in fields],
    )
    return list(map(dict, map(zip, repeat(names), zip(*columns, strict=True))))


def _read_column(field: Field, table: pa.Table) -> list[object]:
    try:
        column = table[field.name]
    except KeyError:
        if field.is_optional:
            return [None for _ in range(table.num_rows)]
        raise BadInput(
            f"column {field.name!r} is missing", f"Add it with type {field.dtype}."
        ) from None
    dtype = from_arrow(column.type)
    if (dtype, field.dtype) in _CHECKED_BY_VALUE:
        return list(column.to_pylist())
    is_hashed_id = (column.type, field.dtype) == (pa.uint64(), "str")
    if dtype != field.dtype and (dtype, field.dtype) != ("int", "float") and not is_hashed_id:
        raise BadInput(
            f"column {field.name!r} has the wrong type: {dtype}", f"Send {field.dtype} values."
        )
    if _shares_buffers(column.type):
        _check_string_size(field.name, column)
    elif any(_shares_buffers(column.type.field(n).type) for n in range(column.type.num_fields)):
        raise BadInput(
            f"column {field.name!r} has unsupported type {column.type}", "Send plain strings."
        )
    try:
        column = column.cast(to_arrow(field.dtype))
    except pa.ArrowException as error:
        raise BadInput(f"column {field.name!r}: {error}", f"Send {field.dtype}.") from None
    if field.dtype == "time":
        column = pc.strftime(column, "%Y-%m-%dT%H:%M:%SZ")
    values: list[object] = column.to_pylist()
    return values


def _shares_buffers(arrow_type: pa.DataType) -> bool:
    """Whether an Arrow type lets multiple values reference the same bytes."""
    return bool(pa.types.is_dictionary(arrow_type) or pa.types.is_string_view(arrow_type))


def _read_strings(name: str, column: pa.ChunkedArray) -> list[str | None]:
    if _shares_buffers(column.type):
        _check_string_size(name, column)
    strings: list[str | None] = column.to_pylist()
    return strings


def _check_string_size(name: str, column: pa.ChunkedArray) -> None:
    """Limits a column's total string size, since many rows can refer to one long string."""
    sizes = map(
        _string_view_size if pa.types.is_string_view(column.type) else _decoded_dictionary_size,
        column.chunks,
    )
    size = sum(sizes)
    if size > MAX_BODY:
        raise TooLarge(
            f"the strings in column {name!r} are too large: {size:,} bytes", "Send fewer rows."
        )


def _decoded_dictionary_size(chunk: pa.DictionaryArray) -> int:
    lengths = pc.binary_length(chunk.dictionary).cast(pa.int64())
    return pc.sum(lengths.take(chunk.indices)).as_py() or 0


def _string_view_size(chunk: pa.Array) -> int:
    """Sums a string view array's lengths, stored in the first 4 bytes of each 16-byte view."""
    valid_values = chunk.drop_null()
    views = np.frombuffer(valid_values.buffers()[1], "<i4").reshape(-1, 4)
    return int(
        views[valid_values.offset : valid_values.offset + len(valid_values), 0].sum(dtype=np.int64)
    )


_VERSION_FIELD, _HEADER_TYPE_FIELD, _HEADER_FIELD, _METADATA_FIELD = 0, 1, 2, 4
_METADATA_V5 = 4
_DICTIONARY_BATCH, _RECORD_BATCH = 2, 3
_DICTIONARY_DATA_FIELD = 1
_COMPRESSION_FIELD = 3


def reject_compressed(body: bytes) -> None:
    """Raises BadInput if a stream contains compressed batches, or an Arrow error if invalid.

    Arrow decompresses without a size limit, so a small body could exhaust memory. The message
    headers are therefore checked before reading.
    """
    for message in pa.ipc.MessageReader.open_stream(body):
        if _is_compressed(message.metadata.to_pybytes()):
            raise BadInput("compressed record batches are not supported", "Disable compression.")


def _is_compressed(header: bytes) -> bool:
    """Whether a verified Arrow message header (``Message.fbs``) specifies compression."""
    message = _FlatbufferTable(header, 0)
    kind = header[message.field_offset(_HEADER_TYPE_FIELD)]
    if kind not in (_DICTIONARY_BATCH, _RECORD_BATCH):
        return False
    version = message.field_offset(_VERSION_FIELD)
    if message.field_offset(_METADATA_FIELD) and not (version and header[version] >= _METADATA_V5):
        return True  # before version 5, custom metadata had the compression
    batch = _FlatbufferTable(header, message.field_offset(_HEADER_FIELD))
    if kind == _DICTIONARY_BATCH:
        batch = _FlatbufferTable(header, batch.field_offset(_DICTIONARY_DATA_FIELD))
    return batch.field_offset(_COMPRESSION_FIELD) != 0


class _FlatbufferTable:
    """A table in a flatbuffer, to which the 32-bit offset at ``reference`` points."""

    def __init__(self, data: bytes, reference: int) -> None:
        self._data = data
        self._start = reference + struct.unpack_from("<I", data, reference)[0]
        self._vtable_start = self._start - struct.unpack_from("<i", data, self._start)[0]

    def field_offset(self, number: int) -> int:
        """Returns a field's byte offset, or 0 if the field is absent."""
        (size,) = struct.unpack_from("<H", self._data, self._vtable_start)
        position = 4 + 2 * number
        if position >= size:
            return 0
        (offset,) = struct.unpack_from("<H", self._data, self._vtable_start + position)
        return self._start + offset if offset else 0
