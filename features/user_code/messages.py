"""Encodes requests for a function's process, and decodes its replies. Times are integers (µs)."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.system.lazy_module import LazyModule
from tondo.features.user_code.child.containers import read_arrow, write_arrow
from tondo.features.user_code.child.protocol import TYPE_CODES, pack, unpack
from tondo.features.user_code.failures import RowFailure
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType, element_dtype, to_arrow

pc = LazyModule("pyarrow.compute")  # slow to import, and single rows do not need it
RowResult = tuple[Any, ...] | RowFailure


class RowsReply(NamedTuple):
    """A result for each row, and whether the process has leaked so much that it must be ended."""

    results: list[RowResult]
    needs_restart: bool


class Batch(NamedTuple):
    """The rows of one call of a batch function, and its result's type before any conversion."""

    start: int
    size: int
    result_type: str


class ColumnResults(NamedTuple):
    """An array for each of a function's results, with nulls in the rows that failed."""

    arrays: list[pa.Array]
    failures: dict[int, RowFailure]
    batches: Sequence[Batch] = ()

    def error_mask(self) -> npt.NDArray[np.bool_]:
        """Returns which rows failed."""
        mask = np.zeros(len(self.arrays[0]), dtype=bool)
        mask[list(self.failures)] = True
        return mask

    def take(self, rows: npt.NDArray[Any]) -> ColumnResults:
        """Selects rows by position, and forgets their batches."""
        failed = np.flatnonzero(self.error_mask()[rows]) if self.failures else rows[:0]
        failures = map(self.failures.__getitem__, rows[failed].tolist())
        arrays = [array.take(rows) for array in self.arrays]
        return ColumnResults(arrays, dict(zip(failed.tolist(), failures, strict=True)))

    def rows(self) -> list[RowResult]:
        """Returns the result of each row."""
        return [self.failures.get(index, row) for index, row in enumerate(to_rows(self.arrays))]


def concatenate(parts: Sequence[ColumnResults]) -> ColumnResults:
    """Joins the results of one or more consecutive batches."""
    if len(parts) == 1:
        return parts[0]
    failures, batches, start = dict[int, RowFailure](), list[Batch](), 0
    for part in parts:
        failures.update((start + row, failure) for row, failure in part.failures.items())
        batches += (Batch(start + row, size, name) for row, size, name in part.batches)
        start += len(part.arrays[0])
    columns = zip(*(part.arrays for part in parts), strict=True)
    return ColumnResults(list(map(pa.concat_arrays, columns)), failures, batches)


def wire_type(dtype: DType) -> pa.DataType:
    """Returns the Arrow type of an argument or a result."""
    return to_arrow(dtype.replace("time", "int"))


def to_rows(arrays: Sequence[pa.Array]) -> list[tuple[Any, ...]]:
    """Converts columns to rows of Python values."""
    return list(zip(*(array.to_pylist(maps_as_pydicts="lossy") for array in arrays), strict=True))


def encode_rows(
    spec: FunctionSpec, dtypes: Sequence[DType], rows: Sequence[Sequence[Any]]
) -> bytes:
    """Returns the request for a few rows of arguments."""
    (message,) = pack({"rows": [list(map(_with_floats, row, dtypes)) for row in rows]})
    return bytes(message)


def _with_floats(value: Any, dtype: DType) -> Any:
    if value is None:
        return None
    if dtype == "list<float>":
        return [None if item is None else float(item) for item in value]
    return float(value) if dtype == "float" else value


def decode_rows(spec: FunctionSpec, frame: bytes | bytearray | memoryview) -> RowsReply:
    """Decodes the reply to ``encode_rows``."""
    reply, _ = unpack(frame)
    for index, field in enumerate(spec.results):
        for row in reply["rows"] if field.dtype == "list<float>" else ():
            if isinstance(row[index], str):
                row[index] = memoryview(bytes.fromhex(row[index])).cast("d").tolist()
    results: list[RowResult] = list(map(tuple, reply["rows"]))
    if "failures" in reply:
        for index, failure in _decode_failures(spec, reply).items():
            results[index] = failure
    return RowsReply(results, "needs_restart" in reply)


def _decode_failures(spec: FunctionSpec, reply: dict[str, Any]) -> dict[int, RowFailure]:
    by_message: dict[str, RowFailure] = {}
    failures = {}
    for row, (kind, message, traceback) in reply.get("failures", {}).items():
        if traceback or message not in by_message:
            by_message[message] = RowFailure(f"function {spec.name} {message}", traceback, kind)
        failures[int(row)] = by_message[message]
    return failures


def encode_columns(
    spec: FunctionSpec, dtypes: Sequence[DType], arrays: Sequence[pa.Array], **options: Any
) -> list[Any]:
    """Returns the parts of the request for a batch. They may share memory with the arrays."""
    buffers, is_arrow = [], []
    for parameter, dtype, array in zip(spec.parameters, dtypes, arrays, strict=True):
        container, values = parameter.container, _normalize(array, dtype)
        is_arrow.append(container == "arrow" or (container, dtype) == ("pandas", "str"))
        buffers += [write_arrow(values)] if is_arrow[-1] else _write_column(values, dtype)
    return pack({"count": len(arrays[0]), "is_arrow": is_arrow, **options}, buffers)


def decode_columns(
    spec: FunctionSpec, reply: dict[str, Any], buffers: list[memoryview]
) -> ColumnResults:
    """Decodes the unpacked reply to ``encode_columns``."""
    remaining, arrays = iter(buffers), []
    for field, is_arrow in zip(spec.results, reply["is_arrow"], strict=True):
        if is_arrow:
            array = read_arrow(next(remaining))
            array.validate(full=True)  # user code built it
        else:
            array = _read_column(remaining, field.dtype)
        arrays.append(_normalize(array, field.dtype))
    batches = [Batch(*batch) for batch in reply["batches"]]
    return ColumnResults(arrays, _decode_failures(spec, reply), batches)


def _normalize(array: pa.Array, dtype: DType) -> pa.Array:
    """Gives all NaNs the same bits and sorts the keys of maps, as in single rows."""
    if dtype == "float":
        data = array.buffers()[1] or b""
        if np.isnan(np.frombuffer(data, float, array.offset + len(array))[array.offset :]).any():
            return pc.if_else(pc.is_nan(array), np.nan, array)
    elif "map" in dtype or "float" in dtype:
        lengths, keys, items = _flatten(array)
        if keys is not None:
            entries = pa.table({"row": np.repeat(np.arange(len(array)), lengths), "key": keys})
            order = pc.sort_indices(entries, [("row", "ascending"), ("key", "ascending")])
            keys, items = keys.take(order), items.take(order)
        return _nest(lengths, keys, _normalize(items, element_dtype(dtype)), array.is_null())
    return array


def _flatten(array: pa.Array) -> tuple[Any, pa.Array | None, pa.Array]:
    """Returns the lengths, keys and values of lists or maps."""
    is_map = pa.types.is_map(array.type)
    if is_map:
        array = array.view(pa.list_(array.type.field(0)))
    lengths = array.value_lengths().fill_null(0).to_numpy().astype(np.int64)
    keys, items = array.flatten().flatten() if is_map else (None, array.flatten())
    return lengths, keys, items


def _nest(lengths: Any, keys: pa.Array | None, items: pa.Array, nulls: Any) -> pa.Array:
    offsets = pa.array(np.concatenate([[0], np.cumsum(lengths)]), pa.int32())
    if keys is None:
        return pa.ListArray.from_arrays(offsets, items, mask=nulls)
    return pa.MapArray.from_arrays(offsets, keys, items, mask=nulls)


def _write_column(array: pa.Array, dtype: DType) -> list[Any]:
    nulls = array.is_null().to_numpy(zero_copy_only=False) if array.null_count else b""
    if "<" in dtype:
        lengths, keys, items = _flatten(array)
        key_buffers = [] if keys is None else _write_column(keys, "str")
        return [nulls, lengths, *key_buffers, *_write_column(items, element_dtype(dtype))]
    if array.null_count:
        array = array.fill_null({"bool": False, "str": ""}.get(dtype, 0))
    if dtype != "str":
        return [nulls, array.to_numpy(zero_copy_only=False)]
    text = pc.binary_join(_nest([len(array)], None, array, None), "\0")[0].as_buffer()
    if len(text) - np.count_nonzero(np.frombuffer(text, np.uint8)) == len(array) - 1:
        return [nulls, text, b""]
    return [nulls, b"", json.dumps(array.to_pylist()).encode()]


def _read_column(buffers: Iterator[memoryview], dtype: DType) -> pa.Array:
    null_bytes, data = next(buffers), next(buffers)
    nulls = np.frombuffer(null_bytes, bool) if null_bytes else None
    if dtype in TYPE_CODES:
        return pa.array(np.frombuffer(data, TYPE_CODES[dtype]), wire_type(dtype), mask=nulls)
    if dtype == "str":
        if escaped := next(buffers):
            return pa.array(json.loads(bytes(escaped)), pa.string(), mask=nulls)
        strings = pc.split_pattern(pa.array([bytes(data)], pa.string()), "\0").values
        return strings if nulls is None else pc.if_else(nulls, None, strings)
    lengths = np.frombuffer(data, np.int64)
    keys = _read_column(buffers, "str") if dtype.startswith("map") else None
    items = _read_column(buffers, element_dtype(dtype))
    return _nest(lengths, keys, items, None if nulls is None else pa.array(nulls))
