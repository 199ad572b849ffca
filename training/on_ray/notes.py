"""Short notes that the processes of a training leave for each other: in files, or through Ray."""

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
    """Data by name, for all workers: who reads it finds what was written before, or later."""

    def read(self, name: str) -> Any:
        """What was written last under a name; None if nothing was."""
        ...

    def write(self, name: str, data: object) -> None:
        """Replaces what is under a name."""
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
class Notice:
    """Lets all workers of an attempt save and end after the same round, as a machine is taken away.

    ``is_given`` says whether this worker has got a notice, and ``name`` is the attempt's own among
    the notes. No worker finishes a round without the others. What one of them writes after a round
    has therefore reached all when the next one ends.
    """

    notes: Notes
    name: str
    workers: int
    is_given: Callable[[], bool]

    def is_last(self, rounds: int) -> bool:
        """Whether the workers should end after so many rounds; each asks after every round."""
        last = self._last()
        if last is None and self.is_given():
            last = rounds if self.workers == 1 else rounds + 1
            self.notes.write(self.name, last)
        return last == rounds

    def is_over(self, rounds: int) -> bool:
        """Whether the workers should have ended by now; a model may need a later round for it."""
        last = self._last()
        return last is not None and last <= rounds

    def _last(self) -> int | None:
        rounds: int | None = self.notes.read(self.name)
        return rounds
