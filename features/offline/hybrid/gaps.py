"""Warns about periods that a hybrid source's table or stream lacks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.features.definitions.sources import Source
from tondo.features.durations import MINUTE
from tondo.features.findings import Finding
from tondo.features.offline.hybrid.boundary import START, format_minute, streamed_from
from tondo.features.offline.hybrid.completeness import EventCounts, longest_pause
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.lake import Condition, Lake


def boundary_remarks(
    source: Source, lake: Lake, snapshot: int | None = None, where: Sequence[Condition] = ()
) -> Iterator[Finding]:
    """Reports a hole in the table, and a stream that began after the table ends.

    A hole that hides streamed events is a proof, unless ``where`` ends before it.
    """
    events = HybridEvents(source, lake)
    snapshot = snapshot or events.latest()
    boundary = events.boundary(snapshot)
    end = format_minute(boundary.time)
    if boundary.hole is not None and isinstance(source.boundary, str):
        is_read = all(each.value > boundary.hole for each in where if each.operator == "<")
        yield Finding(
            "boundary-gap",
            f"{source.at} states that it is complete until {end}, but has no rows for the day from "
            f"{format_minute(boundary.hole)}, whose streamed events no longer count",
            "Run the table's job for that day.",
            subject=source.name,
            severity="error" if is_read else "warning",
        )
    elif boundary.hole is not None:
        yield Finding(
            "boundary-gap",
            f"{source.at} has under half of the streamed events in the period from {end}, so its "
            "rows from then on are not used",
            "Run the table's job for that period. If the table is right, state until when it is "
            "complete in a column, and name that in boundary=.",
            subject=source.name,
        )
    if boundary.time == START:
        yield Finding(
            "boundary-gap",
            f"{source.at} has no complete rows, so source {source.name} has only streamed events",
            "Check the job that writes the table, and boundary=.",
            subject=source.name,
        )
        return
    start = events.stream_start() or lake.clock.now()
    if start <= boundary.time or streamed_from(lake, source) > START:
        return
    # A topic's earlier messages arrive late, but can cover the time between the two.
    where = [events.since(boundary.time), Condition(source.event_time, "<", start)]
    minutes = EventCounts(events.streamed.pieces(snapshot, [source.event_time], where)).by_minute
    if longest_pause([boundary.time, *minutes, start]) > 2 * max(boundary.longest_pause, MINUTE):
        yield Finding(
            "boundary-gap",
            f"source {source.name} may lack events between {end}, where {source.at} ends, and "
            f"{format_minute(start)}, before which its stream received nothing",
            "Materialize again once the table has that period, or send its events to the stream.",
            subject=source.name,
        )
