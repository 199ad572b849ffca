"""Opens the table that stores a source's events, which has no joined columns."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.lake import Condition, Lake, add_lateness_columns
from tondo.features.offline.tables.lake_events import DerivedEvents, LakeEvents, with_table_schema

if TYPE_CHECKING:
    from tondo.features.offline.hybrid.boundary import Boundary


class EventTable(Protocol):
    """A reader for a source's table that casts columns to their declared types.

    Reading the same snapshot id again returns the same rows.
    """

    def names(self) -> Sequence[str]:
        """Returns the table's column names."""
        ...

    def latest(self) -> int:
        """Returns the current snapshot id."""
        ...

    def as_of(self, timestamp: int, /) -> int:
        """Returns the snapshot that was current at ``timestamp`` (UTC µs)."""
        ...

    def scan(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the rows in a snapshot that match all conditions."""
        ...

    def pieces(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's matching rows in batches that fit in memory."""
        ...


def open_stored_table(source: Source, lake: Lake, boundary: Boundary | None = None) -> EventTable:
    """Opens a source's lake table or external table. May raise ModuleNotFoundError.

    ``boundary`` replaces that of a hybrid source.
    """
    add_lateness_columns(source, lake)
    if source.is_hybrid:
        from tondo.features.offline.hybrid.events import HybridEvents

        return HybridEvents(source, lake, boundary)
    if source.at is not None:
        return open_external(source, lake)
    return DerivedEvents(lake, source) if source.derived else LakeEvents(lake, source.table)


def with_input_schema(lake: Lake, source: Source) -> Source:
    """Returns an input with its declared or stored columns, and without its joins."""
    source = replace(source, joins=None) if source.joins else source
    if source.at is not None and source.schema is None:
        return source.with_schema(open_external(source.external_part).infer_columns())
    return with_table_schema(source, lake)
