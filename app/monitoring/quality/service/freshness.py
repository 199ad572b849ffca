"""Checks source freshness by finding each source's latest event."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.monitoring.quality.results.drift import SourceFreshness
from tondo.app.times import format_time
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import open_event_table
from tondo.features.offline.freshness import complete_until
from tondo.features.offline.lake import Condition, Lake


@dataclass(frozen=True, slots=True)
class Freshness:
    """The arrival time (UTC µs) of a source's newest event, or None if the source is stale."""

    source: str
    newest: int | None

    @property
    def stale(self) -> bool:
        """Whether no events arrived within the freshness limit."""
        return self.newest is None

    def data(self) -> SourceFreshness:
        """Returns the result as JSON-serializable data."""
        latest_arrival = None if self.newest is None else format_time(self.newest)
        return {"source": self.source, "newest": latest_arrival, "stale": self.stale}


def check_freshness(
    lake: Lake, sources: Iterable[Source], as_of: int, max_age: int
) -> list[Freshness]:
    """Returns each source's freshness at time ``as_of``, looking back up to ``max_age`` µs."""
    latest_arrivals: dict[str, int | None] = {}
    for source in sources:
        if source.derived is not None and (end := complete_until(lake, source, as_of)):
            # A query that selects rare events is only quiet while its inputs keep coming.
            latest_arrivals[source.name] = end.time if end.time >= as_of - max_age else None
        if source.name not in latest_arrivals:
            column, events = source.available_at, open_event_table(source, lake)
            time_filters = (Condition(column, ">=", as_of - max_age), Condition(column, "<", as_of))
            batches = events.pieces(events.latest(), [column], time_filters)
            latest_arrivals[source.name] = max(
                (pc.max(rows[column].cast(pa.int64())).as_py() for rows in batches if len(rows)),
                default=None,
            )
    return [Freshness(name, time) for name, time in latest_arrivals.items()]
