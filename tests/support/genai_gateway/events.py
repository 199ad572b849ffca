"""Turns the events of a stream into a response."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.genai_gateway.conversation import Answer
from tondo.genai_gateway.events import Event, StreamAccumulator


def events_to_response(events: Iterable[Event]) -> Answer:
    """Combines stream events into a complete response."""
    accumulator = StreamAccumulator()
    for event in events:
        accumulator.add(event)
    return accumulator.answer()
