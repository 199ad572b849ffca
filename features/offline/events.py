"""Reads a source's events for all engines, with the features that the source joins."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import EventTable, open_stored_table

if TYPE_CHECKING:
    from tondo.features.offline.hybrid.boundary import Boundary


def open_event_table(
    source: Source,
    lake: Lake,
    snapshots: Mapping[str, int] | None = None,
    *,
    boundary: Boundary | None = None,
) -> EventTable:
    """Opens a source's lake table or external table. May raise ModuleNotFoundError.

    ``snapshots`` maps each table that the source joins to the snapshot to read. ``boundary``
    replaces that of a hybrid source.
    """
    table = open_stored_table(source, lake, boundary)
    if not source.joins:
        return table
    from tondo.features.offline.joining.joined_events import JoinedEvents

    return JoinedEvents(table, source, lake, snapshots)
