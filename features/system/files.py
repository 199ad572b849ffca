"""Files that are on disk as a whole once they are written, whatever fails."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

from tondo.features.errors import BadInput, Unavailable


@contextmanager
def storage(path: Path, what: str = "event log") -> Iterator[None]:
    """Translates errors of the operating system into Unavailable."""
    try:
        yield
    except OSError as error:
        raise Unavailable(
            f"the {what} at {path} cannot be accessed: {error.strerror or error}",
            "Check that the disk is not full and that the files are readable and writable.",
        ) from error


def write_file(path: Path, data: bytes | bytearray) -> None:
    """Writes or replaces a file. A crash leaves the old content, and perhaps a ``.part`` file."""
    partial = path.with_suffix(".part")
    _write(partial, data)
    partial.replace(path)
    sync_folder(path.parent)


def fixed(path: Path, text: str) -> str:
    """The text in a file that never changes, which is created with ``text`` if it is missing.

    So later processes can compare their setting with the first one. Raises Unavailable.
    """
    with storage(path.parent):
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            partial = path.with_name(f".{uuid4().hex}.part")
            _write(partial, text.encode())
            with suppress(FileExistsError):  # another process was first
                os.link(partial, path)
            partial.unlink()
        return path.read_text()


def read_password(path: str, server: str) -> str:
    """The password for a server, from a file of its own. Raises BadInput if it cannot be read."""
    try:
        return Path(path).read_text().strip()
    except OSError as error:
        raise BadInput(
            f"the password of {server} cannot be read: {error}",
            "Put the password, alone on one line, into that file.",
        ) from None


def sync_folder(folder: Path) -> None:
    """Syncs a folder's list of files to disk."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _write(path: Path, data: bytes | bytearray) -> None:
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
