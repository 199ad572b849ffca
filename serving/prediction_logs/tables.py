"""Converts batches of prediction log records to tables, in the writer."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain
from typing import Any

import msgpack
import numpy as np
import orjson
import pyarrow as pa

from tondo.features.algebra.rows import IS_BOOL, IS_FLOAT, IS_INT, IS_NONE, IS_OBJECT, STATES
from tondo.features.online.blocks import PACKED_VALUE
from tondo.features.system.idle_work import IdleWorker
from tondo.features.values.dtypes import to_arrow
from tondo.serving.inputs.plan import serialize_position
from tondo.serving.prediction_logs.records import CALLER_FIELD, CALLER_KEY, BatchOrigin

_CHUNK_ROWS = 1_024
"""The number of rows converted per chunk, which takes a few milliseconds."""
_ROWS_INDEX = 5
"""The index of the rows in a record."""
_NUMBER_TYPES = {"bool": IS_BOOL, "float": IS_FLOAT, "int": IS_INT, "time": IS_INT}


def read_batch(payload: bytes, worker: IdleWorker | None = None) -> pa.Table:
    """Converts a batch to a table of ``origin.schema``, and the callers if it has any."""
    stream = msgpack.Unpacker(use_list=False, strict_map_key=False, max_buffer_size=len(payload))
    stream.feed(payload)
    origin = BatchOrigin(*next(stream))
    tables = (_build_table(origin, records) for records in _chunk_records(stream))
    return pa.concat_tables(
        [origin.schema.empty_table(), *(worker.iterate(tables) if worker else tables)],
        promote_options="default",
    )


def _chunk_records(stream: Iterable[Any]) -> Iterator[list[Any]]:
    """Groups records into chunks of a few hundred rows."""
    records: list[Any] = []
    rows = 0
    for record in stream:
        records.append(record)
        rows += len(record[_ROWS_INDEX])
        if rows >= _CHUNK_ROWS:
            yield records
            records, rows = [], 0
    if records:
        yield records


def _build_table(origin: BatchOrigin, records: Sequence[Any]) -> pa.Table:
    ids, starts, logged_at, latencies, levels, row_lists, scores, features = zip(
        *records, strict=True
    )
    rows, sizes, schema = [*chain(*row_lists)], [*map(len, row_lists)], origin.schema
    request_ids, numbers = list[str](), list[int]()
    for request_id, start, size in zip(ids, starts, sizes, strict=True):
        is_one_request = isinstance(request_id, str)
        request_ids += [request_id] * size if is_one_request else request_id
        numbers += range(start, start + size) if is_one_request else start
    at, *feature_columns = _feature_columns(origin, features, sizes)
    constants = origin.service, origin.family, origin.version, origin.arm
    columns = (
        request_ids,
        numbers,
        *(pa.repeat(value, len(rows)) for value in constants),
        at,
        *(np.repeat(each, sizes) for each in (logged_at, latencies, levels)),
        *(_json_objects(rows, names) for names in (origin.keys, origin.fields)),
        [*chain(*scores)],
        *feature_columns,
    )
    table = pa.Table.from_arrays([*map(_build_array, columns, schema.types)], schema=schema)
    callers = [each[0].get(CALLER_KEY) if each else None for each in row_lists]
    if not any(callers) or CALLER_FIELD.name in origin.outputs:
        return table
    record_numbers = np.repeat(np.arange(len(sizes)), sizes)
    return table.append_column(CALLER_FIELD, pa.array(callers, pa.string()).take(record_numbers))


def _json_objects(rows: Sequence[Mapping[str, object]], names: Sequence[str]) -> list[str]:
    objects: list[dict[str, object]] = [{} for _ in rows]
    for name in names:
        for row, each in zip(rows, objects, strict=True):
            each[name] = row[name]
    return [*map(bytes.decode, map(orjson.dumps, objects))]


def _feature_columns(
    origin: BatchOrigin, features: Sequence[Any], sizes: list[int]
) -> list[pa.Array]:
    """Returns the times, positions, states and substitutes, followed by the features."""
    is_block = [isinstance(each, tuple) and isinstance(each[0], bytes) for each in features]
    blocks, block_sizes, rows = [], [], list[Any]()
    for each, size, is_packed in zip(features, sizes, is_block, strict=True):
        if is_packed:
            blocks.append(each)
            block_sizes.append(size)
        else:
            rows += _expand_entity_groups(each, size) if isinstance(each, Mapping) else each
    types = [*map(to_arrow, ("time", "str", "list<str>", "list<str>", *origin.dtypes))]
    parts = [_row_columns(rows)] if rows else []
    parts += [_block_columns(origin, blocks, block_sizes)] if blocks else []
    arrays = [[*map(_build_array, part, types)] for part in parts]
    if len(arrays) == 1:
        return arrays[0]
    order = np.argsort(np.argsort(np.repeat(is_block, sizes), kind="stable"))
    return [pa.concat_arrays(pair).take(order) for pair in zip(*arrays, strict=True)]


def _row_columns(rows: Sequence[Any]) -> list[Any]:
    times, values, states, substitutes, positions = zip(*rows, strict=True)
    return [
        times,
        [_positions_json(tuple(each), tuple(each.values())) for each in positions],
        [each or ("value",) * len(values[0]) for each in states],
        [each or ("none",) * len(values[0]) for each in substitutes],
        *zip(*values, strict=True),
    ]


def _block_columns(origin: BatchOrigin, blocks: Sequence[Any], sizes: list[int]) -> list[Any]:
    data, object_lists, times, roles, position_lists = zip(*blocks, strict=True)
    count, width, objects = sum(sizes), len(origin.outputs), [*chain(*object_lists)]
    packed = np.frombuffer(b"".join(data), PACKED_VALUE).reshape(count, width)
    types, bits = (packed["tag"] & 15).T.copy(), packed["bits"].T.copy()
    if objects:
        offsets = np.cumsum([0, *map(len, object_lists[:-1])])
        bits += (types == IS_OBJECT) * np.repeat(offsets, sizes)
    positions = list[str]()
    for names, each, size in zip(roles, position_lists, sizes, strict=True):
        positions += [_positions_json(names, row) for row in each] * (size // len(each))
    starts = np.arange(count + 1, dtype=np.int32) * width
    return [
        np.repeat(times, sizes),
        positions,
        pa.ListArray.from_arrays(starts, pa.array(STATES).take(packed["tag"].ravel() >> 4)),
        pa.ListArray.from_arrays(starts, pa.repeat("none", count * width)),
        *(_unpack_column(*each, objects) for each in zip(origin.dtypes, types, bits, strict=True)),
    ]


def _unpack_column(dtype: str, types: Any, bits: Any, objects: Sequence[object]) -> Any:
    numbers = {IS_BOOL: bits != 0, IS_INT: bits, IS_FLOAT: bits.view("<f8")}
    is_null, expected = types == IS_NONE, _NUMBER_TYPES.get(dtype)
    if expected and (is_null | (types == expected)).all():
        return pa.array(numbers[expected], to_arrow(dtype), mask=is_null)
    return [
        objects[index]
        if kind == IS_OBJECT
        else None
        if kind == IS_NONE
        else numbers[kind][row].item()
        for row, (kind, index) in enumerate(zip(types.tolist(), bits.tolist(), strict=True))
    ]


def _expand_entity_groups(features: Mapping[str, Any], count: int) -> Iterator[tuple[object, ...]]:
    """Expands the features of format 2, which are grouped by entity, into one tuple per row."""
    order = [output for _, outputs, _, _ in features["groups"] for output in outputs]
    indexes = sorted(range(len(order)), key=order.__getitem__)
    for row in range(count):
        values: list[object] = []
        states: list[str] = []
        positions = {}
        for role, outputs, entities, entity_index in features["groups"]:
            entity_values, entity_states, position = entities[entity_index[row]]
            values += entity_values
            states += entity_states or ("value",) * len(outputs)
            if position is not None:
                positions[role] = position
        ordered_values = tuple(values[i] for i in indexes)
        yield features["at"], ordered_values, tuple(states[i] for i in indexes), None, positions


def _build_array(values: Any, dtype: pa.DataType) -> pa.Array:
    if isinstance(values, pa.Array):
        return values
    if pa.types.is_map(dtype):
        values = [list(v.items()) if isinstance(v, Mapping) else v for v in values]
    elif dtype == pa.list_(pa.string()):
        return _low_cardinality_array(values, dtype)
    return pa.array(values, type=dtype)


def _low_cardinality_array(values: Sequence[Any], dtype: pa.DataType) -> pa.Array:
    """Builds an Arrow array from repetitive values, converting each distinct value only once."""
    indexes: dict[Any, int] = {}
    codes = [indexes.setdefault(value, len(indexes)) for value in values]
    return pa.array(list(indexes), type=dtype).take(pa.array(codes))


@lru_cache(4_096)
def _positions_json(roles: tuple[str, ...], positions: tuple[Any, ...]) -> str:
    pairs = zip(roles, positions, strict=True)
    return orjson.dumps({role: serialize_position(*each) for role, each in pairs if each}).decode()
