"""An append-only log of finished trials, used to resume a search after a crash.

Only the driver process writes to the journal.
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

_RESTART_HINT = "Start a new search."


class Journal:
    """A search's finished trials, keyed by number and fold."""

    def __init__(self, path: Path, clock: Clock, inputs: Mapping[str, Any]) -> None:
        """Opens or creates the journal.

        ``inputs`` describes the inputs that trial results depend on. Raises Conflict if they have
        changed since the search started.
        """
        self.trials: dict[tuple[int, int], Trial] = {}
        self._path, self._clock = path, clock
        self._resumed_at, self._previous_seconds = clock.now(), 0.0
        path.parent.mkdir(parents=True, exist_ok=True)
        content = path.read_bytes() if path.exists() else b""
        full_lines = content[: content.rfind(b"\n") + 1]  # a crash may have cut the last line
        if full_lines != content:
            os.truncate(path, len(full_lines))
        if not full_lines:
            self._append(inputs)
            return
        try:
            header, *lines = map(orjson.loads, full_lines.splitlines())
            for line in lines:
                self._replay_line(line)
        except (ValueError, KeyError, TypeError) as error:
            raise DamagedData(f"{path} contains an invalid line: {error}", _RESTART_HINT) from None
        current_inputs = orjson.loads(orjson.dumps(inputs, option=orjson.OPT_NON_STR_KEYS))
        if changed_names := [
            name for name in current_inputs if header.get(name) != current_inputs[name]
        ]:
            raise Conflict(
                "the search cannot be resumed because these inputs changed: "
                f"{', '.join(changed_names)}",
                _RESTART_HINT,
            )

    def write(self, trial: Trial) -> None:
        """Records a finished trial."""
        self._append({"elapsed": self.seconds(), **asdict(trial)})
        self.trials[trial.number, trial.fold] = trial

    def full_data_trials(self) -> list[Trial]:
        """Returns the finished trials that used all rows, excluding fold reruns."""
        return [trial for trial in self.trials.values() if not trial.fold]

    def seconds(self) -> float:
        """Returns the elapsed search time, excluding downtime after a crash."""
        return self._previous_seconds + (self._clock.now() - self._resumed_at) / SECOND

    def _append(self, data: Mapping[str, Any]) -> None:
        with self._path.open("ab") as file:
            file.write(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS) + b"\n")
            file.flush()
            os.fsync(file.fileno())

    def _replay_line(self, line: dict[str, Any]) -> None:
        self._previous_seconds = line.pop("elapsed")
        line.pop("parent", None)  # earlier releases wrote it, and a line for each start of a trial
        if line["state"] != "running":
            history = tuple((rounds, value) for rounds, value in line.pop("seen"))
            self.trials[line["number"], line["fold"]] = Trial(**line, seen=history)
