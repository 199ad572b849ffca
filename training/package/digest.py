"""SHA-256 digests of files and folders."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

_CHUNK_BYTES = 1 << 20


def file_digest(path: Path | str) -> str:
    """Returns a file's SHA-256 digest as a hex string."""
    digest = hashlib.sha256()
    # Few system calls: after each one, the thread waits for the interpreter lock again.
    with open(path, "rb", buffering=0) as file:
        while chunk := file.read(_CHUNK_BYTES):
            digest.update(chunk)
    return digest.hexdigest()


def tree_digest(path: Path) -> str:
    """Returns the digest of a file, or of a folder's sorted file paths and contents."""
    return _hash_files(path, sorted(_walk_files(path))) if path.is_dir() else file_digest(path)


def combined_digest(root: Path, files: Iterable[Path]) -> str:
    """Returns a combined digest of files under ``root``, including their relative paths."""
    return _hash_files(root, (file.relative_to(root).as_posix() for file in files))


def list_files(path: Path) -> list[Path]:
    """Lists a folder's regular files recursively, sorted by relative path."""
    return [path / name for name in sorted(_walk_files(path))]


def _hash_files(root: Path, names: Iterable[str]) -> str:
    lines = (f"{file_digest(f'{root}/{name}')}  {name}\n" for name in names)
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def _walk_files(folder: Path | str, prefix: str = "") -> Iterator[str]:
    with os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _walk_files(entry.path, f"{prefix}{entry.name}/")
            elif entry.is_file():
                yield prefix + entry.name
