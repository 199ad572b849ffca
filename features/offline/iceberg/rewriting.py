"""Rewrites data files for row replacement and compaction.

Each change is one commit. Other processes may append meanwhile, but not remove files.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import DataFile, ManifestEntry
from pyiceberg.table import Transaction
from pyiceberg.table.snapshots import Operation
from pyiceberg.table.update.snapshot import _OverwriteFiles

from tondo.features.offline.iceberg.staging import FileLake
from tondo.features.offline.lake import (
    COMMIT_KIND_KEY,
    REMOVED_ROWS_KEY,
    ArrowRows,
    CommitCheck,
    Condition,
    RowMatcher,
    StepCallback,
    exclude_rows,
)
from tondo.features.offline.tables.maintenance import CompactionResult, ReplaceResult

TARGET_FILE_BYTES = 32 << 20
"""The maximum size of a merged file, in bytes. Files this large are not compacted."""
COMPACT_COMMIT_KIND = "compact"
"""The snapshot kind for compactions, which do not change any rows."""
_MIN_FILE_BYTES = 64 << 10
_MAX_SIZE_RATIO = 4


def replace_rows(
    lake: FileLake,
    name: str,
    where: Sequence[Condition],
    data: ArrowRows,
    digest: str,
    summary: Mapping[str, str],
    matches: RowMatcher | None = None,
    check: CommitCheck | None = None,
) -> ReplaceResult:
    """Replaces the rows that match ``where`` with ``data``, rewriting one file at a time.

    With ``matches``, that selects the rows, and ``where`` only their files.
    """
    old_files: list[DataFile] = []
    removed_count = 0

    def iter_new_rows() -> Iterator[pa.Table]:
        nonlocal removed_count
        for file in lake.files(name, where=where):
            old_rows = lake.read(name, [file])
            remaining_rows = (
                old_rows.filter(pc.invert(matches(old_rows)))
                if matches
                else exclude_rows(old_rows, where)
            )
            if remaining_rows.num_rows < old_rows.num_rows:
                old_files.append(file.data)
                removed_count += old_rows.num_rows - remaining_rows.num_rows
                yield remaining_rows
        yield from [data] if isinstance(data, pa.Table) else data

    staged_files = lake.stage(name, iter_new_rows())
    lake.check_staged(name, [staged_files], check, old_files, where)
    if not (old_files or staged_files.files):
        return ReplaceResult(None, 0)
    properties = {**summary, COMMIT_KIND_KEY: "replace", REMOVED_ROWS_KEY: str(removed_count)}
    snapshot = lake.commit(
        name, [staged_files], digest=digest, summary=properties, instead_of=old_files
    )
    return ReplaceResult(snapshot, removed_count)


def compact_table(lake: FileLake, name: str, report: StepCallback) -> CompactionResult:
    """Merges small files bucket by bucket, and replaces all of them in one commit."""
    files = {file.data.file_path: file for file in lake.files(name)}
    groups = group_small_files(file.data for file in files.values())
    if not groups:
        return CompactionResult()
    report("merge")
    merged_tables = (lake.read(name, [files[file.file_path] for file in group]) for group in groups)
    staged_files = lake.stage(name, merged_tables)
    report("exchange")
    old_files = [*itertools.chain.from_iterable(groups)]
    lake.commit(
        name, [staged_files], summary={COMMIT_KIND_KEY: COMPACT_COMMIT_KIND}, instead_of=old_files
    )
    return CompactionResult(len(old_files), len(staged_files.files))


def group_small_files(files: Iterable[DataFile]) -> list[list[DataFile]]:
    """Groups each bucket's small files for compaction. Each group becomes one file.

    To limit write amplification, a file is merged with smaller files only if their combined size is
    at least a quarter of its own.
    """
    groups = []
    for _, bucket in itertools.groupby(sorted(files, key=_file_bucket), key=_file_bucket):
        small_files = sorted(
            (f for f in bucket if f.file_size_in_bytes < TARGET_FILE_BYTES), key=_file_size
        )
        while (count := _count_mergeable(small_files)) > 1:
            groups.append(small_files[:count])
            small_files = small_files[count:]
    return groups


def _count_mergeable(files: Sequence[DataFile]) -> int:
    """Counts the files, smallest first, that are worth merging."""
    mergeable_count = total_bytes = 0
    for count, file in enumerate(files, 1):
        if total_bytes + _file_size(file) > TARGET_FILE_BYTES:
            break
        if _file_size(file) <= _MAX_SIZE_RATIO * total_bytes:
            mergeable_count = count
        total_bytes += _file_size(file)
    return mergeable_count


def _file_size(file: DataFile) -> int:
    return max(_MIN_FILE_BYTES, int(file.file_size_in_bytes))


def _file_bucket(file: DataFile) -> int:
    """Returns a file's bucket, or -1 for null keys."""
    bucket = file.partition[0] if len(file.partition) else None
    return -1 if bucket is None else int(bucket)


class FileSwap(_OverwriteFiles):  # type: ignore[misc]
    """A commit that removes data files and adds others.

    Its manifests do not list the removed files: once older snapshots have expired, no trace of the
    removed rows may remain.
    """

    def __init__(self, transaction: Transaction, properties: dict[str, str]) -> None:
        io = transaction._table.io
        super().__init__(Operation.OVERWRITE, transaction, io, snapshot_properties=properties)

    def _deleted_entries(self) -> list[ManifestEntry]:
        super()._deleted_entries()  # raises an error if one of them is missing
        return []
