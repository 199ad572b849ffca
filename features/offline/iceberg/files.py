"""File access and error handling for tables on disk or in object storage."""

from __future__ import annotations

import errno
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from pyarrow.fs import FileInfo, FileSelector, FileSystem, FileType
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import ManifestFile
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.typedef import EMPTY_DICT, Properties
from sqlalchemy.exc import SQLAlchemyError

from tondo.features.errors import Conflict, Unavailable
from tondo.features.offline.iceberg.manifests import (
    read_entries,
    read_manifest_list,
)
from tondo.features.offline.lake import NOTHING_ADDED
from tondo.features.system.lake_files import resolve_file_system


class LakeIO(PyArrowFileIO):  # type: ignore[misc]
    """A PyIceberg FileIO that uses the same file systems as the rest of Tondo."""

    @staticmethod
    def parse_location(location: str, properties: Properties = EMPTY_DICT) -> tuple[str, str, str]:
        """Splits a location into (scheme, bucket, path)."""
        scheme, bucket, _ = PyArrowFileIO.parse_location(location, properties)
        return scheme, bucket, resolve_file_system(location)[1]

    def _initialize_fs(self, scheme: str, netloc: str | None = None) -> FileSystem:
        if scheme == "file":
            return super()._initialize_fs(scheme, netloc)  # creates folders
        return resolve_file_system(f"{scheme}://{netloc}/")[0]


def list_files_recursively(folder: str) -> dict[str, FileInfo]:
    """Lists files recursively, keyed by location. Concurrently deleted files may be missing."""
    filesystem, path = resolve_file_system(folder)
    infos = filesystem.get_file_info(FileSelector(path, allow_not_found=True, recursive=True))
    return {folder + info.path[len(path) :]: info for info in infos if info.type == FileType.File}


def remove_files(locations: Iterable[str]) -> None:
    """Deletes files, ignoring any that do not exist."""
    for location in locations:
        files, path = resolve_file_system(location)
        with suppress(FileNotFoundError):
            files.delete_file(path)


def files_written_by(folder: str, write_id: object) -> Iterator[str]:
    """Yields the files under ``folder`` that the given write created."""
    return (location for location in list_files_recursively(folder) if str(write_id) in location)


class ReferencedFileCollector:
    """Collects the files referenced by table metadata, reading each manifest only once."""

    def __init__(self, io: FileIO) -> None:
        self._io = io
        self._manifests_by_list: dict[str, list[ManifestFile]] = {}
        self._files_by_manifest: dict[str, frozenset[str]] = {}

    def __call__(self, table: Table) -> set[str]:
        """Returns the locations of a table's metadata file and all files that it references."""
        metadata: TableMetadata = table.metadata
        files = {table.metadata_location, *(log.metadata_file for log in metadata.metadata_log)}
        for snapshot in metadata.snapshots:
            files.add(snapshot.manifest_list)
            files.update(
                *(self._manifest_files(manifest) for manifest in self._list_manifests(snapshot))
            )
        return files

    def _list_manifests(self, snapshot: Snapshot) -> Iterable[ManifestFile]:
        if snapshot.manifest_list not in self._manifests_by_list:
            self._manifests_by_list[snapshot.manifest_list] = read_manifest_list(
                self._io, snapshot.manifest_list
            )
        return self._manifests_by_list[snapshot.manifest_list]

    def _manifest_files(self, manifest: ManifestFile) -> frozenset[str]:
        path = manifest.manifest_path
        if path not in self._files_by_manifest:
            entries = read_entries(self._io, manifest)
            files = {entry.data_file.file_path for entry in entries}
            self._files_by_manifest[path] = frozenset({path, *files})
        return self._files_by_manifest[path]


_DISK_HINT = "Check the disk and its permissions."
_STORAGE_HINT = "Check storage.url, the credentials and the network, and try again."
"""The hint for errors without an errno, which PyArrow raises for object storage."""


@contextmanager
def translate_storage_errors(subject: str) -> Iterator[None]:
    """Converts storage errors to Tondo errors. ``subject`` names the data being accessed."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise _disk_full_error(subject) from error
        raise Unavailable(
            f"{subject}: {error}", _DISK_HINT if error.errno else _STORAGE_HINT
        ) from error
    except CommitFailedException as error:
        raise Conflict(
            f"{subject}: too many commit conflicts", "Use one writer per table."
        ) from error
    except Exception as error:
        cause = unwrap_database_error(error)
        if cause is None:
            raise
        if "full" in str(cause):
            raise _disk_full_error(subject) from error
        raise Unavailable(f"lake catalog operation failed: {cause}", "Try again.") from error


def _disk_full_error(subject: str) -> Unavailable:
    return Unavailable(
        f"no space left on the disk while writing {subject}{NOTHING_ADDED}",
        "Free some space, or set TONDO_HOME to a folder on a larger disk, and try again.",
    )


def unwrap_database_error(error: Exception) -> BaseException | None:
    """Returns the underlying database error, or None for other kinds of errors."""
    if isinstance(error, SQLAlchemyError):
        return getattr(error, "orig", None) or error
    return error if isinstance(error, sqlite3.Error) else None
