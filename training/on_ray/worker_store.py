"""Key-value stores for sharing state between the processes of a training run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import orjson

from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.features.system.ray_internals.cluster import SharedValues

_SHARED_VALUES = SharedValues(b"tondo-training")
_SUFFIX = ".json"


class WorkerStore(Protocol):
    """A strongly consistent key-value store shared by a training run's workers."""

    def read(self, name: str) -> Any:
        """Returns the value stored under ``name``, or None if it is not set."""
        ...

    def write(self, name: str, data: object) -> None:
        """Stores a JSON-serializable value under ``name``."""
        ...

    def remove(self, name: str) -> None:
        """Deletes the value stored under ``name``, if any."""
        ...

    def names(self) -> list[str]:
        """Returns all keys in arbitrary order."""
        ...


@dataclass(frozen=True, slots=True)
class FileWorkerStore(WorkerStore):
    """A key-value store backed by JSON files in a shared folder."""

    folder: Path

    def read(self, name: str) -> Any:
        path = self._path(name)
        return orjson.loads(path.read_bytes()) if path.exists() else None

    def write(self, name: str, data: object) -> None:
        path = self._path(name)
        with atomic_write(path, unique_temp_path(path)) as temp_path:
            temp_path.write_bytes(orjson.dumps(data))

    def remove(self, name: str) -> None:
        self._path(name).unlink(missing_ok=True)

    def names(self) -> list[str]:
        return [path.stem for path in self.folder.glob(f"*{_SUFFIX}")]

    def _path(self, name: str) -> Path:
        return self.folder / f"{name}{_SUFFIX}"


@dataclass(frozen=True, slots=True)
class RayWorkerStore(WorkerStore):
    """A Ray-backed key-value store for nodes without a shared disk, namespaced by ``run``."""

    run: str

    def read(self, name: str) -> Any:
        content = _SHARED_VALUES.get(self._key(name))
        return None if content is None else orjson.loads(content)

    def write(self, name: str, data: object) -> None:
        _SHARED_VALUES.put(self._key(name), orjson.dumps(data))

    def remove(self, name: str) -> None:
        _SHARED_VALUES.remove(self._key(name))

    def names(self) -> list[str]:
        prefix = self._key("")
        return [name.removeprefix(prefix) for name in _SHARED_VALUES.names(prefix)]

    def _key(self, name: str) -> str:
        return f"{self.run}/{name}"


@dataclass(frozen=True, slots=True)
class PreemptionNotice:
    """Coordinates preemption so that all workers checkpoint and exit after the same round.

    ``is_given`` returns whether this worker has received a preemption notice. ``name`` is the
    attempt's key in ``notes``. Rounds are synchronized, so a value written after one round is
    visible to all workers by the end of the next.
    """

    notes: WorkerStore
    name: str
    workers: int
    is_given: Callable[[], bool]

    def should_stop_after(self, rounds: int) -> bool:
        """Whether to stop after ``rounds`` rounds. Each worker calls this after every round."""
        last_round = self._last_round()
        if last_round is None and self.is_given():
            last_round = rounds if self.workers == 1 else rounds + 1
            self.notes.write(self.name, last_round)
        return last_round == rounds

    def has_reached_last_round(self, rounds: int) -> bool:
        """Returns whether training has reached or passed the agreed final round.

        Some models cannot stop at exactly that round.
        """
        last_round = self._last_round()
        return last_round is not None and last_round <= rounds

    def _last_round(self) -> int | None:
        rounds: int | None = self.notes.read(self.name)
        return rounds
