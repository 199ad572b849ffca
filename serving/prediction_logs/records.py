"""Serializes prediction log records in the replica, and decodes them in the writer.

Building columns would compete with requests for the GIL, so the replica only packs records. A batch
is a MessagePack stream: a ``BatchOrigin`` header followed by the records.

All-``value`` states and all-``none`` substitutes are stored as null, although older releases wrote
them in full. Features grouped by entity stay grouped until the writer expands them.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass
from functools import lru_cache
from typing import Any

import msgpack
import numpy as np
import orjson
import pyarrow as pa

from tondo.features.online import Served
from tondo.features.online.served import ServedBatch
from tondo.features.system.idle_work import IdleWorker
from tondo.features.values.dtypes import DType, to_arrow
from tondo.serving.inputs.plan import RequestShape, serialize_position
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.training.package.answer import PREDICTION

_TIMESTAMP_TYPE = pa.timestamp("us", tz="UTC")
_MAX_RECORD_ROWS = 256
"""The maximum rows packed per call. More would block the replica's other threads."""
_CHUNK_ROWS = 256
"""The number of rows converted per chunk, which takes a few milliseconds."""
_ROWS_INDEX = 5
"""The index of the rows in a record."""

_FIXED_COLUMNS: tuple[tuple[str, pa.DataType], ...] = (
    ("request_id", pa.string()),
    ("row", pa.int32()),
    ("service", pa.string()),
    ("family", pa.string()),
    ("version", pa.int64()),
    ("arm", pa.string()),
    ("at", _TIMESTAMP_TYPE),
    ("logged_at", _TIMESTAMP_TYPE),
    ("latency_us", pa.int64()),
    ("degradation", pa.int32()),
    ("entities", pa.string()),
    ("request", pa.string()),
    ("prediction", pa.float64()),
    ("positions", pa.string()),
    ("states", pa.list_(pa.string())),
    ("substitutes", pa.list_(pa.string())),
)


@dataclass(slots=True)
class PredictionEntry:
    """The prediction log entry for one request. Timestamps are in UTC µs."""

    request_id: str
    version: RespondingVersion
    plan: RequestShape
    rows: Sequence[dict[str, object]]
    logged_at: int
    scored: ScoreResult
    latency_us: int


@dataclass(frozen=True, slots=True)
class BatchOrigin:
    """A batch header: the model version and schema shared by all of its records."""

    service: str
    family: str
    version: int
    arm: str
    keys: Sequence[str]
    fields: Sequence[str]
    outputs: Sequence[str]
    dtypes: Sequence[str]
    answers: DType = "float"
    """The type of the predictions. Batches of earlier releases do not have it."""

    @property
    def schema(self) -> pa.Schema:
        """The table schema: the standard log columns, followed by one column per feature."""
        features = zip(self.outputs, self.dtypes, strict=True)
        standard_columns = {**dict(_FIXED_COLUMNS), PREDICTION: to_arrow(self.answers)}
        return pa.schema(
            [*standard_columns.items(), *((name, to_arrow(dtype)) for name, dtype in features)]
        )

    @property
    def columns(self) -> str:
        """A schema fingerprint. Batches with the same fingerprint can share a table."""
        types = [self.outputs, self.dtypes, *([] if self.answers == "float" else [self.answers])]
        return hashlib.sha256(orjson.dumps(types)).hexdigest()[:16]


def build_batch_origin(version: RespondingVersion, plan: RequestShape) -> BatchOrigin:
    """Builds the batch header for a model version."""
    return BatchOrigin(
        plan.service,
        version.family,
        version.version,
        version.arm,
        tuple(key.name for key in plan.keys),
        tuple(field.name for field in plan.fields),
        plan.outputs,
        plan.dtypes,
        version.answers,
    )


def fixed_columns() -> frozenset[str]:
    """Returns the names of the log's standard, non-feature columns."""
    return frozenset(name for name, _ in _FIXED_COLUMNS)


def pack_entry(entry: PredictionEntry) -> bytes:
    """Serializes an entry, splitting a large one into several records."""
    if len(entry.rows) <= _MAX_RECORD_ROWS:
        return _pack_record(entry, 0)
    return b"".join(
        _pack_record(entry, start) for start in range(0, len(entry.rows), _MAX_RECORD_ROWS)
    )


def pack_selected_rows(entry: PredictionEntry, indexes: Iterable[int]) -> bytes:
    """Serializes some of an entry's rows, keeping their row numbers."""
    return b"".join(_pack_record(entry, index, 1) for index in indexes)


def pack_batch(origin: BatchOrigin, records: Iterable[bytes]) -> bytes:
    """Concatenates a header and serialized records into a batch."""
    return b"".join((_get_packer().pack(astuple(origin)), *records))


def read_batch(payload: bytes, worker: IdleWorker | None = None) -> pa.Table:
    """Converts a batch to a table of ``origin.schema``, one row per prediction."""
    stream = msgpack.Unpacker(use_list=False, strict_map_key=False, max_buffer_size=len(payload))
    stream.feed(payload)
    origin = BatchOrigin(*next(stream))
    tables = (_build_table(origin, records) for records in _chunk_records(stream))
    return pa.concat_tables(
        [origin.schema.empty_table(), *(worker.iterate(tables) if worker else tables)]
    )


def split_batch(payload: bytes, max_bytes: int) -> list[bytes]:
    """Splits a batch into smaller ones, each ending with the record that passes ``max_bytes``."""
    if len(payload) <= max_bytes:
        return [payload]
    stream = msgpack.Unpacker(max_buffer_size=len(payload))
    stream.feed(payload)
    stream.skip()
    header, start, batches = payload[: stream.tell()], stream.tell(), []
    while start < len(payload):
        while stream.tell() < min(start + max_bytes, len(payload)):
            stream.skip()
        batches.append(header + payload[start : stream.tell()])
        start = stream.tell()
    return batches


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


def _pack_record(entry: PredictionEntry, start: int, count: int = _MAX_RECORD_ROWS) -> bytes:
    scored_batch, chunk = entry.scored, slice(start, start + count)
    features = scored_batch.served[chunk]
    encoded_features = (
        _encode_entity_groups(features)
        if isinstance(features, ServedBatch)
        else [*map(_encode_row, features)]
    )
    header = (
        entry.request_id,
        start,
        entry.logged_at,
        entry.latency_us,
        scored_batch.degradation.level,
    )
    record = *header, entry.rows[chunk], scored_batch.predictions[chunk], encoded_features
    content: bytes = _get_packer().pack(record)
    return content


def _encode_row(row: Served) -> tuple[object, ...]:
    substitutes = None if row.is_plain else row.substitutes
    return row.at, row.values, _non_default_states(row.states), substitutes, row.positions


def _encode_entity_groups(features: ServedBatch) -> dict[str, object]:
    groups = [
        (
            group.role,
            group.outputs,
            [(values, _non_default_states(states), at) for values, states, at, _ in group.entities],
            group.places,
        )
        for group in features.groups
    ]
    return {"at": features.at, "groups": groups}


def _non_default_states(states: list[str]) -> list[str] | None:
    return None if states.count("value") == len(states) else states


class _Packers(threading.local):
    """Thread-local storage for MessagePack packers, which are not thread-safe."""

    def __init__(self) -> None:
        self.packer = msgpack.Packer(default=np.generic.item)


_packers = _Packers()


def _get_packer() -> Any:
    return _packers.packer


def _build_table(origin: BatchOrigin, records: Sequence[Any]) -> pa.Table:
    rows = [row for record in records for row in _decode_rows(origin, record)]
    request_ids, row_numbers, *other_columns = zip(*(row[0] for row in rows), strict=True)
    features = zip(*(row[1] for row in rows), strict=True)
    header_values = (origin.service, origin.family, origin.version, origin.arm)
    constant_columns = (pa.repeat(value, len(rows)) for value in header_values)
    columns = (request_ids, row_numbers, *constant_columns, *other_columns, *features)
    schema = origin.schema
    arrays = [
        _build_array(column, field.type) for column, field in zip(columns, schema, strict=True)
    ]
    return pa.Table.from_arrays(arrays, schema=schema)


def _decode_rows(
    origin: BatchOrigin, record: Any
) -> Iterator[tuple[tuple[object, ...], tuple[object, ...]]]:
    """Yields each row's standard values, excluding header fields, and its feature values."""
    request_id, start, logged_at, latency_us, level, rows, predictions, served_features = record
    if isinstance(served_features, Mapping):
        served_features = _expand_entity_groups(served_features, len(rows))
    items = zip(rows, predictions, served_features, strict=True)
    for index, (row, prediction, (at, values, states, substitutes, positions)) in enumerate(items):
        yield (
            (
                request_id,
                start + index,
                at,
                logged_at,
                latency_us,
                level,
                _to_json({name: row[name] for name in origin.keys}),
                _to_json({name: row[name] for name in origin.fields}),
                prediction,
                _positions_json(tuple(positions.items())),
                states or ("value",) * len(values),
                substitutes or ("none",) * len(values),
            ),
            values,
        )


def _expand_entity_groups(features: Mapping[str, Any], count: int) -> Iterator[tuple[object, ...]]:
    """Expands features grouped by entity into one tuple per row."""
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
def _positions_json(positions: tuple[tuple[str, Any], ...]) -> str:
    return _to_json({role: serialize_position(*position) for role, position in positions})


def _to_json(value: object) -> str:
    return orjson.dumps(value).decode()
