"""Caches the time of each online view's newest event, since opening the lake takes a second."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import orjson

from tondo.features.definitions.views import FeatureView
from tondo.features.offline.checks.empty_features import (
    expired_features,
    outdated_features,
    window_starts,
)
from tondo.features.offline.lake import Lake
from tondo.features.online.provenance import Version
from tondo.features.system.files import atomic_write, unique_temp_path


@dataclass(frozen=True, slots=True)
class _Entry:
    time: int
    is_final: bool
    """False if there may be newer events: a stream adds them, or the search stopped early."""


@dataclass(frozen=True, slots=True)
class NewestEvents:
    """A disk cache with one file per view. The files in ``folder`` are safe to delete."""

    folder: Path
    open_lake: Callable[[], Lake]

    def outdated_features(
        self, view: FeatureView, version: Version, now: int
    ) -> tuple[list[str], int | None]:
        """Returns an online version's fully expired features, and its newest event time (µs)."""
        if not window_starts(view, now):
            return [], None
        if (entry := self._load(version)) is not None:
            names = expired_features(view, entry.time, now)
            if entry.is_final or not names:
                return names, entry.time
        names, time = outdated_features(view, self.open_lake(), version.cut, now)
        if time is not None:
            self._save(version, _Entry(time, is_final=bool(names) and not view.source.stream))
        return names, time

    def carry_over(self, previous: Version, version: Version) -> None:
        """Keeps the cached time for a version that has the same events as the previous one."""
        if (entry := self._load(previous)) is not None:
            self._save(version, entry)

    def _load(self, version: Version) -> _Entry | None:
        with suppress(OSError, ValueError, TypeError, KeyError):
            data = orjson.loads(self._path(version).read_bytes())
            if Version(**data["version"]) == version:
                return _Entry(**data["entry"])
        return None

    def _save(self, version: Version, entry: _Entry) -> None:
        path = self._path(version)
        with suppress(OSError):
            path.parent.mkdir(parents=True, exist_ok=True)
            with atomic_write(path, unique_temp_path(path)) as temp_path:
                temp_path.write_bytes(orjson.dumps({"version": version, "entry": entry}))

    def _path(self, version: Version) -> Path:
        return self.folder / f"{version.view}.json"
