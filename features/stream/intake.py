"""Appends files to the event log, each row once, even after a crash.

Each row records its file and its number within the partition, in a column that no source has. The
next attempt therefore finds what an interrupted one has appended, and continues after it.
"""

from __future__ import annotations

import fcntl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.features.algebra.view import event_ids
from tondo.features.definitions.sources import Source
from tondo.features.errors import Conflict
from tondo.features.offline.buckets import bucket_of
from tondo.features.offline.ingest import digest_of
from tondo.features.reading.column import Remarks
from tondo.features.reading.table import TypedRows
from tondo.features.stream.log import EventLog
from tondo.features.stream.rows import as_rows
from tondo.features.system.files import storage, write_file
from tondo.features.system.progress import Advance

ORIGIN = "__origin"
"""The column of rows in the log that has their file, and their number."""
_ROWS = 10_000
_PLACEABLE = ("str", "int", "bool", "time")


@dataclass(frozen=True, slots=True)
class Appended:
    """The number of new rows, files that were in the log already, and remarks about values."""

    rows: int
    skipped: tuple[str, ...]
    remarks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _Try:
    """One attempt to append a file, whose rows are in the log from the offsets ``starts`` on.

    The number 0 stands for a file that was never appended.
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
    again: bool = False,
    progress: Advance | None = None,
    admit: Callable[[Sequence[TypedRows]], None] = lambda files: None,
) -> Appended:
    """Appends the files' rows to the log, each to its partition.

    ``folder`` records the files; those that are already in the log are skipped, unless ``again``.
    ``admit`` may refuse the new files by raising an error; an interrupted one is always finished.
    Raises the same errors as ``ingest`` for a file that does not match the source, before anything
    is appended, and Conflict if another process is appending.
    """
    with storage(folder):
        folder.mkdir(parents=True, exist_ok=True)
    with _alone(folder):
        tries = [(rows, _last_try(folder, digest_of(rows, source))) for rows in files]
        todo = {last.digest: (rows, last) for rows, last in tries if again or last.state != "done"}
        total = sum(table.num_rows for rows, _ in todo.values() for table in rows.tables())
        remarks = sum((rows.remarks for rows, _ in todo.values()), Remarks()).texts()
        admit([rows for rows, last in todo.values() if last.state != "begun"])
        done = 0
        for rows, last in todo.values():
            this = _begun(folder, log, last)
            for count in _append(log, source, rows, this):
                done += count
                if progress is not None:
                    progress(f"append {source.stream}", done, max(done, total))
            _write(folder, replace(this, state="done"))
    read = {rows.file for rows, _ in todo.values()}
    skipped = tuple(str(rows.file.path) for rows in files if rows.file not in read)
    return Appended(done, skipped, remarks)


def check_finished(folder: Path) -> None:
    """Raises Conflict if only part of a file is in the log."""
    for path in sorted(folder.glob("*.json")):
        if _last_try(folder, path.stem).state == "begun":
            raise Conflict(
                f"only part of a file is in the log of {folder.parent.name}",
                "Run `tondo features ingest SOURCE FILE --stream` with the same file to finish it.",
            )


def partitions_of(source: Source, rows: pa.Table, partitions: int) -> list[int]:
    """The partition of every row: by its ``event_id``, so that duplicates are in the same one.

    Rows without an id go by the column that the source is bucketed by, or else by its first one.
    """
    if partitions == 1:
        return [0] * rows.num_rows
    usable = [name for name, dtype in source.columns.items() if dtype in _PLACEABLE]
    name = source.bucket_by if source.bucket_by in usable else usable[0]
    places = bucket_of(rows.select([name]), partitions)
    if source.id_columns and set(source.id_columns) <= set(usable):
        ids = event_ids(rows, source)
        by_id = bucket_of(pa.table([ids], ["id"]), partitions)
        places = np.where(ids.is_null(), places, by_id)
    numbers: list[int] = places.tolist()
    return numbers


def placed_rows(source: Source, rows: pa.Table, partitions: int) -> dict[int, list[dict[str, Any]]]:
    """Typed rows as the log stores them, in their order, by partition."""
    places = np.array(partitions_of(source, rows, partitions))
    return {
        partition: as_rows(rows.filter(pa.array(places == partition)))
        for partition in np.unique(places).tolist()
    }


def _append(log: EventLog, source: Source, file: TypedRows, this: _Try) -> Iterator[int]:
    """Appends the rows that are not in the log yet; yields how many rows were checked."""
    for partition in range(log.partitions):
        log.append(partition, [])  # settles earlier appends, so that none arrives after the check
    known = [_known(log, partition, this) for partition in range(log.partitions)]
    seen = [0] * log.partitions
    for rows in _pieces(file):
        for partition, mine in placed_rows(source, rows, log.partitions).items():
            numbered = [
                row | {ORIGIN: f"{this.origin}{number}"}
                for number, row in enumerate(mine, seen[partition])
                if number >= known[partition]
            ]
            log.append(partition, numbered)
            seen[partition] += len(mine)
        yield rows.num_rows


def _pieces(file: TypedRows) -> Iterator[pa.Table]:
    for rows in file.tables():
        for start in range(0, rows.num_rows, _ROWS):
            yield rows.slice(start, _ROWS)


def _known(log: EventLog, partition: int, this: _Try) -> int:
    """How many of the file's rows for a partition are in the log."""
    known, offset = 0, this.starts[partition]
    while events := log.read(partition, offset, _ROWS):
        for event in events:
            origin = event.row.get(ORIGIN)
            if isinstance(origin, str) and origin.startswith(this.origin):
                known = int(origin.removeprefix(this.origin)) + 1
        offset = events[-1].offset + 1
    return known


def _last_try(folder: Path, digest: str) -> _Try:
    path = _record(folder, digest)
    with storage(path):
        if not path.exists():
            return _Try(digest, 0, (), "new")
        data: Mapping[str, Any] = orjson.loads(path.read_bytes())
    return _Try(digest, data["number"], tuple(data["starts"]), data["state"])


def _begun(folder: Path, log: EventLog, last: _Try) -> _Try:
    """The interrupted attempt, or a new one, which is recorded before its first row."""
    if last.state == "begun":
        return last
    starts = tuple(log.end(partition) for partition in range(log.partitions))
    this = _Try(last.digest, last.number + 1, starts, "begun")
    _write(folder, this)
    return this


def _write(folder: Path, this: _Try) -> None:
    path = _record(folder, this.digest)
    data = {"number": this.number, "starts": this.starts, "state": this.state}
    with storage(path):
        write_file(path, orjson.dumps(data))


def _record(folder: Path, digest: str) -> Path:
    return folder / f"{digest.removeprefix('sha256:')}.json"


@contextmanager
def _alone(folder: Path) -> Iterator[None]:
    """Locks the folder against other processes that append files, until the process ends."""
    with storage(folder):
        file = (folder / "lock").open("ab")
    with file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict(
                f"another process is appending files to the log of {folder.parent.name}",
                "Try again when it has finished.",
            ) from None
        yield
