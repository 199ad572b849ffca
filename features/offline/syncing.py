"""Plans how to sync a table with files that may have been edited since they were loaded.

A sync never drops stored rows. Only the user knows whether a row that is missing from the files was
corrected, or came from an earlier export and should be retained.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.errors import Conflict
from tondo.features.findings import Finding
from tondo.features.offline.ingest import RowValidator, compute_load_digest
from tondo.features.offline.lake import Lake
from tondo.features.offline.loading.comparison import TableDifferences, compare_with_table
from tondo.features.offline.loading.loaded_files import current_digests, file_digests
from tondo.features.reading.table import TypedRows
from tondo.features.values.number_text import format_row_count


@dataclass(frozen=True, slots=True)
class SyncPlan:
    """The planned sync action for a source's files.

    ``add`` loads only new files, ``update`` reloads all files as updates to the stored values, and
    ``replace`` overwrites the table.
    """

    action: Literal["nothing", "add", "update", "replace"]
    remarks: tuple[Finding, ...] = ()


def plan_sync(
    lake: Lake, validator: RowValidator, files: Sequence[TypedRows], command: str, *, has_keys: bool
) -> SyncPlan:
    """Compares a source's files with its table, and chooses a sync action.

    ``command`` is the ingest command to show in hints. ``has_keys`` is true if views read the
    source by key. Raises Conflict if the sync would duplicate rows or lose corrections.
    """
    source, table = validator.source, lake.describe(validator.source.table)
    digests, loaded_digests = (
        [compute_load_digest(file, source) for file in files],
        current_digests(table),
    )
    if source.has_facts and has_keys and table.rows:
        digests_per_load = (
            file_digests(snapshot.digest.split())
            for snapshot in lake.history(source.table).snapshots
        )
        latest_digests = next(filter(None, reversed([*digests_per_load])), loaded_digests)
        is_current = latest_digests <= {*digests} <= loaded_digests
        return (
            SyncPlan("nothing")
            if is_current
            else SyncPlan("update", (_changed_files_warning(source, command),))
        )
    if {*digests} == loaded_digests:
        return SyncPlan("nothing")
    if not loaded_digests:
        return SyncPlan("add")

    def read_batches(are_loaded: bool) -> Iterator[pa.Table]:
        for digest, file in dict(zip(digests, files, strict=True)).items():
            if (digest in loaded_digests) == are_loaded:
                yield from (
                    validator.accept(batch, file.file.name) for batch in validator.read(file)
                )

    difference = compare_with_table(lake, source, read_batches(True), read_batches(False))
    warnings = (_retained_rows_warning(source, difference, command),) if difference.missing else ()
    if {
        *digests
    } <= loaded_digests:  # rows that the table lacks were erased, replaced or have expired
        return SyncPlan("nothing", warnings)
    if not (difference.missing or difference.added or difference.filled or validator.dead):
        return SyncPlan("nothing")
    # Ingestion skips any file that was loaded before, even if its rows were later replaced.
    was_replaced = bool(({*digests} - loaded_digests) & file_digests(table.digests))
    would_duplicate = difference.repeated_without_id or (difference.repeated and difference.filled)
    if not (difference.changed or would_duplicate or was_replaced):
        return SyncPlan("add", warnings)
    if difference.missing or difference.streamed:
        raise _ambiguous_sync_error(source, difference, command, was_replaced)
    return SyncPlan("replace")


def _changed_files_warning(source: Source, command: str) -> Finding:
    return Finding(
        "appended-facts",
        f"The files of {source.name} have changed, or other rows were loaded after them. Features "
        "use the files' values from now on, and keys missing from the files are retained. A model "
        f"trained on {source.table} uses both the old and the new rows",
        f"To replace the old rows instead, run: {command} --replace all",
        subject=source.name,
    )


def _retained_rows_warning(source: Source, difference: TableDifferences, command: str) -> Finding:
    return Finding(
        "appended-facts",
        f"{source.table} keeps {format_row_count(difference.missing)} from earlier loads not "
        "found in the current files",
        f"To keep only the rows in the files{_stream_loss_clause(difference)}: {command} "
        "--replace all",
        subject=source.name,
    )


def _stream_loss_clause(difference: TableDifferences) -> str:
    return f", and remove {format_row_count(difference.streamed)} ingested from the stream" * bool(
        difference.streamed
    )


def _ambiguous_sync_error(
    source: Source, difference: TableDifferences, command: str, needs_reload: bool
) -> Conflict:
    caveat = "rows with an existing ID are skipped"
    options = " --again" * needs_reload
    if difference.repeated_without_id:
        caveat = f"{format_row_count(difference.repeated_without_id)} will be counted twice"
        options += " --allow-duplicates"
    return Conflict(
        f"the files of {source.name} have changed since they were loaded: they add "
        f"{format_row_count(difference.added)} and are missing "
        f"{format_row_count(difference.missing)} stored in "
        f"{source.table}",
        f"To keep only the rows in the files{_stream_loss_clause(difference)}: {command} "
        "--replace all\n"
        f"To add them to the stored rows ({caveat}): {command}{options}",
    )
