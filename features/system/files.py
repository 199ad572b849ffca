"""Atomic and durable file writes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.privacy import create_private_file, make_private


@contextmanager
def storage(path: Path, description: str = "event log") -> Iterator[None]:
    """Re-raises any OSError in the block as Unavailable."""
    try:
        yield
    except OSError as error:
        raise Unavailable(
            f"the {description} at {path} cannot be accessed: {error.strerror or error}",
            "Check that the disk is not full and that the files are readable and writable.",
        ) from error


@contextmanager
def atomic_write(
    path: Path,
    temp_path: Path | None = None,
    *,
    sync: bool = False,
    overwrite: bool = True,
    private: bool = False,
) -> Iterator[Path]:
    """Yields a temporary path that is renamed to ``path`` on success and deleted on failure.

    ``temp_path`` defaults to ``path`` with the suffix ``.part``, so the next write reuses what a
    crash left behind. Concurrent writers must each pass a ``unique_temp_path``.
    ``sync`` flushes the content to disk first; call ``sync_folder`` to make the name durable too.
    Without ``overwrite``, the first writer wins and later content is discarded.
    ``private`` is for secrets, and for rows outside Tondo's own folders: only the owner has access.
    """
    temp_path = temp_path or path.with_suffix(".part")
    try:
        if private:
            create_private_file(temp_path)
        yield temp_path
        if sync:
            sync_path(temp_path)
        if overwrite:
            temp_path.replace(path)
        else:
            with suppress(FileExistsError):
                os.link(temp_path, path)
            temp_path.unlink()
    except BaseException:
        with suppress(OSError):  # must not hide the original error
            temp_path.unlink()
        raise


def unique_temp_path(path: Path) -> Path:
    """Returns a unique hidden temporary path in the same directory as ``path``."""
    return path.with_name(f".{path.name}.{os.urandom(8).hex()}.part")


def write_file(path: Path, data: bytes | bytearray) -> None:
    """Writes a file atomically and durably. A crash may leave a ``.part`` file behind."""
    with atomic_write(path, sync=True) as temp_path:
        temp_path.write_bytes(data)
    sync_folder(path.parent)


def write_private_file(path: Path, text: str, *, overwrite: bool = True) -> None:
    """Writes a file atomically, readable only by its owner."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with atomic_write(
        path, unique_temp_path(path), sync=True, overwrite=overwrite, private=True
    ) as temporary_path:
        temporary_path.write_text(text)


def read_or_create(path: Path, text: str) -> str:
    """Reads a write-once file, creating it with ``text`` if it does not exist.

    This lets later processes compare their setting with the original. Raises Unavailable.
    """
    with storage(path.parent):
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            with atomic_write(
                path, unique_temp_path(path), sync=True, overwrite=False
            ) as temp_path:
                temp_path.write_bytes(text.encode())
        return path.read_text()


def read_password(path: str, server: str) -> str:
    """Reads a server's password from a file. Raises BadInput if it cannot be read."""
    try:
        return Path(path).read_text().strip()
    except OSError as error:
        raise BadInput(
            f"the password of {server} cannot be read: {error}",
            "Store the password in that file, on a single line.",
        ) from None


def sync_folder(folder: Path) -> None:
    """Flushes a directory's entries to disk with fsync."""
    sync_path(folder, os.O_RDONLY | os.O_DIRECTORY)


def sync_path(path: Path | str, flags: int = os.O_RDONLY) -> None:
    """Flushes a file or a folder to disk."""
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def is_partition(folder: Path) -> bool:
    """Checks whether a folder is a Hive partition (``key=value``)."""
    return folder.name.find("=") > 0


def cache_folder(name: str) -> Path:
    """Returns one of Tondo's folders in the user's cache, which may not exist or be writable.

    Raises BadInput if other users could read what is written there.
    """
    with suppress(OSError):
        _cache_root().mkdir(mode=0o700, parents=True, exist_ok=True)
    close_cache()
    return _cache_root() / name


def close_cache() -> None:
    """Makes Tondo's part of the user's cache private, if this process could write to it."""
    if os.access(_cache_root(), os.W_OK):
        make_private(_cache_root())


def _cache_root() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "tondo")
