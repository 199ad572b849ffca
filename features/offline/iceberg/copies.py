"""Copies a table's manifests for external catalogs.

Tools that drop a table often delete its manifests and its whole folder. A published table therefore
has its own folder and manifests, and shares only the data files with the lake.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from pyiceberg.io import FileIO
from pyiceberg.manifest import read_manifest_list
from pyiceberg.table.snapshots import Snapshot

from tondo.features.offline.iceberg.avro_paths import MANIFEST_PATH_FIELD_ID, edit_avro
from tondo.features.offline.iceberg.files import list_files_recursively, remove_files

PUBLISHED_FOLDER = "_published"


class ManifestCopies:
    """Manages the published copies of a lake table's manifests."""

    def __init__(self, io: FileIO, location: str) -> None:
        lake, namespace, table = location.rsplit("/", 2)
        self.location = f"{lake}/{PUBLISHED_FOLDER}/{namespace}/{table}"
        self._io = io

    def snapshot(self, original: Snapshot) -> Snapshot:
        """Returns a snapshot that points to the copy of its manifest list."""
        return original.model_copy(
            update={"manifest_list": self._copy_location(original.manifest_list)}
        )

    def _copy_location(self, file: str) -> str:
        return f"{self.location}/metadata/{file.rpartition('/')[2]}"

    def write(self, snapshots: Iterable[Snapshot], last_snapshot: Snapshot | None = None) -> None:
        """Copies the snapshots' manifests, except those already copied for ``last_snapshot``."""
        copied_paths: set[str] = set()
        if last_snapshot:
            with suppress(FileNotFoundError):  # another tool may have removed it
                manifests = read_manifest_list(self._io.new_input(last_snapshot.manifest_list))
                copied_paths = {manifest.manifest_path for manifest in manifests}

        def copy_manifest(manifest: str) -> str:
            target = self._copy_location(manifest)
            if target not in copied_paths:
                with self._io.new_input(manifest).open() as file:
                    self._write_file(target, bytes(file.read()))
                copied_paths.add(target)
            return target

        for snapshot in snapshots:
            content = edit_avro(
                self._io.new_input(snapshot.manifest_list), {MANIFEST_PATH_FIELD_ID: copy_manifest}
            )
            self._write_file(self._copy_location(snapshot.manifest_list), content)

    def _write_file(self, location: str, content: bytes) -> None:
        with self._io.new_output(location).create(overwrite=True) as file:
            file.write(content)

    def files(self) -> set[str]:
        """Lists the locations of all copied manifests."""
        return {
            location
            for location in list_files_recursively(self.location)
            if location.endswith(".avro")
        }

    def remove(self, files: Iterable[str], live_files: Iterable[str]) -> None:
        """Deletes manifest copies whose original is not in ``live_files``, including orphans.

        Callers must list ``files`` before computing ``live_files``, so that copies for a
        concurrently committed snapshot are not deleted.
        """
        remove_files(set(files) - {self._copy_location(location) for location in live_files})
