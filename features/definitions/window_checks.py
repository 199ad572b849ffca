"""Rejects shifted windows and windows of events that a view cannot support."""

from __future__ import annotations

from tondo.features.definitions.sources import Source
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.values.windows import default_hop

MAX_ENDING_HOPS = 120_000
"""An entity stores each hop with events until the window passes it. A year of 5m hops fits."""


def check_window(aggregation: Aggregation, source: Source) -> None:
    """Raises DefinitionError if the window's state would be too large, or could be wrong."""
    if aggregation.event_count is not None:
        _check_event_source(f"over(events({aggregation.event_count}))", source)
    if aggregation.window is None or aggregation.ending is None:
        return
    # A finer hop= is a deliberate trade of memory for precision, as with any other window.
    hop = default_hop(aggregation.window)
    if aggregation.ending > MAX_ENDING_HOPS * hop:
        raise DefinitionError(
            f"ending={duration(aggregation.ending)} exceeds the maximum for a window of "
            f"{duration(aggregation.window)}: {MAX_ENDING_HOPS:,} hops of {duration(hop)}",
            "Use a smaller ending=, or a longer window, which has a larger default hop.",
        )


def _check_event_source(window: str, source: Source) -> None:
    if source.has_facts:
        raise DefinitionError(
            f"{window} requires event times, but source {source.name!r} has no event_time=",
            "Set event_time= to its time column, or use last() without a window.",
        )
    if source.before_image is not None:
        raise DefinitionError(
            f"{window} cannot bring back an older event when source {source.name!r} retracts a "
            "row (before_image=)",
            "Use a time window, such as over(days(30)).",
        )
    if source.keep is not None:
        raise DefinitionError(
            f"{window} can include events of any age, but source {source.name!r} deletes them "
            f"after {duration(source.keep)}",
            "Use a time window at least one hop shorter than keep=, or remove keep=.",
        )
