"""Backs up Ray Train's checkpoint index so that a run can resume after a controller crash.

Ray Train overwrites the index in place and refuses to start if it is truncated. A backup is written
after each update, so at most one of the two files is incomplete at any time.
"""

from __future__ import annotations

import logging
from typing import Any

import orjson
from pyarrow.fs import FileSystem
from ray.train import UserCallback

from tondo.features.system.storage import open_new_file

INDEX_FILE = "checkpoint_manager_snapshot.json"
BACKUP_FILE = f"{INDEX_FILE}.backup"
_log = logging.getLogger(__name__)


class CheckpointIndex(UserCallback):  # type: ignore[misc]
    """A Ray Train callback that backs up and repairs a run's checkpoint index."""

    def __init__(self, files: FileSystem, folder: str) -> None:
        self._files = files
        self._index = f"{folder}/{INDEX_FILE}"
        self._backup_path = f"{folder}/{BACKUP_FILE}"

    def after_report(self, run_context: Any, metrics: Any, checkpoint: Any) -> None:
        """Backs up the index. Ray calls this in the controller after updating it."""
        if checkpoint is not None:
            self.repair()

    def repair(self) -> None:
        """Backs up a valid index, or restores a corrupt index from the backup.

        If neither file is valid, the index is deleted and training restarts from scratch.
        """
        if index := self._read_if_valid(self._index):
            self._write(self._backup_path, index)
        elif backup := self._read_if_valid(self._backup_path):
            self._write(self._index, backup)
        elif self._files.get_file_info(self._index).is_file:
            _log.warning("%s is damaged, so training restarts from round 0", self._index)
            self._files.delete_file(self._index)

    def _write(self, path: str, content: bytes) -> None:
        with open_new_file(self._files, path) as stream:
            stream.write(content)

    def _read_if_valid(self, path: str) -> bytes | None:
        try:
            with self._files.open_input_stream(path) as stream:
                content: bytes = stream.read()
            orjson.loads(content)
        except FileNotFoundError, orjson.JSONDecodeError:
            return None
        return content
