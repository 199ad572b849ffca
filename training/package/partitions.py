"""Stores the models of a package's partitions in one archive, with a folder per category code."""

from __future__ import annotations

import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Ints, Matrix

PARTITIONS_FILE = "partitions.zip"
GLOBAL = -1
"""Stands for the rows without a category, and for the model of all rows."""


@dataclass(frozen=True, slots=True)
class Partition:
    """A value of ``partition_by``, with a model of its own or the ``reason`` that it has none.

    ``own_score`` and ``global_score`` are the primary metric on its validation rows.
    """

    value: str
    model: bytes = b""
    rounds: int = 0
    reason: str = ""
    own_score: float | None = None
    global_score: float | None = None


@dataclass(frozen=True, slots=True)
class Partitions:
    """The partitions of a model, in the order of the categories of its ``column``."""

    column: str
    parts: Sequence[Partition]

    def models(self) -> dict[int, bytes]:
        """Returns the models by category code."""
        return {code: each.model for code, each in enumerate(self.parts) if each.model}

    def refitted(self, refit: Partitions | None) -> Partitions:
        """Returns these decisions with the models of a refit on the same categories."""
        models = {} if refit is None else refit.models()
        parts = (replace(each, model=models.get(k, b"")) for k, each in enumerate(self.parts))
        return replace(self, parts=tuple(parts))


def rows_by_code(matrix: Matrix, column: int) -> dict[int, Ints]:
    """Returns the indexes of the rows with each category code, in their order."""
    codes = np.nan_to_num(matrix[:, column], nan=GLOBAL).astype(np.int32)
    order = np.argsort(codes, kind="stable")
    codes = codes[order]
    starts = np.flatnonzero(np.diff(codes, prepend=GLOBAL - 1)).tolist()
    ends = [*starts[1:], len(codes)]
    return {int(codes[start]): order[start:end] for start, end in zip(starts, ends, strict=False)}


def add_files(archive: zipfile.ZipFile, code: int, folder: Path) -> None:
    """Stores a partition's files without their times, which would change the package's digest."""
    for file in sorted(folder.iterdir()):
        archive.writestr(zipfile.ZipInfo(f"{code}/{file.name}"), file.read_bytes())


class PartitionFiles:
    """An open archive, which stays readable if its package is evicted from a node's cache.

    The archive's checksums detect damage that happens after the package's digest was verified.
    """

    def __init__(self, package: Path) -> None:
        self.names: dict[int, list[str]] = {}
        try:
            self._archive = zipfile.ZipFile(package / PARTITIONS_FILE)
            for entry in self._archive.infolist():
                if entry.compress_type != zipfile.ZIP_STORED:  # it could expand without limit
                    raise ValueError(f"{entry.filename} is compressed")
                code, name = entry.filename.split("/")
                self.names.setdefault(int(code), []).append(name)
        except (OSError, ValueError, zipfile.BadZipFile) as error:
            raise DamagedData(f"package file {PARTITIONS_FILE} cannot be read: {error}") from error

    def read(self, code: int, name: str) -> bytes:
        """Returns one of a partition's files."""
        return self._archive.read(f"{code}/{name}")

    def __iter__(self) -> Iterator[int]:
        return iter(self.names)

    def close(self) -> None:
        """Closes the archive."""
        self._archive.close()
