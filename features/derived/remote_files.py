"""Lets DuckDB read object storage with the same credentials as the rest of the lake."""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime
from threading import get_ident
from typing import Any

from fsspec import AbstractFileSystem

from tondo.features.derived.remote_paths import REMOTE_PREFIX, decode_url
from tondo.features.system.lake_files import resolve_file_system


class RemoteFiles(AbstractFileSystem):  # type: ignore[misc]
    """A read-only file system. Its paths come from ``encode_url``."""

    protocol = REMOTE_PREFIX.removesuffix("://")

    def info(self, path: str, **options: Any) -> dict[str, Any]:
        """Returns a file's size."""
        with closing(self._open(path)) as file:
            return {"name": path, "type": "file", "size": file.size()}

    def modified(self, path: str) -> datetime:
        """Returns a constant, because data files never change."""
        return datetime.fromtimestamp(0, UTC)

    def _open(self, path: str, *args: Any, **options: Any) -> Any:
        filesystem, name = resolve_file_system(decode_url(path))
        return SharedFile(filesystem.open_input_file(name))


class SharedFile:
    """An Arrow file with a position for each thread.

    DuckDB's threads share one open file, and each calls ``seek`` and then ``read`` without a lock.
    """

    def __init__(self, file: Any) -> None:
        self._file, self._positions = file, dict[int, int]()
        self.size, self.close = file.size, file.close

    def seek(self, position: int) -> None:
        """Sets where this thread reads next."""
        self._positions[get_ident()] = position

    def tell(self) -> int:
        """Returns where this thread reads next."""
        return self._positions.get(get_ident(), 0)

    def read(self, count: int) -> bytes:
        """Returns up to ``count`` bytes."""
        data: bytes = self._file.read_at(count, self.tell())
        self.seek(self.tell() + len(data))
        return data
