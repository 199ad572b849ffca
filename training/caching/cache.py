"""Keeps outputs of steps in a folder, by the digest of everything that they were made from."""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from tondo.features.definitions.serial import canonical
from tondo.features.errors import DamagedData
from tondo.training.caching.values import ValueWriter, read_value
from tondo.training.package.digest import files_of, tree_digest

_RECORD = "record.json"
MOST_BYTES = 10_000_000_000


@dataclass(frozen=True, slots=True)
class Output:
    """What a step returned, and the digest of its content; "" if that is not known."""

    value: Any
    digest: str


class StepCache:
    """Outputs by key; the least recently used ones are removed beyond ``most_bytes``."""

    def __init__(self, folder: Path, most_bytes: int = MOST_BYTES) -> None:
        self._folder = folder
        self._most_bytes = most_bytes

    def __contains__(self, key: str) -> bool:
        return (self._folder / key).is_dir()

    def get(self, key: str, packages: Path) -> Output | None:
        """The verified output, or None if there is none. A package is copied to ``packages``.

        Raises DamagedData, and removes the output, if it has changed since it was kept.
        """
        place = self._folder / key
        if not place.is_dir():
            return None
        os.utime(place)
        try:
            record = orjson.loads((place / _RECORD).read_bytes())
            if _digest(place, record["value"]) != record["digest"]:
                raise DamagedData("its digest has changed")
            return Output(read_value(record["value"], place / "files", packages), record["digest"])
        except Exception as error:
            shutil.rmtree(place, ignore_errors=True)
            raise DamagedData(f"a kept output was damaged: {error}") from None

    def put(self, key: str, value: Any, family: str = "") -> str:
        """Keeps an output of a model family and returns the digest of its content.

        Raises BadInput for a value that cannot be a file, OSError if the disk is full. Nothing is
        kept then.
        """
        self._folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".making-", dir=self._folder) as folder:
            place = Path(folder) / key
            (place / "files").mkdir(parents=True)
            data = ValueWriter(place / "files").data(value)
            digest = _digest(place, data)
            record = {"digest": digest, "value": data, "family": family}
            (place / _RECORD).write_bytes(orjson.dumps(record))
            shutil.rmtree(self._folder / key, ignore_errors=True)
            place.rename(self._folder / key)
        self._trim()
        return digest

    def _trim(self) -> None:
        """Removes what was not used for longest, until the rest is within the limit."""
        used = 0
        places = [place for place in self._folder.glob("*") if not place.name.startswith(".")]
        for place in sorted(places, key=lambda p: p.stat().st_mtime, reverse=True):
            size = sum(file.stat().st_size for file in files_of(place))
            if used + size > self._most_bytes:
                shutil.rmtree(place, ignore_errors=True)
            else:
                used += size


def family_of_output(folder: Path) -> str:
    """The model family of a cached output; "" if it is damaged or from an earlier release."""
    try:
        return str(orjson.loads((folder / _RECORD).read_bytes()).get("family", ""))
    except (OSError, orjson.JSONDecodeError):
        return ""


def _digest(place: Path, data: Any) -> str:
    return hashlib.sha256(canonical([data, tree_digest(place / "files")])).hexdigest()
