"""Keeps converted models, and facts about files, on this machine. It may be deleted at any time."""

from __future__ import annotations

import fcntl
import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.hosting.spec import ProgressCallback
from tondo.genai_gateway.prompts.files import write_atomically

_CHUNK_BYTES = 8 << 20


def cache_path(key: object, suffix: str) -> Path:
    """Returns the path of the entry for a key, which is JSON data."""
    root = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    folder = root / "tondo" / "language-models"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return folder / f"{hashlib.sha256(orjson.dumps(key)).hexdigest()[:32]}{suffix}"


def remembered(key: object, compute: Callable[[], Any]) -> Any:
    """Returns the JSON data for a key, and computes it only if it is not in the cache."""
    path = cache_path(key, ".json")
    with suppress(FileNotFoundError, orjson.JSONDecodeError):
        return orjson.loads(path.read_bytes())
    write_atomically(path, content := orjson.dumps(compute()))
    return orjson.loads(content)


def cached_file(key: object, suffix: str, write: Callable[[Path], None]) -> Path:
    """Returns the file for a key. If it is missing, only one process writes it."""
    path = cache_path(key, suffix)
    with machine_lock(key):
        if not path.exists():
            unfinished = path.with_suffix(".part")
            try:
                write(unfinished)
                with unfinished.open("rb") as file:
                    os.fsync(file.fileno())
                unfinished.replace(path)
            finally:
                unfinished.unlink(missing_ok=True)
    return path


@contextmanager
def machine_lock(key: object) -> Iterator[None]:
    """Holds a lock that this user's processes on this machine share."""
    with cache_path(key, ".lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def file_identity(path: Path) -> list[object]:
    """Returns a key that changes whenever a file does."""
    status = path.stat()
    return [str(path.resolve()), status.st_size, status.st_mtime_ns, status.st_ctime_ns]


def file_sha256(path: Path, report: ProgressCallback) -> str:
    """Returns a file's SHA-256. It reads the file only the first time, and after a change."""

    def compute() -> str:
        digest, size = hashlib.sha256(), path.stat().st_size
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                digest.update(chunk)
                report(f"verifying {path.name}", file.tell(), size)
        return digest.hexdigest()

    return str(remembered(["sha256", *file_identity(path)], compute))
