"""Reconstructs joined columns from the lake as they were when the stream processed them."""

from __future__ import annotations

from collections.abc import Callable

import pyarrow as pa

from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.snapshots import columns_by_source
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Lake
from tondo.features.online.log_cut import events_for_cut

type RejoinFunction = Callable[[Source, pa.Table, int], pa.Table]
"""A function that recomputes the joined columns of a source's events for a given cut."""


def rejoin_events(lake: Lake, source: Source, events: pa.Table, cut: int) -> pa.Table:
    """Recomputes joined columns, ignoring rows loaded from files after the cut (UTC µs).

    Heads only consume streams, so those rows are not visible until the next materialization.
    """
    plan = join_plan(source, events.column_names)
    if plan is None:
        return events
    sources = {}
    for name, (joined_source, columns) in columns_by_source(plan).items():
        table = open_event_table(joined_source, lake)
        rows = table.scan(table.latest(), [*columns, PARTITION_COLUMN, OFFSET_COLUMN])
        sources[name] = events_for_cut(rows, joined_source, cut)
    base_events = events.drop_columns([output.column for output in plan.outputs])
    return join_in_memory(plan, sources, base_events, source.available_at).select(
        events.column_names
    )
