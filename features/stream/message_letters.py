"""The columns that store the original Kafka message in a dead letter."""

from __future__ import annotations

import zlib
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import dead_letter_table
from tondo.features.offline.lake import TableSpec
from tondo.features.values.dtypes import to_arrow

MESSAGE = "__message"
"""The key in a log row that holds the original message's columns."""
TOPIC, TOPIC_PARTITION, TOPIC_OFFSET = "__topic", "__topic_partition", "__topic_offset"
KEY, VALUE, HEADERS, TIME = "__key", "__value", "__headers", "__message_time"
FEED, NUMBER = "__feed", "__letter"
"""The columns for a dead letter's stream partition and its sequence number in that partition."""
RAW = (KEY, VALUE, HEADERS)
COLUMNS = pa.schema(
    {
        TOPIC: pa.string(),
        TOPIC_PARTITION: pa.int32(),
        TOPIC_OFFSET: pa.int64(),
        TIME: to_arrow("time"),
        **dict.fromkeys(RAW, pa.binary()),
        FEED: pa.string(),
        NUMBER: pa.int64(),
    }
)


def stream_dead_letter_table(source: Source) -> TableSpec:
    """Returns the table spec for a stream's dead letters."""
    table = dead_letter_table(source)
    return replace(table, schema=pa.schema([*table.schema, *COLUMNS])) if source.topic else table


def pack(data: bytes) -> str:
    """Encodes bytes as a string, compressed so that large messages fit in the log."""
    return b64encode(zlib.compress(data)).decode()


def unpack(text: str) -> bytes:
    """Decodes and decompresses a string created by ``pack``."""
    return zlib.decompress(b64decode(text))


def raw_bytes(message: Mapping[str, Any]) -> dict[str, bytes]:
    """Decodes the key, value and headers of a Kafka message stored in the log."""
    return {name: unpack(message[name]) for name in RAW if name in message}


def with_messages(dead_letters: pa.Table, messages: Sequence[Mapping[str, Any]]) -> pa.Table:
    """Adds the original message columns to dead letters, with nulls for missing messages."""
    rows = pa.Table.from_pylist([{**each, **raw_bytes(each)} for each in messages], COLUMNS)
    return pa.table(
        [*dead_letters.columns, *rows.columns], [*dead_letters.column_names, *COLUMNS.names]
    )
