"""Records how far a tail has read an external table, so that the next load can continue."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import cast

import orjson

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, NotFound
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.table import ExternalTable
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.tables.changes import UnknownChanges, has_rows
from tondo.features.online.provenance import Version
from tondo.features.online.store import TailSummary


@dataclass(frozen=True, slots=True)
class TableProgress:
    """Follows the digest in a tail's recipe, where earlier releases take it for another recipe.

    Attributes:
        bookmark: That of the version's snapshot.
        erased_at: The time (UTC µs) of the last erasure that hides rows of the table, or 0.
        is_drained: Whether the snapshot has no rows from the version's cut on. The next load then
            needs only the changed files, even if the table has no statistics.
        full_load_reason: Why no load can continue from the bookmark, if so.
    """

    bookmark: str = ""
    erased_at: int = 0
    is_drained: bool = False
    full_load_reason: str | None = None

    @classmethod
    def from_summary(cls, summary: TailSummary) -> TableProgress:
        """Decodes the progress of a tail whose recipe is current."""
        if text := summary.recipe.partition(" ")[2]:
            return cls(**orjson.loads(text))
        return cls(full_load_reason="the current version was written by an earlier release")

    def encode(self) -> str:
        """Returns the suffix for a recipe."""
        return f" {orjson.dumps(self).decode()}"


def open_tracked_table(source: Source, lake: Lake) -> ExternalTable:
    """Opens an external source's events, without its joined columns."""
    source = replace(source, joins=None) if source.joins else source
    return cast(ExternalTable, open_event_table(source, lake))


def progress_after_load(
    source: Source,
    lake: Lake,
    version: Version,
    start: TableProgress,
    base: tuple[Version, TailSummary] | None,
) -> TableProgress:
    """Completes a new tail's progress. ``base`` is the tail that it was updated from, if any."""
    table, snapshot = open_tracked_table(source, lake), version.snapshot
    columns, after_cut = [source.available_at], [Condition(source.available_at, ">=", version.cut)]
    try:
        # A database may gain late rows during a load, and nothing tells whether they were read.
        if has_rows(table.changes(snapshot, snapshot, start.bookmark, columns).added()):
            raise UnknownChanges(f"table {source.at} gained late rows during the last load")
        if base and (old := TableProgress.from_summary(base[1])).is_drained:
            rows = table.changes(
                base[0].snapshot, snapshot, old.bookmark, columns, after_cut
            ).added()
        else:
            rows = table.pieces(snapshot, columns, after_cut)
        return replace(start, is_drained=not has_rows(rows))
    except UnknownChanges as error:
        return replace(start, full_load_reason=str(error))
    except NotFound as error:
        return replace(start, full_load_reason=error.what)
    except BadInput:  # a bad row after the cut matters only to the load that needs it
        return start
