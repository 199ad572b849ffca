"""Small values shared between the processes of a training run, in files or through Ray."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import orjson

from tondo.features.system.files import atomic_write, unique_temporary
from tondo.features.system.ray_internals import SharedValues

_SHARED = SharedValues(b"tondo-training")
_SUFFIX = ".json"


class Notes(Protocol):
    """A key-value store shared by all workers. A read sees every write that completed before it."""

    def read(self, name: str) -> Any:
        """Returns the latest value for a name, or None if there is none."""
        ...

    def write(self, name: str, data: object) -> None:
        """Sets the value for a name."""
        ...

    def remove(self, name: str) -> None:
        """Removes a name, if it exists."""
        ...

    def names(self) -> list[str]:
        """All names, in any order."""
        ...


@dataclass(frozen=True, slots=True)
class FileNotes(Notes):
    """Notes in a folder that all processes share."""

    folder: Path

    def read(self, name: str) -> Any:
        path = self._path(name)
        return orjson.loads(path.read_bytes()) if path.exists() else None

    def write(self, name: str, data: object) -> None:
        path = self._path(name)
        with atomic_write(path, unique_temporary(path)) as temporary:
            temporary.write_bytes(orjson.dumps(data))

    def remove(self, name: str) -> None:
        self._path(name).unlink(missing_ok=True)

    def names(self) -> list[str]:
        return [path.stem for path in self.folder.glob(f"*{_SUFFIX}")]

    def _path(self, name: str) -> Path:
        return self.folder / f"{name}{_SUFFIX}"


@dataclass(frozen=True, slots=True)
class RayNotes(Notes):
    """Notes for processes on nodes that share no disk; ``run`` tells runs apart."""

    run: str

    def read(self, name: str) -> Any:
        content = _SHARED.get(self._key(name))
        return None if content is None else orjson.loads(content)

    def write(self, name: str, data: object) -> None:
        _SHARED.put(self._key(name), orjson.dumps(data))

    def remove(self, name: str) -> None:
        _SHARED.remove(self._key(name))

    def names(self) -> list[str]:
        folder = self._key("")
        return [name.removeprefix(folder) for name in _SHARED.names(folder)]

    def _key(self, name: str) -> str:
        return f"{self.run}/{name}"


@dataclass(frozen=True, slots=True)
class PreemptionNotice:
    """Makes all workers save a checkpoint and exit after the same round when one is preempted.

    ``is_given`` returns whether this worker has received a preemption notice. ``name`` is the
    attempt's key in ``notes``. Rounds are synchronized, so a value written after one round is
    visible to all workers by the end of the next.
    """

    notes: Notes
    name: str
    workers: int
    is_given: Callable[[], bool]

    def is_last(self, rounds: int) -> bool:
        """Whether to stop after ``rounds`` rounds. Each worker calls this after every round."""
        last = self._last_round()
        if last is None and self.is_given():
            last = rounds if self.workers == 1 else rounds + 1
            self.notes.write(self.name, last)
        return last == rounds

    def is_over(self, rounds: int) -> bool:
        """Whether the agreed last round has been reached. Some models can only stop later."""
        last = self._last_round()
        return last is not None and last <= rounds

    def _last_round(self) -> int | None:
        rounds: int | None = self.notes.read(self.name)
        return rounds
