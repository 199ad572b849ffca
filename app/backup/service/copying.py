"""Copies the files of a home while other processes write to them, and records them.

Beside a copy is when it was made, and the digest of each file.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import NamedTuple

import lmdb
import orjson

from tondo.app.errors import BadInput, DamagedData, NotFound
from tondo.app.times import written

HOME = "home"
"""The folder of a backup that has the files."""
RECORD, DIGESTS = "backup.json", "SHA256SUMS"
_FORMAT = 1
_CONTENT_ADDRESSED = frozenset({"artifacts", "snapshots"})
"""Folders whose files keep their bytes, whatever their format."""
_LEFT_OUT = frozenset({"copies", "steps", "lake/locks", "control/features.db"})
"""Caches and locks."""
_TEMPORARY = ("lock", "lock.mdb", "-wal", "-shm", "-journal")


class Copied(NamedTuple):
    """The digest and size of a copy, and whether it takes space of its own.

    A database that cannot be read is copied byte by byte, and not ``is_whole``.
    """

    digest: str
    bytes: int
    is_new: bool = True
    is_whole: bool = True


@dataclass(frozen=True, slots=True)
class Copier:
    """Copies files from one folder to another; those that have not changed are links.

    ``earlier`` is a former copy and ``digests`` has its digests. ``copied`` is what was copied, by
    its path.
    """

    source: Path
    target: Path
    earlier: Path | None
    digests: Mapping[str, str]
    copied: dict[str, Copied] = field(default_factory=dict)

    def copy(self, name: str, *, databases: bool = True) -> None:
        """Copies a file, or all that is in a folder, unless it is copied and has not changed.

        A file that disappears meanwhile is left out.
        """
        for path in files_in(self.source, name):
            if databases or not _is_database(path):
                with suppress(FileNotFoundError):
                    self._copy(self.source / path, path)

    def _copy(self, file: Path, path: str) -> None:
        copy = self.target / path
        if path in self.copied:
            if not _is_database(path) and _is_same(file, copy):
                return
            copy.unlink()
        copy.parent.mkdir(parents=True, exist_ok=True)
        self.copied[path] = self._linked(file, path, copy) or copy_whole(file, path, copy)

    def _linked(self, file: Path, path: str, copy: Path) -> Copied | None:
        """Links to the earlier copy of a file that has not changed since."""
        if self.earlier is None or path not in self.digests or _is_database(path):
            return None
        former = self.earlier / path
        try:
            if not _is_same(file, former):
                return None
            os.link(former, copy)
        except OSError:  # it is gone, or the disk has no links
            return None
        return Copied(self.digests[path], copy.stat().st_size, is_new=False)


def copy_whole(file: Path, path: str, copy: Path) -> Copied:
    """Copies a file as it is at one moment; ``path`` is its place in the home."""
    is_whole = True
    if _is_database(path):
        try:
            (_copy_sqlite if path.endswith(".db") else _copy_lmdb)(file, copy)
        except (sqlite3.DatabaseError, lmdb.Error) as error:
            if not file.exists():
                raise FileNotFoundError(file) from error
            if isinstance(error, sqlite3.OperationalError):
                raise
            copy.unlink(missing_ok=True)
            shutil.copy2(file, copy)
            is_whole = False
    else:
        shutil.copy2(file, copy)
    with copy.open("rb") as opened:
        digest = hashlib.file_digest(opened, "sha256").hexdigest()
        os.fsync(opened.fileno())
    return Copied(digest, copy.stat().st_size, is_whole=is_whole)


def files_in(root: Path, name: str) -> Iterator[str]:
    """The path of a file, or of all files in a folder that a copy needs."""
    if name in _LEFT_OUT:
        return
    if not (root / name).is_dir():
        yield name
        return
    for path in sorted((root / name).iterdir()):
        if not path.name.startswith(".") and (path.is_dir() or not path.name.endswith(_TEMPORARY)):
            yield from files_in(root, f"{name}/{path.name}")


def _is_same(file: Path, copy: Path) -> bool:
    """Whether a file still has the size and time that it was copied with."""
    now, then = file.stat(), copy.stat()
    return (now.st_size, now.st_mtime_ns) == (then.st_size, then.st_mtime_ns)


def _is_database(path: str) -> bool:
    """Whether other processes write to the file in place."""
    return path.partition("/")[0] not in _CONTENT_ADDRESSED and path.endswith(
        (".db", "versions.lmdb", ".head", "data.mdb")
    )


def _copy_sqlite(file: Path, copy: Path) -> None:
    address = f"{file.absolute().as_uri()}?mode=ro"
    with (
        closing(sqlite3.connect(address, uri=True, timeout=60)) as source,
        closing(sqlite3.connect(copy)) as target,
    ):
        source.backup(target)
        target.execute("PRAGMA journal_mode = DELETE")  # one file, until the next write


def _copy_lmdb(file: Path, copy: Path) -> None:
    is_folder = file.name == "data.mdb"
    place = file.parent if is_folder else file
    with lmdb.open(str(place), subdir=is_folder, readonly=True, create=False) as source:
        source.copy(str(copy.parent if is_folder else copy))


@dataclass(frozen=True, slots=True)
class Record:
    """When a backup was begun (RFC 3339), and where the platform keeps what it does not have."""

    at: str
    elsewhere: tuple[str, ...]
    format: int = _FORMAT


def stamp(moment: int) -> str:
    """A time (UTC µs) as a name of a file."""
    return written(moment).replace(":", "-")


def write_record(folder: Path, record: Record, copied: Mapping[str, Copied]) -> None:
    """Writes the digests in the format of ``sha256sum``, and then the record."""
    lines = (f"{copy.digest}  {HOME}/{path}\n" for path, copy in sorted(copied.items()))
    with (folder / DIGESTS).open("w") as file:
        file.writelines(lines)
    (folder / RECORD).write_bytes(orjson.dumps(asdict(record), option=orjson.OPT_INDENT_2))


def read_record(folder: Path) -> Record:
    """The record of a backup. Raises DamagedData, or BadInput if a newer release wrote it."""
    try:
        data = orjson.loads((folder / RECORD).read_bytes())
        if data["format"] > _FORMAT:
            raise BadInput(f"{folder} was made by a newer release", "Restore it with that one.")
        return Record(data["at"], tuple(data["elsewhere"]), data["format"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise DamagedData(f"{folder} has no readable {RECORD}", "Use another backup.") from error


def read_digests(folder: Path) -> dict[str, str]:
    """The digest of each file of a backup, by its path in the home."""
    return digests_in((folder / DIGESTS).read_text())


def digests_in(text: str) -> dict[str, str]:
    """The same from the content of the file with the digests."""
    pairs = (line.partition(f"  {HOME}/") for line in text.split("\n") if line)
    return {path: digest for digest, _, path in pairs}


def backups_in(folder: Path) -> list[Path]:
    """The backups in a folder, oldest first."""
    return sorted(_complete(folder.iterdir())) if folder.is_dir() else []


def backup_at(place: Path) -> Path:
    """A backup, or the latest one in a folder of backups. Raises NotFound if there is none."""
    backups = [*backups_in(place), *_complete([place])]
    if not backups:
        raise NotFound(f"there is no backup in {place}", "Make one: tondo backup FOLDER")
    return backups[-1]


def _complete(folders: Iterable[Path]) -> Iterator[Path]:
    return (f for f in folders if not f.name.startswith(".") and (f / RECORD).is_file())
