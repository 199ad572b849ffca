"""Reads a source's events from its table in the lake."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.errors import NotFound
from tondo.features.offline.lake import (
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Condition,
    Lake,
)
from tondo.features.offline.tables.derived_state import read_state, require_derived
from tondo.features.offline.tables.event_files import (
    group_files,
)
from tondo.features.values.dtypes import from_arrow

_MAX_BATCH_ROWS = 500_000
"""The maximum rows per batch of files. Batched reads are faster than single ones."""


class LakeEvents:
    """Reads events from a lake table. Snapshot 0 represents an empty table."""

    def __init__(self, lake: Lake, name: str) -> None:
        self._lake = lake
        self._name = name

    def names(self) -> Sequence[str]:
        """Returns the table's column names."""
        return list(self._lake.describe(self._name).schema.names)

    def latest(self) -> int:
        """Returns the current snapshot id. Raises NotFound if the table does not exist."""
        try:
            return self._lake.describe(self._name).snapshot or 0
        except NotFound as error:
            hint = "Run `tondo features ingest SOURCE FILE` to create it."
            raise NotFound(error.what, hint) from None

    def as_of(self, timestamp: int) -> int:
        """Returns the snapshot that was current at ``timestamp``."""
        return self._lake.history(self._name).as_of(timestamp)

    def scan(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the rows in a snapshot that match all conditions."""
        if snapshot == 0:
            table = self._lake.describe(self._name)
            return table.schema.empty_table().select(table.spec.checked(columns))
        return self._lake.scan(self._name, columns=columns, snapshot=snapshot, where=where)

    def pieces(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's matching rows in batches."""
        yield self.scan(0, columns)
        lake: Any = self._lake
        if snapshot and not hasattr(lake, "files"):
            yield self.scan(snapshot, columns, where)
        elif snapshot:
            files = lake.files(self._name, snapshot=snapshot, where=where)
            for group in group_files(files, _MAX_BATCH_ROWS):
                yield lake.read(self._name, group, columns=columns, where=where)


class DerivedEvents(LakeEvents):
    """Reads a derived table, and refuses snapshots that the source's definition did not produce."""

    def __init__(self, lake: Lake, source: Source) -> None:
        super().__init__(lake, source.table)
        self._source = source

    def latest(self) -> int:
        """Returns the current snapshot id. Raises NotFound or Conflict."""
        self.check(None)
        return super().latest()

    def as_of(self, timestamp: int) -> int:
        """Returns the snapshot that was current at ``timestamp``. Raises NotFound or Conflict."""
        snapshot = super().as_of(timestamp)
        self.check(snapshot)
        return snapshot

    def check(self, snapshot: int | None) -> None:
        """Raises NotFound if the table was never derived, or Conflict for another definition."""
        require_derived(self._lake, self._source, snapshot)


def with_table_schema(source: Source, lake: Lake) -> Source:
    """Returns the source, using its table's schema if it does not declare one."""
    if source.schema is not None:
        return source
    if source.derived is not None and (state := read_state(lake, source.table)):
        return source.with_schema(state.columns)  # the table also has the dropped columns
    stored_schema = lake.describe(source.table).schema
    visible_fields = [f for f in stored_schema if f.name not in (PARTITION_COLUMN, OFFSET_COLUMN)]
    return source.with_schema({f.name: from_arrow(f.type) for f in visible_fields})
