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
    FILE_PATH,
    MANIFEST_LENGTH,
    MANIFEST_PATH,
    Edits,
    edit_avro,
)
from tondo.features.offline.iceberg.copies import PUBLISHED_FOLDER
from tondo.features.offline.iceberg.files import LakeIO, list_files_recursively, remove
from tondo.features.offline.iceberg.locks import TableLocks
from tondo.features.offline.lake_place import LakeLocation, previous_location, previous_locations_in
from tondo.features.system.files import atomic_write
from tondo.features.system.lake_files import file_system, is_local, sync
from tondo.features.system.storage import replace_object

OnMoved = Callable[[str], None]


def relocate(
    lake_location: LakeLocation, catalog: Engine, locks: TableLocks, on_moved: OnMoved
) -> None:
    """Updates a lake's paths if its catalog records a different location.

    ``on_moved`` is called with each former location, while the catalog still has it.
    Raises DamagedData if files are missing.
    """
    if not previous_locations_in(lake_location, _metadata_locations(catalog)):
        return
    with locks.relocating():
        for old_location in previous_locations_in(
            lake_location, _metadata_locations(catalog)
        ):  # another process may have been faster
            on_moved(old_location)
        _relocate_tables(lake_location, catalog)


def _metadata_locations(catalog: Engine) -> list[str]:
    with catalog.connect() as connection:
        return list(connection.execute(select(IcebergTables.metadata_location)).scalars())


def _relocate_tables(lake_location: LakeLocation, catalog: Engine) -> None:
    remove(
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
        self._former = f"{old_root}/"
        self._present = f"{new_root}/"
        self._io: FileIO = LakeIO()
        self._lengths: dict[str, int] = {}

    def location(self, old_location: str) -> str:
        """Maps a recorded file location to the current one."""
        if old_location.startswith(self._former) and not old_location.startswith(self._present):
            return self._present + old_location.removeprefix(self._former)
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
        metadata = self._rewrite_json(orjson.loads(_read(location)))
        for snapshot in metadata.get("snapshots", ()):
            self._rewrite_manifest_list(snapshot["manifest-list"])
        for entry in metadata.get("metadata-log", ()):
            previous_file = entry["metadata-file"]
            if self._io.new_input(previous_file).exists():
                data = self._rewrite_json(orjson.loads(_read(previous_file)))
                _replace(previous_file, orjson.dumps(data))
        _replace(location, orjson.dumps(metadata))
        sync([location])

    def _rewrite_manifest_list(self, location: str) -> None:
        """Updates the manifest paths and file sizes recorded in a manifest list."""
        manifest_sizes: list[int] = []

        def rewrite_manifest(old_value: str) -> str:
            location = self.location(old_value)
            if location not in self._lengths:
                self._lengths[location] = self._rewrite_avro(location, {FILE_PATH: self.location})
            manifest_sizes.append(self._lengths[location])
            return location

        edits = {
            MANIFEST_PATH: rewrite_manifest,
            MANIFEST_LENGTH: lambda old_value: manifest_sizes[-1],
        }
        self._rewrite_avro(location, edits)

    def _rewrite_avro(self, location: str, edits: Edits) -> int:
        _read(location)
        content = edit_avro(self._io.new_input(location), edits)
        _replace(location, content)
        return len(content)


def _read(location: str) -> bytes:
    files, path = file_system(location)
    try:
        with files.open_input_file(path) as file:
            return bytes(file.read())
    except FileNotFoundError:
        raise DamagedData(
            f"{path} is missing: the copy of the lake is incomplete",
            "Stop the platform, and copy its home again.",
        ) from None


def _replace(location: str, content: bytes) -> None:
    """Replaces a file atomically and syncs it to disk, unless its content is the same."""
    if _read(location) == content:
        return
    files, path = file_system(location)
    if not is_local(location):
        replace_object(files, path, content)
        return
    file = Path(path)
    with atomic_write(file, file.with_name(f".{file.name}")) as temp_path:
        temp_path.write_bytes(content)
        sync([str(temp_path)])
