"""An on-disk spool that commits prediction records to the lake exactly once.

Replicas write each batch to a file atomically. The committer lists the next commit's files in a
manifest, appends them to the lake under a digest of their names, and then deletes the files and the
manifest. After a crash, it repeats the append only if the lake lacks that digest. Unreadable files
are quarantined.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol
from uuid import uuid4

import orjson
import pyarrow as pa

from tondo.features.durations import MINUTE
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import atomic_write, sync_folder
from tondo.features.system.idle_work import IdleWorker
from tondo.serving.prediction_logs.tables import read_batch

_MANIFEST_FILE = "batch.json"
_BATCH_SUFFIX = ".records"
_UNREADABLE_SUFFIX = ".unreadable"
_FILES_PER_BATCH = 512
_CHUNK_BYTES = 256 * 1024
_log = logging.getLogger("tondo.serving")


class PredictionTable(Protocol):
    """The committer's interface to the lake."""

    def has_batch(self, table: str, digest: str) -> bool:
        """Whether the table already has a batch with this digest."""
        ...

    def append(self, table: str, records: pa.Table, digest: str) -> None:
        """Appends a batch. Creates the table with the batch's columns if necessary."""
        ...


class SpoolSink:
    """Writes a replica's batches to the spool: one directory per table, one file per batch."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._sequence = 0

    def write(self, table: str, fingerprint: str, batch: bytes) -> None:
        """Writes a batch atomically. Batches with equal ``fingerprint`` can share a commit."""
        directory = self._directory / table
        directory.mkdir(parents=True, exist_ok=True)
        self._sequence += 1
        name = f"{self._sequence:010d}-{uuid4().hex}-{fingerprint}{_BATCH_SUFFIX}"
        # Committers skip hidden files. Without sync, a power failure could leave an empty batch.
        with (
            atomic_write(directory / name, directory / f".{name}", sync=True) as temp_path,
            temp_path.open("wb") as file,
        ):
            # In pieces, because many kernels do not let other threads run during a system call.
            for start in range(0, len(batch), _CHUNK_BYTES):
                file.write(memoryview(batch)[start : start + _CHUNK_BYTES])


@dataclass(frozen=True, slots=True)
class SpoolCommitResult:
    """The number of rows committed to each table."""

    rows: dict[str, int]

    @property
    def total(self) -> int:
        """The total row count across all tables."""
        return sum(self.rows.values())


class SpoolCommitter:
    """Commits spooled batches to the lake. A file lock prevents concurrent commits."""

    def __init__(
        self, directory: Path, lake: PredictionTable, decoder: IdleWorker | None = None
    ) -> None:
        self._decoder = decoder
        self._directory = directory
        self._lake = lake

    def commit(self) -> SpoolCommitResult:
        """Commits everything spooled before the call, each record exactly once.

        If a table fails, its records stay in the spool. The other tables are committed, and then
        the error is raised.
        """
        self._directory.mkdir(parents=True, exist_ok=True)
        with lock_spool(self._directory):
            table_dirs = sorted(p for p in self._directory.iterdir() if p.is_dir())
            results = {p.name: self._try_drain(p) for p in table_dirs}
        failures = [rows for rows in results.values() if isinstance(rows, Exception)]
        if failures:
            raise failures[0]
        return SpoolCommitResult({n: r for n, r in results.items() if isinstance(r, int) and r})

    def _try_drain(self, directory: Path) -> int | Exception:
        try:
            return self._drain(directory)
        except Exception as error:
            return error

    def _drain(self, directory: Path) -> int:
        rows = 0
        for names in pending_batches(directory):
            rows += self._commit_batch(directory, names)
        return rows

    def _commit_batch(self, directory: Path, names: list[str]) -> int:
        digest = batch_digest(names)
        rows = 0
        if not self._lake.has_batch(directory.name, digest):
            tables = [
                table
                for name in names
                if (table := _read_batch_file(directory / name, self._decoder)) is not None
            ]
            if tables:
                # In one chunk, because the lake derives the schema of each chunk, which is slow.
                records = pa.concat_tables(tables, promote_options="default").combine_chunks()
                self._lake.append(directory.name, records, digest)
                rows = records.num_rows
        finish_batch(directory, names)
        return rows


def pending_batches(directory: Path) -> Iterator[list[str]]:
    """Yields any interrupted commit first, then new batches of files with the same columns.

    Call ``finish_batch`` before asking for the next batch.
    """
    manifest = directory / _MANIFEST_FILE
    if manifest.exists():
        yield orjson.loads(manifest.read_bytes())
    names = sorted(p.name for p in directory.glob("[!.]*-*") if p.suffix != _UNREADABLE_SUFFIX)
    for group in _group_by_schema(names):
        for start in range(0, len(group), _FILES_PER_BATCH):
            batch = group[start : start + _FILES_PER_BATCH]
            _write_manifest(manifest, batch)
            yield batch


def batch_digest(names: list[str]) -> str:
    """Returns the digest by which the lake recognizes a batch that it already has."""
    return hashlib.sha256(orjson.dumps(names)).hexdigest()


def finish_batch(directory: Path, names: list[str]) -> None:
    """Deletes the files of a committed batch, and then its manifest."""
    for name in names:
        (directory / name).unlink(missing_ok=True)
    sync_folder(directory)  # after a power failure, a file without its manifest would be sent again
    (directory / _MANIFEST_FILE).unlink()


def is_abandoned(path: Path, now: int) -> bool:
    """Whether a spool file will never be committed, given the current time (UTC µs)."""
    with suppress(FileNotFoundError):
        is_unfinished = (
            path.name.startswith(".") and path.stat().st_mtime_ns // 1_000 < now - MINUTE
        )
        return is_unfinished or path.suffix == _UNREADABLE_SUFFIX
    return False


def _read_batch_file(path: Path, decoder: IdleWorker | None) -> pa.Table | None:
    """Reads a batch file. Quarantines an unreadable file and returns None."""
    quarantine_path = path.with_name(path.name + _UNREADABLE_SUFFIX)
    if quarantine_path.exists():
        return None
    payload = path.read_bytes()
    try:
        return read_batch(payload, decoder)
    except MemoryError:
        raise
    except Exception as error:
        path.rename(quarantine_path)
        _log.error("unreadable predictions moved to %s", quarantine_path, exc_info=error)
        return None


def _group_by_schema(names: list[str]) -> list[list[str]]:
    groups: dict[str, list[str]] = {}
    for name in names:
        groups.setdefault(name.rpartition("-")[2], []).append(name)
    return list(groups.values())


def _write_manifest(path: Path, names: list[str]) -> None:
    with atomic_write(path, sync=True) as temp_path:
        temp_path.write_bytes(orjson.dumps(names))
    sync_folder(path.parent)


def lock_spool(directory: Path) -> AbstractContextManager[object]:
    """Locks a spool against committers. Replicas can still write to it."""
    return file_lock(directory / ".lock")
