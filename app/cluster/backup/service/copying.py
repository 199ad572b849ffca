"""Copies the Tondo home's files safely while other processes write to them.

Each backup also stores its creation time and the digest of every file.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import NamedTuple

import lmdb
import orjson

from tondo.app.errors import BadInput, DamagedData, NotFound
from tondo.app.installation.home import Copied, home_paths
from tondo.app.times import format_time
from tondo.features.online.backends import ONLINE_STORES

HOME_FOLDER = "home"
"""The subfolder of a backup that holds the copied files."""
BACKUP_MANIFEST, DIGESTS_FILE = "backup.json", "SHA256SUMS"
_FORMAT_VERSION = 1
_CONTENT_ADDRESSED_FOLDERS = home_paths(Copied.BYTE_FOR_BYTE)
_EXCLUDED_PATHS = {*home_paths(Copied.NEVER), "lake/locks", "code/staged"}
_TEMPORARY_SUFFIXES = ("lock", "lock.mdb", "-wal", "-shm", "-journal")


class CopiedFile(NamedTuple):
    """The digest and size of a copied file.

    ``is_new`` is false if the file was hard-linked to the previous backup. ``is_whole`` is false if
    the file is a corrupt database, which is copied byte for byte.
    """

    digest: str
    bytes: int
    is_new: bool = True
    is_whole: bool = True


@dataclass(frozen=True, slots=True)
class BackupCopier:
    """Copies files between folders, and hard-links unchanged files to the previous backup.

    ``earlier`` is the previous backup and ``digests`` holds its file digests. ``copied`` collects
    the results by path.
    """

    source: Path
    target: Path
    earlier: Path | None
    digests: Mapping[str, str]
    copied: dict[str, CopiedFile] = field(default_factory=dict)

    def copy(self, name: str, *, databases: bool = True) -> None:
        """Copies a file or a whole folder, skipping files whose copy is up to date.

        Files that are deleted during the copy are ignored.
        """
        for path in files_to_back_up(self.source, name):
            if databases or not _database_copier(path):
                with suppress(FileNotFoundError):
                    self._copy(self.source / path, path)

    def _copy(self, file: Path, path: str) -> None:
        destination = self.target / path
        if path in self.copied:
            if not _database_copier(path) and _is_unchanged(file, destination):
                return
            destination.unlink()
        destination.parent.mkdir(parents=True, exist_ok=True)
        self.copied[path] = self._link_unchanged(file, path, destination) or copy_consistently(
            file, path, destination
        )

    def _link_unchanged(self, file: Path, path: str, destination: Path) -> CopiedFile | None:
        """Hard-links a file to its copy in the previous backup; returns None if not possible."""
        if self.earlier is None or path not in self.digests or _database_copier(path):
            return None
        previous_copy = self.earlier / path
        try:
            if not _is_unchanged(file, previous_copy):
                return None
            os.link(previous_copy, destination)
        except OSError:  # the file is gone, or the file system has no hard links
            return None
        return CopiedFile(self.digests[path], destination.stat().st_size, is_new=False)


def copy_consistently(file: Path, path: str, destination: Path) -> CopiedFile:
    """Takes a consistent copy of a file. ``path`` is relative to the home."""
    is_intact = True
    if copy_database := _database_copier(path):
        try:
            copy_database(file, destination)
        except (sqlite3.DatabaseError, lmdb.Error) as error:
            if not file.exists():
                raise FileNotFoundError(file) from error
            if isinstance(error, sqlite3.OperationalError):
                raise
            destination.unlink(missing_ok=True)
            shutil.copy2(file, destination)
            is_intact = False
    else:
        shutil.copy2(file, destination)
    with destination.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
        os.fsync(stream.fileno())
    return CopiedFile(digest, destination.stat().st_size, is_whole=is_intact)


def files_to_back_up(root: Path, name: str) -> Iterator[str]:
    """Yields the relative paths of the files to back up. ``name`` may be a file or a folder."""
    if name in _EXCLUDED_PATHS:
        return
    if not (root / name).is_dir():
        yield name
        return
    for path in sorted((root / name).iterdir()):
        if not path.name.startswith(".") and (
            path.is_dir() or not path.name.endswith(_TEMPORARY_SUFFIXES)
        ):
            yield from files_to_back_up(root, f"{name}/{path.name}")


def _is_unchanged(file: Path, destination: Path) -> bool:
    """Checks whether a file and its copy have the same size and modification time."""
    file_stat, copy_stat = file.stat(), destination.stat()
    return (file_stat.st_size, file_stat.st_mtime_ns) == (copy_stat.st_size, copy_stat.st_mtime_ns)


def _database_copier(path: str) -> Callable[[Path, Path], None] | None:
    """Returns how to copy a database that other processes modify in place, or None for a file."""
    if path.partition("/")[0] in _CONTENT_ADDRESSED_FOLDERS:
        return None
    return next((copy for suffix, copy in _COPIERS.items() if path.endswith(suffix)), None)


def _copy_sqlite(file: Path, destination: Path) -> None:
    uri = f"{file.absolute().as_uri()}?mode=ro"
    with (
        closing(sqlite3.connect(uri, uri=True, timeout=60)) as source,
        closing(sqlite3.connect(destination)) as target,
    ):
        source.backup(target)
        target.execute("PRAGMA journal_mode = DELETE")  # one file, until the next write


def _copy_checkpoint(file: Path, destination: Path) -> None:
    with lmdb.open(str(file.parent), readonly=True, create=False) as source:
        source.copy(str(destination.parent))


_COPIERS = {".db": _copy_sqlite, "data.mdb": _copy_checkpoint} | {
    suffix: copy for store in ONLINE_STORES.values() for suffix, copy in store.live_files.items()
}


@dataclass(frozen=True, slots=True)
class BackupManifest:
    """A backup's start time (RFC 3339) and the external stores that it does not cover."""

    at: str
    elsewhere: tuple[str, ...]
    format: int = _FORMAT_VERSION


def format_file_timestamp(timestamp: int) -> str:
    """Formats a timestamp (UTC µs) for use in a file name."""
    return format_time(timestamp).replace(":", "-")


def write_backup_manifest(
    folder: Path, manifest: BackupManifest, copied_files: Mapping[str, CopiedFile]
) -> None:
    """Writes the digests in ``sha256sum`` format, then the manifest."""
    lines = (
        f"{copy.digest}  {HOME_FOLDER}/{path}\n" for path, copy in sorted(copied_files.items())
    )
    with (folder / DIGESTS_FILE).open("w") as file:
        file.writelines(lines)
    (folder / BACKUP_MANIFEST).write_bytes(
        orjson.dumps(asdict(manifest), option=orjson.OPT_INDENT_2)
    )


def read_backup_manifest(folder: Path) -> BackupManifest:
    """Reads a backup's manifest.

    Raises DamagedData if the manifest is unreadable, and BadInput if its format is too new.
    """
    try:
        data = orjson.loads((folder / BACKUP_MANIFEST).read_bytes())
        if data["format"] > _FORMAT_VERSION:
            raise BadInput(
                f"{folder} was created by a newer release", "Upgrade Tondo to restore it."
            )
        return BackupManifest(data["at"], tuple(data["elsewhere"]), data["format"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise DamagedData(
            f"{folder} has no readable {BACKUP_MANIFEST}", "Use another backup."
        ) from error


def read_digests(folder: Path) -> dict[str, str]:
    """Returns a backup's file digests, keyed by path relative to the home."""
    return parse_digests((folder / DIGESTS_FILE).read_text())


def parse_digests(text: str) -> dict[str, str]:
    """Parses the contents of a SHA256SUMS file into digests keyed by path."""
    pairs = (line.partition(f"  {HOME_FOLDER}/") for line in text.split("\n") if line)
    return {path: digest for digest, _, path in pairs}


def list_backups(folder: Path) -> list[Path]:
    """Lists the complete backups in a folder, oldest first."""
    return sorted(_complete_backups(folder.iterdir())) if folder.is_dir() else []


def find_backup(path: Path) -> Path:
    """Returns the backup at ``path``, or the latest backup if ``path`` is a backup folder.

    Raises NotFound if no backup exists there.
    """
    backups = [*list_backups(path), *_complete_backups([path])]
    if not backups:
        raise NotFound(
            f"no backup found in {path}",
            "Check the path: use the folder that you passed to tondo backup.",
        )
    return backups[-1]


def _complete_backups(folders: Iterable[Path]) -> Iterator[Path]:
    return (f for f in folders if not f.name.startswith(".") and (f / BACKUP_MANIFEST).is_file())
