"""The columns that store the original Kafka message in a dead letter."""

from __future__ import annotations

import zlib
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import dead_letter_spec
from tondo.features.offline.lake import TableSpec
from tondo.features.values.dtypes import to_arrow

MESSAGE_FIELD = "__message"
"""The key in a log row that holds the original message's columns."""
TOPIC_COLUMN, TOPIC_PARTITION_COLUMN, TOPIC_OFFSET_COLUMN = (
    "__topic",
    "__topic_partition",
    "__topic_offset",
)
KEY_COLUMN, VALUE_COLUMN, HEADERS_COLUMN, MESSAGE_TIME_COLUMN = (
    "__key",
    "__value",
    "__headers",
    "__message_time",
)
FEED_COLUMN, DEAD_LETTER_NUMBER_COLUMN = "__feed", "__letter"
"""The columns for a dead letter's stream partition and its sequence number in that partition."""
BINARY_COLUMNS = (KEY_COLUMN, VALUE_COLUMN, HEADERS_COLUMN)
MESSAGE_SCHEMA = pa.schema(
    {
        TOPIC_COLUMN: pa.string(),
        TOPIC_PARTITION_COLUMN: pa.int32(),
        TOPIC_OFFSET_COLUMN: pa.int64(),
        MESSAGE_TIME_COLUMN: to_arrow("time"),
        **dict.fromkeys(BINARY_COLUMNS, pa.binary()),
        FEED_COLUMN: pa.string(),
        DEAD_LETTER_NUMBER_COLUMN: pa.int64(),
    }
)


def stream_dead_letter_spec(source: Source) -> TableSpec:
    """Returns the table spec for a stream's dead letters."""
    table = dead_letter_spec(source)
    return (
        replace(table, schema=pa.schema([*table.schema, *MESSAGE_SCHEMA]))
        if source.topic
        else table
    )


def pack_bytes(data: bytes) -> str:
    """Encodes bytes as a string, compressed so that large messages fit in the log."""
    return b64encode(zlib.compress(data)).decode()


def unpack_bytes(text: str) -> bytes:
    """Decodes and decompresses a string created by ``pack_bytes``."""
    return zlib.decompress(b64decode(text))


def decode_binary_fields(message: Mapping[str, Any]) -> dict[str, bytes]:
    """Decodes the key, value and headers of a Kafka message stored in the log."""
    return {name: unpack_bytes(message[name]) for name in BINARY_COLUMNS if name in message}


def with_message_columns(dead_letters: pa.Table, messages: Sequence[Mapping[str, Any]]) -> pa.Table:
    """Adds the original message columns to dead letters, with nulls for missing messages."""
    rows = pa.Table.from_pylist(
        [{**each, **decode_binary_fields(each)} for each in messages], MESSAGE_SCHEMA
    )
    return pa.table(
        [*dead_letters.columns, *rows.columns], [*dead_letters.column_names, *MESSAGE_SCHEMA.names]
    )
