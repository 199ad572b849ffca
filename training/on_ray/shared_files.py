"""Transfers local files to other nodes through Ray's object store."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import ray

from tondo.features.system.files import atomic_write
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.scratch_folder import scratch_folder

_CHUNK_BYTES = 1 << 26


@dataclass(frozen=True, slots=True)
class SharedFile:
    """A file stored as chunks in Ray's object store until its owner process exits."""

    name: str
    pieces: Sequence[Any]

    def copy(self) -> Path:
        """Returns the path of a local copy, which exists until this process exits."""
        path = scratch_folder() / f"{self.pieces[0].hex()}-{self.name}"
        if not path.exists():
            with atomic_write(path) as temp_path, temp_path.open("wb") as file:
                for chunk in self.pieces:
                    file.write(ray.get(chunk))
        return path


def share_file(path: Path) -> SharedFile:
    """Makes a file available to other nodes."""
    with path.open("rb") as file:
        chunks = [ray.put(chunk) for chunk in iter(lambda: file.read(_CHUNK_BYTES), b"")]
        return SharedFile(path.name, chunks or [ray.put(b"")])


def with_local_files(job: TrainingJob, files: Sequence[SharedFile]) -> TrainingJob:
    """Returns the job with local copies of its data files, if any were transferred."""
    if not files:
        return job
    train_path, validation_path = (file.copy() for file in files)
    return replace(job, train=train_path, validate=validation_path)
