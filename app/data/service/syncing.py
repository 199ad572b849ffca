"""Decides how to bring a table up to date with files that may have been edited since their load.

Stored rows are never removed here: only the user knows whether a row that the files lack was
corrected, or came from an earlier export and should stay.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

import pyarrow as pa

from tondo.app.errors import Conflict
from tondo.features.definitions.sources import Source
from tondo.features.offline.comparison import Comparison, compare
from tondo.features.offline.ingest import RowValidator, digest_of
from tondo.features.offline.lake import Lake
from tondo.features.offline.load_review import rows_text
from tondo.features.offline.loaded_files import current_digests, file_digests
from tondo.features.reading.table import TypedRows


@dataclass(frozen=True, slots=True)
class SyncPlan:
    """The planned action for a source's files.

    ``add`` loads only new files, ``update`` loads all files as changed facts, and ``replace``
    overwrites the table.
    """

    action: Literal["nothing", "add", "update", "replace"]
    remarks: tuple[str, ...] = ()


def plan_sync(
    lake: Lake, screen: RowValidator, files: Sequence[TypedRows], command: str, *, has_keys: bool
) -> SyncPlan:
    """Compares a source's files with its table. ``command`` is the ingest command for hints.

    ``has_keys`` says that views read the source by key. Raises Conflict if rows would count twice,
    or corrections would be lost.
    """
    source, table = screen.source, lake.describe(screen.source.table)
    digests, loaded = [digest_of(file, source) for file in files], current_digests(table)
    if source.has_facts and has_keys and table.rows:
        loads = (file_digests(each.digest.split()) for each in lake.history(source.table).snapshots)
        latest = next(filter(None, reversed([*loads])), loaded)
        is_current = latest <= {*digests} <= loaded
        return (
            SyncPlan("nothing")
            if is_current
            else SyncPlan("update", (_update_remark(source, command),))
        )
    if {*digests} == loaded:
        return SyncPlan("nothing")
    if not loaded:
        return SyncPlan("add")

    def rows(are_loaded: bool) -> Iterator[pa.Table]:
        for digest, file in dict(zip(digests, files, strict=True)).items():
            if (digest in loaded) == are_loaded:
                yield from (screen.accept(piece, file.file.name) for piece in file.tables())

    difference = compare(lake, source, rows(True), rows(False))
    remarks = (_retained_rows_remark(source, difference, command),) if difference.missing else ()
    if {*digests} <= loaded:  # rows that the table lacks were erased, replaced or have expired
        return SyncPlan("nothing", remarks)
    if not (difference.missing or difference.added or difference.filled or screen.dead):
        return SyncPlan("nothing")
    # The table skips a file that it has ever had, even if its rows were replaced since.
    was_replaced = bool(({*digests} - loaded) & file_digests(table.digests))
    would_double = difference.repeated and (difference.filled or not source.event_id)
    if not (difference.changed or would_double or was_replaced):
        return SyncPlan("add", remarks)
    if difference.missing or difference.streamed:
        raise _ambiguous_sync_error(source, difference, command, was_replaced)
    return SyncPlan("replace")


def _update_remark(source: Source, command: str) -> str:
    return (
        f"The files of {source.name} have changed, or other rows were loaded after them. Features "
        "use the files' values from now on, and keep keys that the files lack. "
        f"A model trained on {source.table} gets both the old "
        f"and the new rows. If the files correct the earlier ones: {command} --replace all"
    )


def _retained_rows_remark(source: Source, difference: Comparison, command: str) -> str:
    return (
        f"{source.table} keeps {rows_text(difference.missing)} from earlier loads that the files "
        f"do not have. To keep only the rows of the files{_stream_loss_clause(difference)}: "
        f"{command} --replace all"
    )


def _stream_loss_clause(difference: Comparison) -> str:
    return f", and remove {rows_text(difference.streamed)} of the stream" * bool(
        difference.streamed
    )


def _ambiguous_sync_error(
    source: Source, difference: Comparison, command: str, again: bool
) -> Conflict:
    cost = "the stored row wins if ids match"
    if not source.event_id:
        cost = f"{rows_text(difference.repeated)} will count twice"
    return Conflict(
        f"the files of {source.name} have changed since they were loaded: they add "
        f"{rows_text(difference.added)}, and lack {rows_text(difference.missing)} of "
        f"{source.table}",
        f"To keep only the rows of the files{_stream_loss_clause(difference)}: {command} "
        "--replace all\n"
        f"To add them to the stored rows ({cost}): {command}{' --again' * again}",
    )
