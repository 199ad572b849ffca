"""Validates and appends pushed events. One invalid event rejects the whole request.

The stream processor accepts every validated event unless it is late or has a duplicate id.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from io import BytesIO, TextIOWrapper
from itertools import islice
from json import JSONDecodeError
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, Conflict, Unavailable
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.json_rows import column_values, field_paths
from tondo.features.reading.json_text import (
    find_duplicate_keys,
    may_have_duplicate_keys,
    parse_json,
)
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.table import cast_batch
from tondo.features.stream.log import EventLog
from tondo.features.stream.rows import PackedRow, PackedRows, pack_rows
from tondo.features.values.naming import did_you_mean

MAX_EVENTS = 10_000
EVENTS_KEY = "events"
"""The JSON key that wraps a list of events. Any other object is treated as one event."""
_FORMAT_HINT = (
    f'Send one event as an object, or several as {{"{EVENTS_KEY}": [{{…}}, …]}} or as NDJSON.'
)
Rows = Sequence[Mapping[str, Any]]
_PendingAppend = tuple[list[PackedRow], "Future[int]"]


def parse_events(body: bytes, *, lines: bool = False) -> list[dict[str, Any]]:
    """Parses a request body: a JSON object, a list of objects, or NDJSON if ``lines`` is set.

    Raises BadInput if the body is malformed, is empty or contains more than MAX_EVENTS events.
    """
    events = [*islice(_parse_ndjson(body), MAX_EVENTS + 1)] if lines else _parse_json_body(body)
    if not events:
        raise BadInput("the request body has no events", _FORMAT_HINT)
    if len(events) > MAX_EVENTS:
        raise BadInput(
            "too many events in one request",
            f"Send at most {MAX_EVENTS:,} events per request.",
        )
    for number, event in enumerate(events, 1):
        if type(event) is not dict:
            raise BadInput(f"row {number} is not a JSON object", _FORMAT_HINT)
    return events


def cast_events(
    source: Source,
    events: Sequence[Mapping[str, Any]],
    max_time: int,
    remarks: ConversionWarnings | None = None,
) -> pa.Table:
    """Converts events to the source's column types. Omitted fields become null.

    ``max_time`` is the maximum accepted ``available_at``, in UTC µs. ``remarks`` collects notes on
    how values were interpreted. Raises BadInput, naming the row and field, for a wrong type, a time
    without a zone, an unknown field, or an event that the processor would reject.
    """
    schema, fields = source.columns, source.given_columns
    for number, event in enumerate(events, 1):
        if event.keys() <= fields.keys():
            continue
        for name in set(field_paths(event, fields)).difference(fields):
            raise BadInput(
                f"{source.name}, row {number}: unknown field {name!r}",
                did_you_mean(name, fields, "fields"),
            )
    piece = FileBatch({name: column_values(events, name) for name in fields}, len(events))
    names = {name: name for name in fields}
    rows = cast_batch(
        source.name, piece, schema, source.format, names, remarks or ConversionWarnings()
    )
    _check_times(source, rows, max_time)
    return rows


def _parse_json_body(body: bytes) -> list[Any]:
    data = _parse_json(body, "the body")
    if (
        isinstance(data, dict)
        and data.keys() == {EVENTS_KEY}
        and isinstance(data[EVENTS_KEY], list)
    ):
        data = data[EVENTS_KEY]
    return data if isinstance(data, list) else [data]


def _parse_ndjson(body: bytes) -> Iterator[Any]:
    # Unlike splitlines, this holds one line at a time. Latin-1 keeps every byte as it is.
    for line_number, text in enumerate(TextIOWrapper(BytesIO(body), "latin-1"), 1):
        if (line := text.encode("latin-1").rstrip(b"\n")).strip():
            yield _parse_json(line, f"line {line_number}")


def _parse_json(text: bytes, location: str) -> Any:
    """Parses JSON. Raises BadInput if it is invalid or has a duplicate key."""
    try:
        value = parse_json(text)
        duplicate_keys = find_duplicate_keys(text) if may_have_duplicate_keys(text, value) else []
    except (JSONDecodeError, RecursionError) as error:
        raise BadInput(f"{location} is not valid JSON: {error}", _FORMAT_HINT) from None
    if duplicate_keys:
        raise BadInput(
            f"{location} contains the duplicate key {duplicate_keys[0]!r}",
            "Remove the duplicate key. To send several events, use one object per event.",
        )
    return value


def _check_times(source: Source, rows: pa.Table, max_time: int) -> None:
    time_column, available_column = source.event_time, source.available_at
    null_row = pc.index(rows.column(time_column).is_null(), True).as_py()
    if null_row >= 0:
        raise BadInput(
            f"{source.name}, row {null_row + 1}: {time_column!r} is missing",
            "Add the event time with a time zone, such as 2013-01-01T10:00:00Z.",
        )
    available_times = rows.column(available_column).cast(pa.int64())
    future_row = pc.index(pc.fill_null(pc.greater(available_times, max_time), False), True).as_py()
    if future_row >= 0:
        raise BadInput(
            f"{source.name}, row {future_row + 1}: {available_column!r} is too far in the future",
            "Check the sender's clock, or omit the field to use the append time.",
        )


class SharedAppender:
    """Batches concurrent appends to one partition (group commit).

    A durable write takes a few milliseconds regardless of size, so calls that arrive during a write
    are combined into the next write. Each call's rows remain contiguous.
    """

    def __init__(self, log: EventLog, partition: int, timeout_s: float) -> None:
        self._log, self._partition = log, partition
        self._timeout_s = timeout_s
        self._pending_appends: list[_PendingAppend] = []
        self._mutex = threading.Lock()
        self._append_lock = threading.Lock()

    def append(self, rows: Rows) -> int:
        """Durably appends rows in order and returns the first row's offset.

        Raises Unavailable, without appending, if the wait for earlier appends times out. Errors
        from the log propagate.
        """
        future, packed_rows = Future[int](), pack_rows(rows)
        with self._mutex:
            self._pending_appends.append((packed_rows, future))
        if self._append_lock.acquire(timeout=self._timeout_s):
            try:
                self._drain_queue()
            finally:
                self._append_lock.release()
        elif self._cancel(future):
            raise Unavailable("the log is overloaded", "Try again: no event was appended.")
        return future.result()

    def _cancel(self, future: Future[int]) -> bool:
        """Cancels a queued append. Returns False if the append has already started."""
        with self._mutex:
            queue_length = len(self._pending_appends)
            self._pending_appends = [
                call for call in self._pending_appends if call[1] is not future
            ]
            return len(self._pending_appends) < queue_length

    def _drain_queue(self) -> None:
        with self._mutex:
            batch, self._pending_appends = self._pending_appends, []
        if batch and not self._append_batch(batch):
            for call in batch:  # an oversized row must not affect the rows of other calls
                self._append_batch([call])

    def _append_batch(self, batch: Sequence[_PendingAppend]) -> bool:
        """Appends a batch and resolves its futures.

        Returns False if the batched calls must be retried individually.
        """
        rows = PackedRows([row for call_rows, _ in batch for row in call_rows])
        try:
            offset = self._append_with_retry(rows) - len(rows)
        except BaseException as error:
            if isinstance(error, BadInput) and len(batch) > 1:
                return False
            for _, future in batch:
                future.set_exception(error)
            return True
        for call_rows, future in batch:
            future.set_result(offset)
            offset += len(call_rows)
        return True

    def _append_with_retry(self, rows: Rows) -> int:
        try:
            return self._log.append(self._partition, rows)
        except Conflict:  # nothing was added, and the second attempt takes the partition back
            return self._log.append(self._partition, rows)
