"""Replays the recorded year in the order in which events became known.

Each departure is a request. Events that became known strictly before it come first; all others,
including those of the same microsecond, come later.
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
    """An event that became known at ``at`` (UTC µs); times in ``row`` are UTC µs too."""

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
        moment = _EPOCH + timedelta(microseconds=self.at)
        return {"entities": self.entities, "request": self.request, "at": moment.isoformat()}


@dataclass(frozen=True, slots=True)
class Turn:
    """All events since the previous turn, then one request; the last turn has none."""

    events: tuple[Event, ...]
    request: Request | None


def turns(folder: Path, first: datetime, end: datetime) -> Iterator[Turn]:
    """The turns of the period ``[first, end)``, from the files that ``prepare`` wrote.

    Raises BadInput for a time without a zone.
    """
    waiting: list[Event] = []
    for moment in _merge_by_time(folder, _micros(first), _micros(end)):
        if isinstance(moment, Event):
            waiting.append(moment)
        else:
            yield Turn(tuple(waiting), moment)
            waiting = []
    yield Turn(tuple(waiting), None)


def _merge_by_time(folder: Path, start: int, end: int) -> Iterator[Event | Request]:
    # For equal times, heapq.merge takes the first iterable, so requests come before events.
    events = [_events(folder, stream, start, end) for stream in STREAMS]
    return heapq.merge(_requests(folder, start, end), *events, key=_timestamp)


def _timestamp(moment: Event | Request) -> int:
    return moment.at


def _requests(folder: Path, start: int, end: int) -> Iterator[Event | Request]:
    for row in _rows(folder / "flights.parquet", "departed_at", start, end):
        yield Request(
            at=row["departed_at"],
            flight_id=row["flight_id"],
            entities={name: row[name] for name in ENTITIES},
            request={name: row[name] for name in REQUEST},
            arr_delay=row["arr_delay"],
        )


def _events(folder: Path, stream: str, start: int, end: int) -> Iterator[Event | Request]:
    known_at = STREAMS[stream]
    for row in _rows(folder / f"{stream}.parquet", known_at, start, end):
        yield Event(row[known_at], stream, row)


def _rows(path: Path, time: str, start: int, end: int) -> list[dict[str, Any]]:
    """The rows of a period, which are sorted by that time; times are UTC µs."""
    table = _times_as_integers(pq.read_table(path))
    mask = pc.and_(pc.greater_equal(table[time], start), pc.less(table[time], end))
    return list(table.filter(mask).to_pylist())


def _times_as_integers(table: pa.Table) -> pa.Table:
    fields = [
        field.with_type(pa.int64()) if pa.types.is_timestamp(field.type) else field
        for field in table.schema
    ]
    return table.cast(pa.schema(fields))


def _micros(moment: datetime) -> int:
    if moment.tzinfo is None:
        raise BadInput(f"{moment.isoformat()} has no time zone", "Add one, such as +00:00 for UTC.")
    return (moment - _EPOCH) // timedelta(microseconds=1)
