"""An on-disk cache of step outputs, keyed by a digest of their inputs."""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from tondo.features.definitions.serial import to_canonical_json
from tondo.features.errors import DamagedData
from tondo.training.caching.values import ValueWriter, read_value
from tondo.training.errors import TrainingError
from tondo.training.package.digest import list_files, tree_digest
from tondo.training.results import Curves

_RECORD_FILE = "record.json"
MAX_CACHE_BYTES = 10_000_000_000


@dataclass(frozen=True, slots=True)
class StepOutput:
    """A step's return value and its content digest ("" if unknown).

    ``curves`` is what the step logged, and ``seconds`` how long it ran. The digest leaves them out,
    so that a step which repeats its result keeps the later steps cached.
    """

    value: Any
    digest: str
    curves: Curves = field(default_factory=dict)
    seconds: float = 0.0


class StepCache:
    """An on-disk LRU cache of step outputs, with a size limit in bytes."""

    def __init__(self, folder: Path, max_bytes: int = MAX_CACHE_BYTES) -> None:
        self._folder = folder
        self._max_bytes = max_bytes
        self._free_bytes = 0

    def __contains__(self, key: str) -> bool:
        return (self._folder / key).is_dir()

    def get(self, key: str, packages: Path | None) -> StepOutput | None:
        """Returns the cached output for ``key``, or None on a cache miss.

        A cached model package is copied to ``packages``, which is None for other outputs. If the
        entry is corrupt, it is evicted and DamagedData is raised.
        """
        if (entry := self.find_entry(key)) is None:
            return None
        try:
            (entry / "files").mkdir(exist_ok=True)  # a copy from another node has no empty folders
            record = orjson.loads((entry / _RECORD_FILE).read_bytes())
            if _entry_digest(entry, record["value"]) != record["digest"]:
                raise DamagedData("its digest has changed")
            value = read_value(record["value"], entry / "files", packages)
            return StepOutput(value, record["digest"], **record.get("details", {}))
        except TrainingError:  # the disk is full, but the entry is intact
            raise
        except Exception as error:
            shutil.rmtree(entry, ignore_errors=True)
            raise DamagedData(f"a cached output was damaged: {error}") from None

    def put(self, key: str, value: Any, family: str = "", **details: Any) -> str:
        """Caches a step output for a model family and returns its content digest.

        Raises BadInput if the value cannot be serialized, or OSError if the disk is full. Nothing
        is cached in either case. ``details`` are the other fields of its ``StepOutput``.
        """
        with self.new_entry(key) as entry:
            data = ValueWriter(entry / "files").data(value)
            digest = _entry_digest(entry, data)
            record = {"digest": digest, "value": data, "family": family, "details": details}
            (entry / _RECORD_FILE).write_bytes(orjson.dumps(record))
        return digest

    def find_entry(self, key: str) -> Path | None:
        """Returns an entry's folder and marks it as used, or returns None on a cache miss."""
        if key not in self:
            return None
        os.utime(self._folder / key)
        return self._folder / key

    @contextmanager
    def new_entry(self, key: str) -> Iterator[Path]:
        """Yields a folder, which becomes the entry for ``key`` unless the block fails."""
        self._folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".making-", dir=self._folder) as folder:
            entry = Path(folder) / key
            (entry / "files").mkdir(parents=True)
            yield entry
            self._free_bytes -= _size(entry)
            shutil.rmtree(self._folder / key, ignore_errors=True)
            entry.rename(self._folder / key)
        if self._free_bytes <= 0:  # a run measures the whole cache once, and again if it fills it
            self._evict()

    def _evict(self) -> None:
        """Evicts the least recently used entries until the cache fits its size limit."""
        used_bytes = 0
        entries = [entry for entry in self._folder.glob("*") if not entry.name.startswith(".")]
        for entry in sorted(entries, key=lambda p: p.stat().st_mtime, reverse=True):
            size = _size(entry)
            if used_bytes + size > self._max_bytes:
                shutil.rmtree(entry, ignore_errors=True)
            else:
                used_bytes += size
        self._free_bytes = self._max_bytes - used_bytes


def _size(entry: Path) -> int:
    return sum(file.stat().st_size for file in list_files(entry))


def read_entry_family(folder: Path) -> str:
    """Returns the model family that a cache entry belongs to.

    Returns "" if the entry is corrupt or was written by a release that did not record the family.
    """
    try:
        return str(orjson.loads((folder / _RECORD_FILE).read_bytes()).get("family", ""))
    except OSError, orjson.JSONDecodeError:
        return ""


def _entry_digest(entry: Path, data: Any) -> str:
    return hashlib.sha256(to_canonical_json([data, tree_digest(entry / "files")])).hexdigest()
