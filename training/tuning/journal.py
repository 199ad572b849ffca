"""The journal of a search: a line for each trial that has ended, so that a crash loses none.

Only the process that leads the search writes it.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import orjson

from tondo.features.durations import SECOND
from tondo.features.errors import Conflict, DamagedData
from tondo.features.system.clock import Clock
from tondo.training.tuning.trial import Trial

_HINT = "Start a new search."


class Journal:
    """The trials of one search that have ended, by number and fold."""

    def __init__(self, path: Path, clock: Clock, about: Mapping[str, Any]) -> None:
        """Opens the journal, or begins one.

        ``about`` is what the values of the trials depend on. Raises Conflict if it has changed
        since the search began.
        """
        self.trials: dict[tuple[int, int], Trial] = {}
        self._path, self._clock = path, clock
        self._resumed, self._before = clock.now(), 0.0
        path.parent.mkdir(parents=True, exist_ok=True)
        content = path.read_bytes() if path.exists() else b""
        whole = content[: content.rfind(b"\n") + 1]  # a crash may have cut the last line
        if whole != content:
            os.truncate(path, len(whole))
        if not whole:
            self._append(about)
            return
        try:
            before, *lines = map(orjson.loads, whole.splitlines())
            for line in lines:
                self._recall(line)
        except (ValueError, KeyError, TypeError) as error:
            raise DamagedData(f"{path} has a line that cannot be read: {error}", _HINT) from None
        now = orjson.loads(orjson.dumps(about, option=orjson.OPT_NON_STR_KEYS))
        if changed := [name for name in now if before.get(name) != now[name]]:
            raise Conflict(
                f"the search cannot be resumed, because this has changed: {', '.join(changed)}",
                _HINT,
            )

    def write(self, trial: Trial) -> None:
        """Records how a trial has ended."""
        self._append({"elapsed": self.seconds(), **asdict(trial)})
        self.trials[trial.number, trial.fold] = trial

    def whole(self) -> list[Trial]:
        """The trials with all rows that have ended."""
        return [trial for trial in self.trials.values() if not trial.fold]

    def seconds(self) -> float:
        """How long the search has gone on, without the time between a crash and its resumption."""
        return self._before + (self._clock.now() - self._resumed) / SECOND

    def _append(self, data: Mapping[str, Any]) -> None:
        with self._path.open("ab") as file:
            file.write(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS) + b"\n")
            file.flush()
            os.fsync(file.fileno())

    def _recall(self, line: dict[str, Any]) -> None:
        self._before = line.pop("elapsed")
        line.pop("parent", None)  # earlier releases wrote it, and a line for each start of a trial
        if line["state"] != "running":
            seen = tuple((rounds, value) for rounds, value in line.pop("seen"))
            self.trials[line["number"], line["fold"]] = Trial(**line, seen=seen)
