"""Lets DuckDB read object storage with the same credentials as the rest of the lake."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from fsspec import AbstractFileSystem

from tondo.features.derived.connection import REMOTE_PREFIX
from tondo.features.system.lake_files import resolve_file_system


class RemoteFiles(AbstractFileSystem):  # type: ignore[misc]
    """A read-only file system. Its paths are URLs in hex, which DuckDB cannot normalize."""

    protocol = REMOTE_PREFIX.removesuffix("://")

    def info(self, path: str, **options: Any) -> dict[str, Any]:
        """Returns a file's size."""
        with self._open(path) as file:
            return {"name": path, "type": "file", "size": file.size()}

    def modified(self, path: str) -> datetime:
        """Returns a constant, because data files never change."""
        return datetime.fromtimestamp(0, UTC)

    def _open(self, path: str, *args: Any, **options: Any) -> Any:
        url = bytes.fromhex(path.removeprefix(REMOTE_PREFIX)).decode()
        filesystem, name = resolve_file_system(url)
        return filesystem.open_input_file(name)
