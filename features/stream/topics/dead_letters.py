"""Encodes Kafka messages as dead letters and loads them for replay."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import Any

import orjson
import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import dead_letter_name
from tondo.features.offline.lake import Condition, Lake
from tondo.features.stream import message_letters as columns
from tondo.features.stream.message_letters import pack_bytes, unpack_bytes
from tondo.features.stream.topics.decoding import KafkaMessage
from tondo.features.values.topic_urls import parse_topic_url

_PAGE_SIZE = 2_000
_MAX_TIMESTAMP = 253_402_300_799_999_999


class FeedDeadLetters:
    """Encodes and loads one feed's dead letters, which have sequence numbers starting at 0."""

    def __init__(self, source: Source, partition: int, lake: Lake) -> None:
        self._lake, self._table = lake, dead_letter_name(source)
        self._feed_name = f"{source.stream}/{partition}"
        self._topic = parse_topic_url(source.name, str(source.topic)).topic

    def describe(self, message: KafkaMessage, number: int) -> dict[str, Any]:
        """Returns a message's position and raw bytes as dead letter columns for the log."""
        headers = [(n, v if v is None else v.decode("latin-1")) for n, v in message.headers]
        return {
            columns.TOPIC_COLUMN: self._topic,
            columns.TOPIC_PARTITION_COLUMN: message.partition,
            columns.TOPIC_OFFSET_COLUMN: message.offset,
            columns.MESSAGE_TIME_COLUMN: message.time
            if 0 <= message.time <= _MAX_TIMESTAMP
            else None,
            columns.KEY_COLUMN: pack_bytes(message.key),
            columns.VALUE_COLUMN: pack_bytes(message.value or b""),
            columns.HEADERS_COLUMN: pack_bytes(orjson.dumps(headers)),
            columns.FEED_COLUMN: self._feed_name,
            columns.DEAD_LETTER_NUMBER_COLUMN: number,
        }

    def iter_pages(
        self, start_number: int, replayed_bitmap: str = ""
    ) -> Iterator[dict[int, KafkaMessage]]:
        """Yields pages of dead-lettered messages, keyed by sequence number.

        Starts at ``start_number`` and skips the messages set in ``replayed_bitmap``.
        """
        if self._table not in self._lake.tables():
            return
        if columns.DEAD_LETTER_NUMBER_COLUMN not in self._lake.describe(self._table).schema.names:
            return  # earlier releases did not keep messages
        bits = unpack_bytes(replayed_bitmap) if replayed_bitmap else b""
        stored_numbers = (
            self._scan([columns.DEAD_LETTER_NUMBER_COLUMN], start_number).column(0).to_pylist()
        )
        numbers = sorted(
            n for n in stored_numbers if n // 8 >= len(bits) or not bits[n // 8] >> n % 8 & 1
        )
        for page in batched(numbers, _PAGE_SIZE, strict=False):
            upper_bound = Condition(columns.DEAD_LETTER_NUMBER_COLUMN, "<=", page[-1])
            messages = _decode_messages(
                self._scan(columns.MESSAGE_SCHEMA.names, page[0], upper_bound)
            )
            yield {number: messages[number] for number in page if number in messages}

    def _scan(self, names: Sequence[str], start_number: int, *conditions: Condition) -> pa.Table:
        where = [
            Condition(columns.FEED_COLUMN, "==", self._feed_name),
            Condition(columns.DEAD_LETTER_NUMBER_COLUMN, ">=", start_number),
        ]
        return self._lake.scan(self._table, columns=names, where=[*where, *conditions])


def mark_replayed(replayed_bitmap: str, numbers: Iterable[int]) -> str:
    """Adds numbers to the bitmap of replayed dead letters and returns the new bitmap."""
    bits = bytearray(unpack_bytes(replayed_bitmap) if replayed_bitmap else b"")
    for number in numbers:
        bits.extend(bytes(max(0, number // 8 + 1 - len(bits))))
        bits[number // 8] |= 1 << number % 8
    return pack_bytes(bytes(bits))


def _decode_messages(dead_letters: pa.Table) -> dict[int, KafkaMessage]:
    times = (
        dead_letters[columns.MESSAGE_TIME_COLUMN]
        .cast(pa.int64())
        .fill_null(_MAX_TIMESTAMP + 1)
        .to_pylist()
    )
    return {
        row[columns.DEAD_LETTER_NUMBER_COLUMN]: KafkaMessage(
            row[columns.TOPIC_PARTITION_COLUMN],
            row[columns.TOPIC_OFFSET_COLUMN],
            time,
            False,
            row[columns.KEY_COLUMN],
            row[columns.VALUE_COLUMN],
            [
                (name, value if value is None else value.encode("latin-1"))
                for name, value in orjson.loads(row[columns.HEADERS_COLUMN])
            ],
        )
        for row, time in zip(dead_letters.to_pylist(), times, strict=True)
    }
