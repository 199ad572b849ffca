"""Appends rows from files to the event log exactly once, even across crashes.

Each row is tagged with its file and its sequence number within the partition, in a reserved column.
A retry uses these tags to resume where the interrupted attempt stopped.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import accumulate
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids
from tondo.features.definitions.sources import Source
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.errors import Conflict, Interrupted
from tondo.features.findings import Finding
from tondo.features.offline.ingest import compute_load_digest
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.table import TypedRows
from tondo.features.stream.log import EventLog, read_events
from tondo.features.stream.rows import PackedRows, pack_table
from tondo.features.system.file_locks import open_locked
from tondo.features.system.files import storage, write_file
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.distinct import sorted_distinct

ORIGIN_FIELD = "__origin"
"""The log column that records each row's source file and row number."""
_ERASED_FIELD = "__erased"
_ROWS = 10_000
_MAX_RESUMPTIONS = 5
_PARTITION_KEY_TYPES = ("str", "int", "bool", "time")


@dataclass(frozen=True, slots=True)
class AppendResult:
    """The result of appending files: skipped files and warnings about values.

    ``rows`` counts the rows of the other files, of which ``erased`` were left out.
    """

    rows: int
    skipped: tuple[str, ...]
    remarks: tuple[Finding, ...]
    erased: int = 0


@dataclass(frozen=True, slots=True)
class _FileAttempt:
    """One attempt to append a file. ``starts`` lists its start offset in each partition.

    ``number`` is 0 if the file has never been appended.
    """

    digest: str
    number: int
    starts: tuple[int, ...]
    state: str

    @property
    def origin(self) -> str:
        return f"{self.digest.removeprefix('sha256:')[:16]}.{self.number}:"


def append_files(
    log: EventLog,
    source: Source,
    files: Sequence[TypedRows],
    folder: Path,
    *,
    erased: ErasedKeys,
    again: bool = False,
    progress: ProgressCallback | None = None,
    admit: Callable[[Sequence[TypedRows]], None] = lambda files: None,
) -> AppendResult:
    """Partitions the files' rows and appends them to the log, except those of erased entities.

    Progress is tracked in ``folder``. Files that were already appended are skipped unless ``again``
    is set. The ``admit`` callback can reject new files by raising an error, and is not applied to
    interrupted files.

    If a file does not match the source, raises the same errors as ``ingest`` before appending
    anything. Raises Conflict if another process is appending.
    """
    with storage(folder):
        folder.mkdir(parents=True, exist_ok=True)
    with _lock_folder(folder):
        attempts = [
            (rows, _load_last_attempt(folder, compute_load_digest(rows, source))) for rows in files
        ]
        pending_files = {
            last_attempt.digest: (rows, last_attempt)
            for rows, last_attempt in attempts
            if again or last_attempt.state != "done"
        }
        total_rows = erased_count = 0
        for rows, _ in pending_files.values():
            for table in rows.tables(keys=erased.undeclared_keys):
                total_rows += table.num_rows
                erased_count += int(erased.mask(table).sum())
        warnings = sum(
            (rows.remarks for rows, _ in pending_files.values()), ConversionWarnings()
        ).messages()
        admit(
            [rows for rows, last_attempt in pending_files.values() if last_attempt.state != "begun"]
        )
        appended_count = 0
        for rows, last_attempt in pending_files.values():
            attempt = _start_attempt(folder, log, last_attempt)
            earlier_count = appended_count
            for count in _append_file(log, source, rows, attempt, erased):
                appended_count = max(appended_count, earlier_count + count)
                if progress is not None:
                    progress(
                        f"append {source.stream}", appended_count, max(appended_count, total_rows)
                    )
            _save_attempt(folder, replace(attempt, state="done"))
    processed_files = {rows.file for rows, _ in pending_files.values()}
    skipped_paths = tuple(str(rows.file.path) for rows in files if rows.file not in processed_files)
    return AppendResult(appended_count, skipped_paths, warnings, erased_count)


def check_no_partial_appends(folder: Path) -> None:
    """Raises Conflict if a file was only partially appended to the log."""
    for path in sorted(folder.glob("*.json")):
        if _load_last_attempt(folder, path.stem).state == "begun":
            raise Conflict(
                f"a file was only partially appended to log {folder.parent.name}",
                "Run `tondo features ingest SOURCE FILE --stream` with the same file to finish it.",
            )


def assign_partitions(source: Source, rows: pa.Table, partition_count: int) -> list[int]:
    """Assigns rows to partitions by ``event_id``, so that duplicates share a partition.

    Rows without an id use the source's bucket column, or its first column that can be hashed.
    """
    if partition_count == 1:
        return [0] * rows.num_rows
    hashable_columns = [
        name for name, dtype in source.columns.items() if dtype in _PARTITION_KEY_TYPES
    ]
    name = source.bucket_by if source.bucket_by in hashable_columns else hashable_columns[0]
    buckets = assign_buckets(rows.select([name]), partition_count)
    if source.id_columns and set(source.id_columns) <= set(hashable_columns):
        ids = event_ids(rows, source)
        id_buckets = assign_buckets(pa.table([ids], ["id"]), partition_count)
        buckets = np.where(ids.is_null(), buckets, id_buckets)
    partition_ids: list[int] = buckets.tolist()
    return partition_ids


def partition_log_rows(
    source: Source, rows: pa.Table, partition_count: int
) -> dict[int, PackedRows]:
    """Converts typed rows to log rows and groups them by partition, preserving order."""
    partitions = _split_by_partition(source, rows, partition_count)
    return {partition: pack_table(table) for partition, table in partitions}


def _split_by_partition(
    source: Source, rows: pa.Table, partition_count: int
) -> Iterator[tuple[int, pa.Table]]:
    buckets = np.array(assign_partitions(source, rows, partition_count))
    for partition in sorted_distinct(buckets).tolist():
        yield partition, rows.filter(pa.array(buckets == partition))


def _append_file(
    log: EventLog, source: Source, file: TypedRows, attempt: _FileAttempt, erased: ErasedKeys
) -> Iterator[int]:
    """Appends a file, resuming if the log's writer stops. Yields how many rows it has read."""
    for _ in range(_MAX_RESUMPTIONS):
        try:
            yield from accumulate(_append_missing_rows(log, source, file, attempt, erased))
        except Interrupted:
            continue
        return
    yield from accumulate(_append_missing_rows(log, source, file, attempt, erased))


def _append_missing_rows(
    log: EventLog, source: Source, file: TypedRows, attempt: _FileAttempt, erased: ErasedKeys
) -> Iterator[int]:
    """Appends the rows that are not yet in the log, and yields the size of each input batch."""
    for partition in range(log.partitions):
        log.append(partition, [])  # settles earlier appends, so that none arrives after the check
    appended_counts = [
        _count_appended(log, partition, attempt) for partition in range(log.partitions)
    ]
    row_counts = [0] * log.partitions
    for rows in _iter_batches(file, erased):
        # Erased rows are numbered too, or an erasure would shift the numbers of a resumed file.
        is_erased = pa.array(erased.mask(rows))
        marked = erased.without_undeclared(rows).append_column(_ERASED_FIELD, is_erased)
        for partition, table in _split_by_partition(source, marked, log.partitions):
            numbers = row_counts[partition] + np.arange(table.num_rows)
            is_kept = ~table[_ERASED_FIELD].to_numpy() & (numbers >= appended_counts[partition])
            texts = pa.array(numbers).cast(pa.string())
            origins = pc.binary_join_element_wise(attempt.origin, texts, "")
            tagged = table.drop_columns(_ERASED_FIELD).append_column(ORIGIN_FIELD, origins)
            log.append(partition, pack_table(tagged.filter(pa.array(is_kept))))
            row_counts[partition] += table.num_rows
        yield rows.num_rows


def _iter_batches(file: TypedRows, erased: ErasedKeys) -> Iterator[pa.Table]:
    for rows in file.tables(keys=erased.undeclared_keys):
        for start in range(0, rows.num_rows, _ROWS):
            yield rows.slice(start, _ROWS)


def _count_appended(log: EventLog, partition: int, attempt: _FileAttempt) -> int:
    """Counts the file's rows that are already in a partition."""
    count = 0
    for event in read_events(log, partition, attempt.starts[partition]):
        origin = event.row.get(ORIGIN_FIELD)
        if isinstance(origin, str) and origin.startswith(attempt.origin):
            count = int(origin.removeprefix(attempt.origin)) + 1
    return count


def _load_last_attempt(folder: Path, digest: str) -> _FileAttempt:
    path = _attempt_path(folder, digest)
    with storage(path):
        if not path.exists():
            return _FileAttempt(digest, 0, (), "new")
        data: Mapping[str, Any] = orjson.loads(path.read_bytes())
    return _FileAttempt(digest, data["number"], tuple(data["starts"]), data["state"])


def _start_attempt(folder: Path, log: EventLog, last_attempt: _FileAttempt) -> _FileAttempt:
    """Resumes an interrupted attempt, or records a new attempt before any row is appended."""
    if last_attempt.state == "begun":
        return last_attempt
    start_offsets = tuple(log.end(partition) for partition in range(log.partitions))
    attempt = _FileAttempt(last_attempt.digest, last_attempt.number + 1, start_offsets, "begun")
    _save_attempt(folder, attempt)
    return attempt


def _save_attempt(folder: Path, attempt: _FileAttempt) -> None:
    path = _attempt_path(folder, attempt.digest)
    data = {"number": attempt.number, "starts": attempt.starts, "state": attempt.state}
    with storage(path):
        write_file(path, orjson.dumps(data))


def _attempt_path(folder: Path, digest: str) -> Path:
    return folder / f"{digest.removeprefix('sha256:')}.json"


@contextmanager
def _lock_folder(folder: Path) -> Iterator[None]:
    """Holds an exclusive lock on the folder. Raises Conflict if it is already locked."""
    busy = Conflict(
        f"another process is appending files to log {folder.parent.name}",
        "Wait for that process to finish, then try again.",
    )
    with storage(folder):
        descriptor = open_locked(folder / "lock", busy=busy)
    with os.fdopen(descriptor):
        yield
