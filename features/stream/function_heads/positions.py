"""Stores the position of each function head in the checkpoint, atomically with its states."""

from __future__ import annotations

from dataclasses import dataclass

import orjson

from tondo.features.algebra.cells import FORMAT
from tondo.features.online.provenance import Version
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.generation import GenerationProgress
from tondo.features.stream.states import CheckpointChanges

_METADATA_KEY = "function heads"


@dataclass(frozen=True, slots=True)
class HeadPosition:
    """A head whose events before ``offset`` are online. Without states, it starts at its cut."""

    progress: GenerationProgress
    offset: int = 0
    has_states: bool = False


class HeadPositions:
    """The saved positions of a partition's function heads."""

    def __init__(self, checkpoint: Checkpoint) -> None:
        self._checkpoint = checkpoint
        self._saved_json = checkpoint.get_metadata(_METADATA_KEY)
        self.by_version: dict[Version, HeadPosition] = {}
        for data in orjson.loads(self._saved_json or b"[]"):
            progress = GenerationProgress.from_data(data["progress"])
            has_states = data["state_format"] == FORMAT
            self.by_version[progress.version] = HeadPosition(progress, data["offset"], has_states)

    def save(self, position: HeadPosition, changes: CheckpointChanges) -> None:
        """Saves a head's position and its changed states. Raises Conflict like ``check``."""
        self._write(self.by_version | {position.progress.version: position}, changes)

    def remove(self, version: Version) -> None:
        """Forgets a head, after which its states can be dropped."""
        self._write({key: each for key, each in self.by_version.items() if key != version}, {})

    def check(self) -> None:
        """Raises Conflict if another process has advanced a head."""
        self._checkpoint.check_metadata({_METADATA_KEY: self._saved_json})

    def _write(self, positions: dict[Version, HeadPosition], changes: CheckpointChanges) -> None:
        records = [
            {
                "progress": each.progress.to_data(),
                "offset": each.offset,
                "state_format": FORMAT if each.has_states else None,
            }
            for each in positions.values()
        ]
        new_json, expected = orjson.dumps(records), {_METADATA_KEY: self._saved_json}
        offset = self._checkpoint.offset()
        self._checkpoint.save(offset, changes, {_METADATA_KEY: new_json}, expected)
        self._saved_json, self.by_version = new_json, positions
