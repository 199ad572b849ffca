"""Replays the flight events in order of availability.

Each departure triggers a prediction request. Only events that were available strictly before the
departure are replayed before its request.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features import BadInput

STREAMS = {"departures": "reported_at", "landings": "reported_at", "weather": "published_at"}
"""The streams, each with the column of the time at which an event became known."""

ENTITIES = ("carrier", "origin", "dest", "tailnum")
REQUEST = ("distance", "scheduled_minutes", "scheduled_hour", "scheduled_weekday")
_EPOCH = datetime.fromisoformat("1970-01-01T00:00:00+00:00")


@dataclass(frozen=True, slots=True)
class Event:
    """An event that became available at ``at``. All timestamps are in UTC µs."""

    at: int
    stream: str
    row: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Request:
    """A prediction request at ``at`` (UTC µs), with the actual delay in minutes, if known."""

    at: int
    flight_id: str
    entities: dict[str, str]
    request: dict[str, Any]
    arr_delay: float | None

    def body(self) -> dict[str, Any]:
        """The request body for the prediction service."""
        timestamp = _EPOCH + timedelta(microseconds=self.at)
        return {"entities": self.entities, "request": self.request, "at": timestamp.isoformat()}


@dataclass(frozen=True, slots=True)
class Turn:
    """One replay step: a batch of events, followed by a request unless it is the last step."""

    events: tuple[Event, ...]
    request: Request | None


def turns(folder: Path, first: datetime, end: datetime) -> Iterator[Turn]:
    """Yields the replay steps in ``[first, end)`` from the prepared Parquet files.

    Raises BadInput if either bound has no time zone.
    """
    pending_events: list[Event] = []
    for item in _merge_by_time(folder, _to_micros(first), _to_micros(end)):
        if isinstance(item, Event):
            pending_events.append(item)
        else:
            yield Turn(tuple(pending_events), item)
            pending_events = []
    yield Turn(tuple(pending_events), None)


def _merge_by_time(folder: Path, start: int, end: int) -> Iterator[Event | Request]:
    # For equal times, heapq.merge takes the first iterable, so requests come before events.
    events = [_read_events(folder, stream, start, end) for stream in STREAMS]
    return heapq.merge(_read_requests(folder, start, end), *events, key=_timestamp)


def _timestamp(item: Event | Request) -> int:
    return item.at


def _read_requests(folder: Path, start: int, end: int) -> Iterator[Event | Request]:
    for row in _read_rows(folder / "flights.parquet", "departed_at", start, end):
        yield Request(
            at=row["departed_at"],
            flight_id=row["flight_id"],
            entities={name: row[name] for name in ENTITIES},
            request={name: row[name] for name in REQUEST},
            arr_delay=row["arr_delay"],
        )


def _read_events(folder: Path, stream: str, start: int, end: int) -> Iterator[Event | Request]:
    time_column = STREAMS[stream]
    for row in _read_rows(folder / f"{stream}.parquet", time_column, start, end):
        yield Event(row[time_column], stream, row)


def _read_rows(path: Path, time: str, start: int, end: int) -> list[dict[str, Any]]:
    """Reads the rows in [start, end) from a file sorted by ``time``. Timestamps are UTC µs."""
    table = _times_as_integers(pq.read_table(path))
    mask = pc.and_(pc.greater_equal(table[time], start), pc.less(table[time], end))
    return list(table.filter(mask).to_pylist())


def _times_as_integers(table: pa.Table) -> pa.Table:
    fields = [
        field.with_type(pa.int64()) if pa.types.is_timestamp(field.type) else field
        for field in table.schema
    ]
    return table.cast(pa.schema(fields))


def _to_micros(timestamp: datetime) -> int:
    if timestamp.tzinfo is None:
        raise BadInput(
            f"timestamp {timestamp.isoformat()} has no time zone",
            "Add an offset, such as +00:00 for UTC.",
        )
    return (timestamp - _EPOCH) // timedelta(microseconds=1)
