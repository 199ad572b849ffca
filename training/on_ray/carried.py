"""Carries files of this node's disk to processes on others, through Ray's object store."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import ray

from tondo.features.system.files import atomic_write
from tondo.training.trainers.own_folder import own_folder
from tondo.training.trainers.port import TrainingJob

_PIECE = 1 << 26


@dataclass(frozen=True, slots=True)
class Carried:
    """A file in pieces, which all processes can get while the one lives that carries it."""

    name: str
    pieces: Sequence[Any]

    def copy(self) -> Path:
        """The file on this node's disk, where it stays as long as this process."""
        path = own_folder() / f"{self.pieces[0].hex()}-{self.name}"
        if not path.exists():
            with atomic_write(path) as temporary, temporary.open("wb") as file:
                for piece in self.pieces:
                    file.write(ray.get(piece))
        return path


def carried(path: Path) -> Carried:
    """Makes a file available to other nodes."""
    with path.open("rb") as file:
        pieces = [ray.put(piece) for piece in iter(lambda: file.read(_PIECE), b"")]
        return Carried(path.name, pieces or [ray.put(b"")])


def with_files(job: TrainingJob, files: Sequence[Carried]) -> TrainingJob:
    """The job with copies of its files, if they were carried here."""
    if not files:
        return job
    train, validate = (file.copy() for file in files)
    return replace(job, train=train, validate=validate)
