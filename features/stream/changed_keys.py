"""Finds the entities with new events in the event log, which costs less than scanning a head."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any

from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DamagedData, NotFound, Unavailable
from tondo.features.online.provenance import Head
from tondo.features.stream.log import Event, EventLog
from tondo.features.values.keys import key_bytes

_MAX_EVENTS = 200_000
"""After more events than this, most of a head has probably changed."""
_READ_EVENTS = 5_000
_PYTHON_TYPES: dict[str, type] = {"str": str, "int": int, "bool": bool, "time": int}


def keys_with_events(
    view: FeatureView,
    open_log: Callable[[], EventLog],
    start: Sequence[Head],
    end: Sequence[Head],
) -> set[bytes] | None:
    """Returns the keys of the events between two sets of positions.

    Returns None if the log does not show them as they are: if the key is computed or joined, an
    event can change another entity, or the events are no longer retained.
    """
    source, columns = view.source, view.event_key_columns
    is_plain = columns == view.stored_key_columns and source.joined.keys().isdisjoint(columns)
    ranges = [range(old.offset, new.offset) for old, new in zip(start, end, strict=True)]
    if not is_plain or source.before_image or sum(map(len, ranges)) > _MAX_EVENTS:
        return None
    types = [_PYTHON_TYPES.get(dtype) for dtype in view.entity.types]
    keys = set[bytes | None]()
    try:
        with ExitStack() as stack:
            log = open_log()
            stack.callback(getattr(log, "close", lambda: None))
            for event in _read_events(log, ranges):
                parts: list[Any] = [event.row.get(name) for name in columns]
                if any(
                    p is not None and type(p) is not t for p, t in zip(parts, types, strict=True)
                ):
                    return None  # the stream worker converts it
                keys.add(key_bytes(parts))
    except DamagedData, NotFound, Unavailable:
        return None
    return {key for key in keys if key is not None}


def _read_events(log: EventLog, ranges: Sequence[range]) -> Iterator[Event]:
    for partition, offsets in enumerate(ranges):
        offset = offsets.start
        while offset < offsets.stop:
            events = log.read(partition, offset, min(_READ_EVENTS, offsets.stop - offset))
            if not events:
                raise NotFound(f"event {offset} is not in the log")
            yield from events
            offset = events[-1].offset + 1
