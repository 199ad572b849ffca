"""Updates the recorded paths of a lake that was moved or copied.

Iceberg records absolute paths in manifests, manifest lists, table metadata and the catalog, which
are updated in that order. Each file is replaced atomically, and the catalog is updated in one
transaction. After a crash, the next process to open the lake resumes the relocation. The old
location is never read or written.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
from pyiceberg.catalog.sql import IcebergTables
from pyiceberg.io import FileIO
from sqlalchemy import Engine, select, update

from tondo.features.errors import DamagedData
from tondo.features.offline.iceberg.avro_paths import (
    FILE_PATH_FIELD_ID,
    MANIFEST_LENGTH_FIELD_ID,
    MANIFEST_PATH_FIELD_ID,
    FieldEdits,
    edit_avro,
)
from tondo.features.offline.iceberg.copies import PUBLISHED_FOLDER
from tondo.features.offline.iceberg.files import LakeIO, list_files_recursively, remove_files
from tondo.features.offline.iceberg.locks import TableLocks
from tondo.features.offline.tables.lake_location import (
    LakeLocation,
    extract_previous_locations,
    previous_location,
)
from tondo.features.system.files import atomic_write
from tondo.features.system.lake_files import fsync_files, is_local, resolve_file_system
from tondo.features.system.storage import replace_object

RelocationCallback = Callable[[str], None]


def relocate(
    lake_location: LakeLocation, catalog: Engine, locks: TableLocks, on_moved: RelocationCallback
) -> None:
    """Updates a lake's paths if its catalog records a different location.

    ``on_moved`` is called with each former location, while the catalog still has it.
    Raises DamagedData if files are missing.
    """
    if not extract_previous_locations(lake_location, _metadata_locations(catalog)):
        return
    with locks.relocation_lock():
        for old_location in extract_previous_locations(
            lake_location, _metadata_locations(catalog)
        ):  # another process may have been faster
            on_moved(old_location)
        _relocate_tables(lake_location, catalog)


def _metadata_locations(catalog: Engine) -> list[str]:
    with catalog.connect() as connection:
        return list(connection.execute(select(IcebergTables.metadata_location)).scalars())


def _relocate_tables(lake_location: LakeLocation, catalog: Engine) -> None:
    remove_files(
        list_files_recursively(f"{lake_location.tables}/{PUBLISHED_FOLDER}")
    )  # they are copied again
    new_locations = {}
    for location in _metadata_locations(catalog):
        old_root = previous_location(lake_location, location)
        if old_root is not None:
            relocator = _Relocator(old_root, lake_location.tables)
            new_locations[location] = relocator.location(location)
            relocator.table(new_locations[location])
    with catalog.begin() as connection:
        for location, new_location in new_locations.items():
            connection.execute(
                update(IcebergTables)
                .where(IcebergTables.metadata_location == location)
                .values(metadata_location=new_location, previous_metadata_location=None)
            )


class _Relocator:
    """Rewrites paths under the lake's old location. Other paths are unchanged."""

    def __init__(self, old_root: str, new_root: str) -> None:
        self._old_prefix = f"{old_root}/"
        self._new_prefix = f"{new_root}/"
        self._io: FileIO = LakeIO()
        self._manifest_sizes: dict[str, int] = {}

    def location(self, old_location: str) -> str:
        """Maps a recorded file location to the current one."""
        if old_location.startswith(self._old_prefix) and not old_location.startswith(
            self._new_prefix
        ):
            return self._new_prefix + old_location.removeprefix(self._old_prefix)
        return old_location

    def _rewrite_json(self, data: Any) -> Any:
        """Recursively rewrites every location in JSON data."""
        if isinstance(data, dict):
            return {name: self._rewrite_json(value) for name, value in data.items()}
        if isinstance(data, list):
            return [self._rewrite_json(value) for value in data]
        return self.location(data) if isinstance(data, str) else data

    def table(self, location: str) -> None:
        """Rewrites the paths in a metadata file and in all files that it references."""
        metadata = self._rewrite_json(orjson.loads(_read_file(location)))
        for snapshot in metadata.get("snapshots", ()):
            self._rewrite_manifest_list(snapshot["manifest-list"])
        for entry in metadata.get("metadata-log", ()):
            previous_file = entry["metadata-file"]
            if self._io.new_input(previous_file).exists():
                data = self._rewrite_json(orjson.loads(_read_file(previous_file)))
                _replace_file(previous_file, orjson.dumps(data))
        _replace_file(location, orjson.dumps(metadata))
        fsync_files([location])

    def _rewrite_manifest_list(self, location: str) -> None:
        """Updates the manifest paths and file sizes recorded in a manifest list."""
        manifest_sizes: list[int] = []

        def rewrite_manifest(old_value: str) -> str:
            location = self.location(old_value)
            if location not in self._manifest_sizes:
                self._manifest_sizes[location] = self._rewrite_avro(
                    location, {FILE_PATH_FIELD_ID: self.location}
                )
            manifest_sizes.append(self._manifest_sizes[location])
            return location

        edits = {
            MANIFEST_PATH_FIELD_ID: rewrite_manifest,
            MANIFEST_LENGTH_FIELD_ID: lambda old_value: manifest_sizes[-1],
        }
        self._rewrite_avro(location, edits)

    def _rewrite_avro(self, location: str, edits: FieldEdits) -> int:
        _read_file(location)
        content = edit_avro(self._io.new_input(location), edits)
        _replace_file(location, content)
        return len(content)


def _read_file(location: str) -> bytes:
    files, path = resolve_file_system(location)
    try:
        with files.open_input_file(path) as file:
            return bytes(file.read())
    except FileNotFoundError:
        raise DamagedData(
            f"{path} is missing: the copy of the lake is incomplete",
            "Stop the platform, and copy its home again.",
        ) from None


def _replace_file(location: str, content: bytes) -> None:
    """Replaces a file atomically and syncs it to disk, unless its content is the same."""
    if _read_file(location) == content:
        return
    files, path = resolve_file_system(location)
    if not is_local(location):
        replace_object(files, path, content)
        return
    file = Path(path)
    with atomic_write(file, file.with_name(f".{file.name}")) as temp_path:
        temp_path.write_bytes(content)
        fsync_files([str(temp_path)])
