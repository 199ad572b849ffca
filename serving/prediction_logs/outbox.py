"""A spool with a size limit, whose batches are sent to a platform instead of a lake."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgpack

from tondo.serving.errors import CannotLog
from tondo.serving.prediction_logs.records import split_batch
from tondo.serving.prediction_logs.spool import (
    SpoolSink,
    batch_digest,
    finish_batch,
    pending_batches,
)

Upload = Callable[[str, str, list[bytes]], None]
"""Takes a table, a digest and batches, and returns once the lake has them under that digest."""
_UPLOAD_BYTES = 4 << 20
_BLOCK_BYTES = 4_096
"""A small file takes up a whole block of the disk."""
_log = logging.getLogger("tondo.serving")


class Outbox(SpoolSink):
    """Keeps batches on disk, and stops further predictions once they take ``max_bytes``.

    ``used_bytes`` is their size, and ``damaged_files`` counts those that could not be sent. Only
    one process may use the folder.
    """

    def __init__(self, directory: Path, max_bytes: int) -> None:
        super().__init__(directory)
        self._max_bytes, self._size_lock = max_bytes, threading.Lock()
        for unfinished_file in directory.glob("*/.*"):
            unfinished_file.unlink()
        self.used_bytes = sum(_on_disk(f.stat().st_size) for f in directory.glob("*/*.records"))
        self.damaged_files = 0

    @property
    def is_full(self) -> bool:
        """Whether the batches have reached the limit."""
        return self.used_bytes >= self._max_bytes

    def check_room(self) -> None:
        """Raises CannotLog while it is full."""
        if self.is_full:
            raise CannotLog(
                f"the unsent predictions have reached their limit of {self._max_bytes:,} bytes",
                "Raise --log-limit, or restore the connection to the platform if it is lost.",
            )

    def write(self, table: str, fingerprint: str, batch: bytes) -> None:
        """Writes a batch atomically, even beyond the limit: its predictions have been returned."""
        super().write(table, fingerprint, batch)
        with self._size_lock:
            self.used_bytes += _on_disk(len(batch))

    def send(self, upload: Upload) -> None:
        """Sends and deletes everything that was written before the call.

        A batch that is sent again has the same uploads with the same digests, whatever interrupted
        it. If a table fails, the others are sent, and then the error is raised.
        """
        errors = []
        for directory in sorted(path for path in self._directory.glob("*") if path.is_dir()):
            try:
                for names in pending_batches(directory):
                    self._send_batch(directory, names, upload)
            except Exception as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _send_batch(self, directory: Path, names: list[str], upload: Upload) -> None:
        files = [file for name in names if (file := directory / name).exists()]
        if len(files) == len(names):  # files are deleted only once all uploads have succeeded
            for index, batches in enumerate(_group_by_size(self._read(files))):
                upload(directory.name, f"{batch_digest(names)}-{index}", batches)
        size = sum(_on_disk(file.stat().st_size) for file in files)
        finish_batch(directory, names)
        with self._size_lock:
            self.used_bytes -= size

    def _read(self, files: Iterable[Path]) -> Iterator[bytes]:
        for file in files:
            try:
                yield from split_batch(file.read_bytes(), _UPLOAD_BYTES)
            except ValueError, msgpack.UnpackException:
                self.damaged_files += 1
                _log.error("the predictions in %s are damaged, and were not sent", file)


def _group_by_size(batches: Iterable[bytes]) -> Iterator[list[bytes]]:
    group, size = list[bytes](), 0
    for batch in batches:
        group.append(batch)
        size += len(batch)
        if size >= _UPLOAD_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group


def _on_disk(size: int) -> int:
    return -(-size // _BLOCK_BYTES) * _BLOCK_BYTES
