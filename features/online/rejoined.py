"""Recomputes, from the lake, the joined columns that a version's heads saw."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

import pyarrow as pa

from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import events_of
from tondo.features.offline.join import columns_read
from tondo.features.offline.lake import OFFSET, PARTITION, Lake
from tondo.features.online.log_cut import events_for_cut

Rejoin: TypeAlias = Callable[[Source, pa.Table, int], pa.Table]
"""Returns events of a source with the joined columns that a version with this cut has."""


def rejoin_events(lake: Lake, source: Source, events: pa.Table, cut: int) -> pa.Table:
    """Recomputes joined columns, ignoring rows loaded from files after the cut (UTC µs).

    Heads only follow logs, so such rows count from the next materialization on.
    """
    plan = join_plan(source, events.column_names)
    if plan is None:
        return events
    sources = {}
    for name, (other, columns) in columns_read(plan).items():
        table = events_of(other, lake)
        rows = table.scan(table.latest(), [*columns, PARTITION, OFFSET])
        sources[name] = events_for_cut(rows, other, cut)
    bare = events.drop_columns([output.column for output in plan.outputs])
    return join_in_memory(plan, sources, bare, source.available_at).select(events.column_names)
