"""Converts messages to typed rows, recording the reason when a message is invalid."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from itertools import repeat
from types import NoneType

from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.errors import BadInput, Unavailable
from tondo.features.stream.classifier import PROBLEM_FIELD, truncate_reason
from tondo.features.stream.topics.casting import convert_by_group
from tondo.features.stream.topics.changes import SNAPSHOT_FIELD, ChangeUnpacker, Row, connector_type
from tondo.features.stream.topics.columns import ColumnExtractor
from tondo.features.stream.topics.decoding import Decode, KafkaMessage
from tondo.features.stream.topics.keys import decode_key
from tondo.features.stream.topics.logical import Encoding, InvalidValue, Micros
from tondo.features.stream.topics.redeliveries import CHANGE_FIELD, Change, change_id

_METADATA_FIELD = "kafka"
_NO_TIME_HINT = "Set event_time= to a field that is present in every message."


class MessageConverter:
    """Converts a source's Kafka messages to typed rows, each message independently."""

    def __init__(self, source: Source, decoder: Decode) -> None:
        self._source = source
        self._decoder = decoder
        self._change_unpacker = ChangeUnpacker(source)
        self._fields = source.given_columns
        self._reads_metadata = any(name.startswith(f"{_METADATA_FIELD}.") for name in self._fields)
        self._readers: dict[Encoding | None, list[ColumnExtractor]] = {}

    def has_available_time(self, message: KafkaMessage) -> bool:
        """Returns whether a historical message has a reliable availability time.

        This is either the broker's append time or the source's ``available_at`` column.
        """
        return message.is_appended or self._source.available_at != APPENDED_AT_COLUMN

    def __call__(self, messages: Sequence[KafkaMessage]) -> list[list[Row]]:
        """Returns a list of typed rows for each message. The list is empty for a tombstone.

        Fields missing from a message are omitted from its rows. An invalid message produces a
        single row that contains the readable values, with the error under ``PROBLEM_FIELD``.

        Raises Unavailable if the schema registry is unavailable.
        """
        self._decoder.clear_cached_failures()
        rows, encodings, end_indices = list[Row](), list[Encoding | None](), list[int]()
        problems: dict[int, InvalidValue] = {}
        for message in messages:
            images, encoding, problem = self._unpack(message)
            if problem:
                problems[len(rows)] = problem
            for row in images:
                rows.append(self._with_metadata(row, message) if self._reads_metadata else row)
                encodings.append(encoding)
            end_indices.append(len(rows))
        rows = convert_by_group(encodings, rows, self._convert_records)
        for index, problem in problems.items():
            rows[index][PROBLEM_FIELD] = _format_reason(problem.what, problem.hint)
        results = [
            rows[start:end] for start, end in zip([0, *end_indices], end_indices, strict=False)
        ]
        return (
            list(map(_merge_invalid_rows, results))
            if any(PROBLEM_FIELD in row for row in rows)
            else results
        )

    def record(self, message: KafkaMessage, index: int) -> Row:
        """Returns all the fields behind one of a message's rows, including undeclared ones."""
        return self._unpack(message)[0][index]

    def _unpack(
        self, message: KafkaMessage
    ) -> tuple[list[Row], Encoding | None, InvalidValue | None]:
        """Decodes a message into (untyped rows, table encoding or None, error or None)."""
        if message.value is None:
            return [], None, None
        try:
            value, encoding = self._decoder.parse(message.value, message.headers)
            if value is None:
                return [], None, None
            if not isinstance(value, dict):
                raise BadInput(f"the message value must be an object, got {type(value).__name__}")
            if "__deleted" in value or "__op" in value:
                rows, problem = self._change_unpacker.extract_flattened_rows(value)
                return _with_change_id(rows, change_id(value, message.key)), None, problem
            if "op" not in value or not self._change_unpacker.is_change_event(value):
                return [value], None, None
            keys = partial(self._key_columns, message)
            change = change_id(value, message.key)  # before the unpacker adds types to it
            rows, problem = self._change_unpacker.rows(value, encoding.defaults, keys)
            rows = _with_change_id(rows, change)
            return rows, (None if connector_type(value) == "mongodb" else encoding), problem
        except Unavailable:
            raise
        except Exception as error:  # a producer can write arbitrary bytes
            reason = f"the message cannot be read: {getattr(error, 'what', error)}"
            return (
                [{}],
                None,
                InvalidValue(reason, getattr(error, "hint", "") or "Check the topic's producer."),
            )

    def _with_metadata(self, row: Row, message: KafkaMessage) -> Row:
        metadata: Row = {
            "offset": message.offset,
            "partition": message.partition,
            "time": Micros(message.time) if message.time > 0 else None,
        }
        if f"{_METADATA_FIELD}.key" in self._fields:
            metadata["key"] = decode_key(self._decoder, message.key, message.headers)
        return {_METADATA_FIELD: metadata, **row}

    def _key_columns(self, message: KafkaMessage) -> Collection[str]:
        try:
            key, _ = self._decoder.parse(message.key, message.headers, "key")
        except Unavailable:
            raise
        except Exception:  # keys may have any format
            return ()
        return key if isinstance(key, dict) else ()

    def _convert_records(self, encoding: Encoding | None, records: list[Row]) -> list[Row]:
        if encoding not in self._readers:
            self._readers[encoding] = [
                ColumnExtractor(name, dtype, self._source.format, encoding)
                for name, dtype in self._fields.items()
            ]
        columns = [read(records) for read in self._readers[encoding]]
        rows = list(map(dict, map(zip, repeat(self._fields), zip(*columns, strict=True))))
        for name, values in zip(self._fields, columns, strict=True):
            value_types = set(map(type, values))
            if InvalidValue in value_types:
                _mark_invalid(rows, name)
            if NoneType in value_types:
                for row, record in zip(rows, records, strict=True):
                    if not _has_field(record, name):
                        del row[name]
        event_time = self._source.event_time
        for row, record in zip(rows, records, strict=True):
            if SNAPSHOT_FIELD in record:
                row[SNAPSHOT_FIELD] = str(record[SNAPSHOT_FIELD])
            if type(record.get(CHANGE_FIELD)) is Change:
                row[CHANGE_FIELD] = record[CHANGE_FIELD]
            if row.get(event_time) is None:
                row.setdefault(PROBLEM_FIELD, _format_reason(f"no {event_time}", _NO_TIME_HINT))
        return rows


def _with_change_id(rows: list[Row], change: Change | None) -> list[Row]:
    if rows and change is not None:
        rows[0][CHANGE_FIELD] = change
    return rows


def _has_field(record: Row, name: str) -> bool:
    """Returns whether a dotted field exists in a record or has an explicitly null parent."""
    if name in record:
        return True
    field, _, subpath = name.partition(".")
    nested_value = record.get(field)
    return (
        _has_field(nested_value, subpath)
        if isinstance(nested_value, dict)
        else field in record and nested_value is None
    )


def _mark_invalid(rows: list[Row], name: str) -> None:
    for row in rows:
        if type(value := row[name]) is InvalidValue:
            row[name] = None
            row.setdefault(
                PROBLEM_FIELD, _format_reason(f"column {name!r}: {value.what}", value.hint)
            )


def _merge_invalid_rows(rows: list[Row]) -> list[Row]:
    """Collapses a message's rows into one if any is invalid, so no update is half applied."""
    for row in rows:
        if PROBLEM_FIELD in row:
            values = {name: v for image in rows for name, v in image.items() if v is not None}
            return [values | {PROBLEM_FIELD: row[PROBLEM_FIELD]}]
    return rows


def _format_reason(reason: str, hint: str) -> str:
    reason = truncate_reason(reason).encode(errors="replace").decode()
    return f"{reason}. {hint}" if hint else reason
