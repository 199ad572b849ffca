"""Serializes prediction log records in the replica.

Building columns would compete with requests for the GIL, so the replica only packs records. A batch
is a MessagePack stream: a ``BatchOrigin`` header followed by the records.

A record's features are a block. A block's patched rows have records of their own, with a list of
rows in which all-``value`` states and all-``none`` substitutes are null.

The caller is an extra item in a record's first row. Earlier releases ignore it there, so they can
still write the batches of newer replicas and followers.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass, field, replace
from itertools import pairwise
from typing import Any

import msgpack
import numpy as np
import orjson
import pyarrow as pa

from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.features.values.dtypes import DType, to_arrow
from tondo.serving.callers import CALLER
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import CONSTANT_ARM, RespondingVersion, ScoreResult
from tondo.training.package.answer import PREDICTION

CALLER_FIELD = pa.field("_caller", pa.string())
"""A log's last column, once it has callers.

No feature can have this name. A chain's part can, but its column is a number.
"""
CALLER_KEY = b"c"
"""The caller's key in a row. It is not a string, unlike the names of keys and fields."""
_TIMESTAMP_TYPE = pa.timestamp("us", tz="UTC")
_MAX_RECORD_ROWS = 256
"""The maximum rows packed per call. More would block the replica's other threads."""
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
    """The prediction log entry for one request. Timestamps are in UTC µs.

    If several were scored together, ``requests`` has the id and the row count of each. They have
    the same ``caller``, because only requests with the same key share a pass.
    """

    request_id: str
    version: RespondingVersion
    plan: RequestShape
    rows: Sequence[dict[str, object]]
    logged_at: int
    scored: ScoreResult
    latency_us: int
    requests: Sequence[tuple[str, int]] = ()
    caller: str = field(default_factory=CALLER.get)

    def split(self) -> Iterator[PredictionEntry]:
        """Yields an entry for each of the ``requests``."""
        start, scored = 0, self.scored
        for request_id, size in self.requests:
            rows, start = slice(start, start + size), start + size
            part = replace(scored, predictions=scored.predictions[rows], served=scored.served[rows])
            yield replace(
                self, request_id=request_id, rows=self.rows[rows], scored=part, requests=()
            )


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
    """Builds the batch header for a model version.

    A constant has no service, so whatever analyzes a service's predictions leaves it out.
    """
    return BatchOrigin(
        "" if version.arm == CONSTANT_ARM else plan.service,
        version.family,
        version.version,
        version.arm,
        tuple(key.name for key in plan.keys),
        tuple(each.name for each in plan.fields),
        plan.outputs,
        plan.dtypes,
        version.answers,
    )


def fixed_columns() -> frozenset[str]:
    """Returns the names of the log's standard, non-feature columns."""
    return frozenset(name for name, _ in _FIXED_COLUMNS)


def without_caller(schema: pa.Schema) -> pa.Schema:
    """Returns the columns that a log table has had since it was created."""
    name = CALLER_FIELD.name
    return pa.schema(f for f in schema if f.name != name or pa.types.is_floating(f.type))


def logged_caller(row: Mapping[str, object]) -> str | None:
    """Returns who requested a logged prediction, or None if that was not recorded."""
    return caller if isinstance(caller := row.get(CALLER_FIELD.name), str) else None


def feature_columns(schema: pa.Schema) -> list[str]:
    """Returns the names of a log table's features, in the order of their states."""
    return [name for name in without_caller(schema).names if name not in fixed_columns()]


def pack_entry(entry: PredictionEntry) -> bytes:
    """Serializes an entry, splitting a large one into several records."""
    count, patches = len(entry.rows), entry.scored.served.patches
    if count <= _MAX_RECORD_ROWS and not patches:
        return _pack_record(entry, 0, count)
    starts = {*range(0, count, _MAX_RECORD_ROWS)}
    starts.update(number for number in patches if number - 1 not in patches)
    starts.update(number + 1 for number in patches if number + 1 not in patches)
    runs = pairwise(sorted({*starts, count}))
    return b"".join(_pack_record(entry, start, stop - start) for start, stop in runs)


def pack_selected_rows(entry: PredictionEntry, indexes: Iterable[int]) -> bytes:
    """Serializes some of an entry's rows, keeping their row numbers."""
    return b"".join(_pack_record(entry, index, 1) for index in indexes)


def pack_batch(origin: BatchOrigin, records: Iterable[bytes]) -> bytes:
    """Concatenates a header and serialized records into a batch."""
    return b"".join((_get_packer().pack(astuple(origin)), *records))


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


def _pack_record(entry: PredictionEntry, start: int, count: int) -> bytes:
    rows, scored = entry.rows, entry.scored
    scores, served, degradation = scored.predictions, scored.served, scored.degradation
    chunk = slice(start, start + count)
    if len(rows) > count:
        rows, scores, served = rows[chunk], scores[chunk], served[chunk]
    features = [*map(_encode_row, served)] if served.patches else _encode_block(served)
    names: Iterable[object] = entry.request_id, start
    if len(entry.requests) == 1:
        names = entry.requests[0][0], start
    elif len(entry.requests) == len(entry.rows):
        names = [name for name, _ in entry.requests[chunk]], [0] * len(rows)
    elif entry.requests:
        pairs = [(name, number) for name, size in entry.requests for number in range(size)]
        names = zip(*pairs[chunk], strict=True)
    if entry.caller and rows:
        first_row: dict[Any, object] = rows[0].copy()
        first_row[CALLER_KEY] = entry.caller
        rows = (first_row,) if len(rows) == 1 else (first_row, *rows[1:])
    record = *names, entry.logged_at, entry.latency_us, degradation.level, rows, scores, features
    content: bytes = _get_packer().pack(record)
    return content


def _encode_block(block: ServedBlock) -> tuple[object, ...]:
    positions = block.positions
    if positions.count(positions[0]) == len(positions):
        positions = positions[:1]
    return block.data, block.objects, block.at, block.roles, positions


def _encode_row(row: Served) -> tuple[object, ...]:
    substitutes = row.substitutes if row.is_degraded else None
    return row.at, row.values, _non_default_states(row.states), substitutes, row.positions


def _non_default_states(states: list[str]) -> list[str] | None:
    return None if states.count("value") == len(states) else states


class _Packers(threading.local):
    """Thread-local storage for MessagePack packers, which are not thread-safe."""

    def __init__(self) -> None:
        self.packer = msgpack.Packer(default=np.generic.item)


_packers = _Packers()


def _get_packer() -> Any:
    return _packers.packer
