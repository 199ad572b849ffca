"""Makes events of messages: rows in the source's types, or the reason why there is none."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import pyarrow as pa

from tondo.features.errors import BadInput, Unavailable
from tondo.features.reading.column import Remarks
from tondo.features.reading.json_rows import values_of
from tondo.features.reading.piece import Piece
from tondo.features.reading.table import typed
from tondo.features.sources import APPENDED, Source
from tondo.features.stream.rows import as_rows
from tondo.features.stream.screen import PROBLEM, shortened
from tondo.features.stream.topics.changes import rows_of
from tondo.features.stream.topics.decoding import Decode

_ABOUT = "kafka"
_MOST_REFUSED = 100


class Message(NamedTuple):
    """A message with its place in the topic, and its time in µs.

    ``is_appended`` says whether that is the broker's time of the append or the producer's own.
    """

    partition: int
    offset: int
    time: int
    is_appended: bool
    key: bytes
    value: bytes | None


class Conversion:
    """Converts the messages of one source.

    A message that does not fit becomes an event with the reason, which is a dead letter. After many
    of them in a row it stops: then the source is wrong, not a message.
    """

    def __init__(self, source: Source, decode: Decode) -> None:
        self._source = source
        self._decode = decode
        self._fields = source.given_columns
        self._wants_about = any(name.startswith(f"{_ABOUT}.") for name in self._fields)
        self._refused = 0

    def knows_when(self, message: Message) -> bool:
        """Whether it is known when a message from before became known.

        It is the time at which the broker appended it, or what the source declares.
        """
        return message.is_appended or self._source.available_at != APPENDED

    def __call__(self, messages: Sequence[Message]) -> list[list[dict[str, Any]]]:
        """The rows of each message, in the source's types.

        Raises BadInput if a hundred messages in a row did not fit, Unavailable without the schema.
        """
        some = [self._rows_of(message) for message in messages]
        rows = iter(self._typed([row for each in some for row in each]))
        return [[next(rows) for _ in each] for each in some]

    def _rows_of(self, message: Message) -> list[dict[str, Any]]:
        if message.value is None:
            return []
        try:
            rows = rows_of(self._decode(message.value), self._source.before_image)
        except Unavailable:
            raise
        except Exception as error:  # producers write what no decoder expects
            return [{PROBLEM: f"it cannot be read: {getattr(error, 'what', error)}"}]
        if self._wants_about:
            about = {
                "key": message.key.decode(errors="replace"),
                "offset": message.offset,
                "partition": message.partition,
                "time": message.time,
            }
            rows = [{_ABOUT: about, **row} for row in rows]
        return rows

    def _typed(self, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """The rows in the source's types, all at once if every one of them fits."""
        if not rows:
            return []
        try:
            if not any(PROBLEM in row for row in rows):
                converted = as_rows(self._table(rows))
                self._refused = 0
                return converted
        except BadInput:
            pass
        return [self._one(row) for row in rows]

    def _one(self, row: Mapping[str, Any]) -> dict[str, Any]:
        try:
            if PROBLEM in row:
                raise BadInput(row[PROBLEM])
            (converted,) = as_rows(self._table([row]))
        except BadInput as error:
            self._refused += 1
            if self._refused > _MOST_REFUSED:
                raise BadInput(
                    f"{_MOST_REFUSED} messages in a row do not fit {self._source.name}: "
                    f"{error.what}",
                    "Change the schema of the source; the messages are then read again.",
                ) from None
            return {PROBLEM: shortened(error.what)}
        self._refused = 0
        return converted

    def _table(self, rows: Sequence[Mapping[str, Any]]) -> pa.Table:
        fields = self._fields
        piece = Piece({name: values_of(rows, name) for name in fields}, len(rows))
        names = {name: name for name in fields}
        return typed(self._source.name, piece, fields, self._source.format, names, Remarks())
