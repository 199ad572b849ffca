"""Updates the recorded paths of a lake that was moved or copied.

Iceberg records absolute paths in manifests, manifest lists, table metadata and the catalog. They
are updated in this order: each file atomically, and at the end the catalog in one transaction.
After a crash the next process that opens the lake does it again; updated files stay as they are.
Nothing is read or written at the former location.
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
    edited,
)
from tondo.features.offline.iceberg.copies import FOLDER
from tondo.features.offline.iceberg.files import LakeIO, files_below, remove
from tondo.features.offline.iceberg.locks import Locks
from tondo.features.offline.lake_place import LakePlace, former_of, former_place
from tondo.features.system.files import atomic_write
from tondo.features.system.lake_files import file_system, is_local, sync
from tondo.features.system.storage import replace_object

First = Callable[[str], None]


def relocate(lake_location: LakePlace, catalog: Engine, locks: Locks, on_moved: First) -> None:
    """Updates a lake's paths if its catalog records a different location.

    ``on_moved`` is called with each former location, while the catalog still has it.
    Raises DamagedData if files are missing.
    """
    if not former_of(lake_location, _recorded(catalog)):
        return
    with locks.relocating():
        for former in former_of(
            lake_location, _recorded(catalog)
        ):  # another process may have been faster
            on_moved(former)
        _relocate_tables(lake_location, catalog)


def _recorded(catalog: Engine) -> list[str]:
    with catalog.connect() as connection:
        return list(connection.execute(select(IcebergTables.metadata_location)).scalars())


def _relocate_tables(lake_location: LakePlace, catalog: Engine) -> None:
    remove(files_below(f"{lake_location.tables}/{FOLDER}"))  # they are copied again
    moves = {}
    for location in _recorded(catalog):
        former = former_place(lake_location, location)
        if former is not None:
            move = _Move(former, lake_location.tables)
            moves[location] = move.location(location)
            move.table(moves[location])
    with catalog.begin() as connection:
        for location, moved in moves.items():
            connection.execute(
                update(IcebergTables)
                .where(IcebergTables.metadata_location == location)
                .values(metadata_location=moved, previous_metadata_location=None)
            )


class _Move:
    """Rewrites paths under the lake's old location. Other paths are unchanged."""

    def __init__(self, former: str, present: str) -> None:
        self._former = f"{former}/"
        self._present = f"{present}/"
        self._io: FileIO = LakeIO()
        self._lengths: dict[str, int] = {}

    def location(self, recorded: str) -> str:
        """Maps a recorded file location to the current one."""
        if recorded.startswith(self._former) and not recorded.startswith(self._present):
            return self._present + recorded.removeprefix(self._former)
        return recorded

    def _everywhere(self, data: Any) -> Any:
        """Recursively rewrites every location in JSON data."""
        if isinstance(data, dict):
            return {name: self._everywhere(value) for name, value in data.items()}
        if isinstance(data, list):
            return [self._everywhere(value) for value in data]
        return self.location(data) if isinstance(data, str) else data

    def table(self, location: str) -> None:
        """Updates every file that the metadata at a location references, then the metadata."""
        metadata = self._everywhere(orjson.loads(_read(location)))
        for snapshot in metadata.get("snapshots", ()):
            self._renew_list(snapshot["manifest-list"])
        for entry in metadata.get("metadata-log", ()):
            earlier = entry["metadata-file"]
            if self._io.new_input(earlier).exists():
                data = self._everywhere(orjson.loads(_read(earlier)))
                _replace(earlier, orjson.dumps(data))
        _replace(location, orjson.dumps(metadata))
        sync([location])

    def _renew_list(self, location: str) -> None:
        """Updates the paths in a manifest list, and the manifests' lengths that readers rely on."""
        lengths: list[int] = []

        def manifest(recorded: str) -> str:
            location = self.location(recorded)
            if location not in self._lengths:
                self._lengths[location] = self._renew_avro(location, {FILE_PATH: self.location})
            lengths.append(self._lengths[location])
            return location

        edits = {MANIFEST_PATH: manifest, MANIFEST_LENGTH: lambda recorded: lengths[-1]}
        self._renew_avro(location, edits)

    def _renew_avro(self, location: str, edits: Edits) -> int:
        _read(location)
        content = edited(self._io.new_input(location), edits)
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
    with atomic_write(file, file.with_name(f".{file.name}")) as temporary:
        temporary.write_bytes(content)
        sync([str(temporary)])
