"""The recent results of each monitor. Their segments may be named by entity keys."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import orjson

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.monitoring.quality.results.drift import RecordedDriftCheck

HISTORY_SUFFIX = ".drift"
SegmentFilter = Callable[[str, str, str], bool]
"""Selects a segment, given the model family, the column, and the value as text."""
_MAX_RESULTS = 60


def load_monitor_history(home: Home, monitor: str) -> list[RecordedDriftCheck]:
    """Returns a monitor's recent check results, oldest first."""
    path = _path(home, monitor)
    if not path.exists():
        return []
    data: list[RecordedDriftCheck] = orjson.loads(path.read_bytes())
    return data


def append_to_history(home: Home, check: RecordedDriftCheck) -> None:
    """Stores a result, and drops the oldest if there are too many."""
    path = _path(home, check["monitor"])
    path.parent.mkdir(parents=True, exist_ok=True)
    with _lock(home):
        history = [*load_monitor_history(home, check["monitor"]), check]
        write_json_atomically(path, history[-_MAX_RESULTS:])


def remove_segments(home: Home, monitor: str, is_selected: SegmentFilter) -> bool:
    """Removes segments from all of a monitor's results, and returns whether it had any."""
    with _lock(home):
        try:
            history = load_monitor_history(home, monitor)
        except orjson.JSONDecodeError:  # it can be neither shown nor searched
            _path(home, monitor).unlink()
            return True
        cleaned = [_without(check, partial(is_selected, check["family"])) for check in history]
        if cleaned != history:
            write_json_atomically(_path(home, monitor), cleaned)
    return cleaned != history


def _without(
    check: RecordedDriftCheck, is_selected: Callable[[str, str], bool]
) -> RecordedDriftCheck:
    def is_kept(name: str) -> bool:
        """A name is ``FEATURE``, ``COLUMN=VALUE`` or ``FEATURE of COLUMN=VALUE``."""
        start, separator, value = name.partition("=")
        return not (separator and is_selected(start.split(" of ", 1)[-1], value))

    def kept(names: Sequence[str]) -> list[str]:
        return [*filter(is_kept, names)]

    result = check.copy()
    result["columns"] = [each for each in check["columns"] if is_kept(each["segment"])]
    result["compared"] -= len(check["columns"]) - len(result["columns"])
    result["drifted"], result["skipped"] = kept(check["drifted"]), kept(check["skipped"])
    if "unconfirmed" in check:
        result["unconfirmed"] = kept(check["unconfirmed"])
    return result


def _lock(home: Home) -> AbstractContextManager[object]:
    """Keeps a check from writing back the segments that an erasure has just removed."""
    return exclusive_file_lock(home.run / "monitor-history.lock")


def _path(home: Home, monitor: str) -> Path:
    return home.statistics / f"{monitor}{HISTORY_SUFFIX}"
