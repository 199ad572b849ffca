"""Consecutive events as the log has stored them, which Arrow turns into columns in one call."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import overload

import pyarrow as pa
import pyarrow.json as pa_json

from tondo.features.stream.log import ERASED_ROW, Event
from tondo.features.stream.rows import PackedRow, unpack_row


@dataclass(slots=True, eq=False)
class EventBatch(Sequence[Event]):
    """The events from the offset ``start`` on. A row is unpacked only if it is asked for.

    Attributes:
        times: When each event was appended, in UTC µs.
        rows: Each event's row, or None if it was erased.
    """

    start: int
    times: list[int] = field(default_factory=list)
    rows: list[PackedRow | None] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.times)

    def __iter__(self) -> Iterator[Event]:
        return map(_event, range(self.start, self.start + len(self)), self.times, self.rows)

    @overload
    def __getitem__(self, index: int) -> Event: ...

    @overload
    def __getitem__(self, index: slice) -> EventBatch: ...

    def __getitem__(self, index: int | slice) -> Event | EventBatch:
        numbers = range(len(self))[index]
        if isinstance(numbers, int):
            return _event(self.start + numbers, self.times[numbers], self.rows[numbers])
        assert numbers.step == 1, "a batch has consecutive events"
        part = slice(numbers.start, numbers.stop)
        return EventBatch(self.start + numbers.start, self.times[part], self.rows[part])

    @property
    def end(self) -> int:
        """The offset after the last event."""
        return self.start + len(self.times)

    def columns(self, schema: pa.Schema) -> pa.Table | None:
        """Returns these fields of all rows, with nulls for those that are missing or erased.

        Returns None if Arrow cannot parse a value as its type: a map, NaN, an infinity, or a value
        that was appended under another schema.
        """
        text = b"\n".join([b"{}" if row is None else row[0] for row in self.rows])
        read_options = pa_json.ReadOptions(use_threads=False, block_size=len(text) + 1)
        options = pa_json.ParseOptions(explicit_schema=schema, unexpected_field_behavior="ignore")
        try:
            return pa_json.read_json(pa.BufferReader(text), read_options, options)
        except pa.ArrowInvalid, pa.ArrowNotImplementedError:
            return None


def _event(offset: int, appended_at: int, row: PackedRow | None) -> Event:
    return Event(offset, appended_at, ERASED_ROW if row is None else unpack_row(*row))
