"""Measures the compute time of trainings, and saves it while they run.

The saved value is what counts if the process is killed, and where a resumed search continues.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex

import orjson

from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_whole
from tondo.app.quotas.policy.usage import WINDOW
from tondo.features.system.clock import Clock
from tondo.features.system.compute_time import ComputeTime, Meter

USAGE_FILE = "compute.json"
"""The name of the file in a run's folder."""
_UNRECORDED = "compute"
"""The folder beside the runs for work that has none, with files ``TIME-RANDOM-FAMILY.json``."""
_SAVE_EVERY_S = 2.0


@dataclass(slots=True, eq=False)
class Usage:
    """The compute time of one training so far."""

    _total: ComputeTime

    def total(self) -> ComputeTime:
        """The time used until now."""
        _process.distribute()
        return self._total


class _ProcessMeter:
    """Splits this process's time evenly among its trainings, so that none is counted twice."""

    def __init__(self) -> None:
        self._lock, self._meter = threading.RLock(), Meter()
        self._distributed, self._running = ComputeTime(), list[Usage]()

    def distribute(self) -> None:
        with self._lock:
            taken = self._meter.taken()
            new, self._distributed = taken - self._distributed, taken
            count = len(self._running)
            for usage in self._running:
                usage._total += ComputeTime(new.cpu / count, new.gpu / count)

    @contextmanager
    def charging(self, usage: Usage) -> Iterator[None]:
        with self._lock:
            self.distribute()
            self._running.append(usage)
        try:
            yield
        finally:
            with self._lock:
                self.distribute()
                self._running.remove(usage)


_process = _ProcessMeter()


@contextmanager
def metered(file: Path) -> Iterator[Usage]:
    """Adds the compute time of the block to that in ``file``, every few seconds and at the end."""
    usage, stop = Usage(saved_usage(file) or ComputeTime()), threading.Event()

    def save() -> None:
        with suppress(OSError):  # the training itself reports a full disk
            write_whole(file, usage.total())

    def keep_saving() -> None:
        while not stop.wait(_SAVE_EVERY_S):
            save()

    saver = threading.Thread(target=keep_saving, name="tondo:usage", daemon=True)
    with _process.charging(usage):
        saver.start()
        try:
            yield usage
        finally:
            stop.set()
            saver.join()
            save()


def unrecorded_file(home: Home, clock: Clock, family: str) -> Path:
    """A new usage file for work that trains without a run, such as a rebuild."""
    folder, now = home.training / _UNRECORDED, clock.now()
    folder.mkdir(parents=True, exist_ok=True)
    for began, _, file in _unrecorded_files(home):
        if began < now - WINDOW:
            file.unlink(missing_ok=True)
    return folder / f"{now}-{token_hex(4)}-{family}.json"


def unrecorded_usage(home: Home, since: int) -> Iterator[tuple[str, ComputeTime]]:
    """The model family and compute time of all such work since a time (UTC µs)."""
    for began, family, file in _unrecorded_files(home):
        if began >= since and (time := saved_usage(file)) is not None:
            yield family, time


def _unrecorded_files(home: Home) -> Iterator[tuple[int, str, Path]]:
    for file in (home.training / _UNRECORDED).glob("[0-9]*-*-*.json"):
        began, _, family = file.stem.split("-", 2)
        yield int(began), family, file


def saved_usage(file: Path) -> ComputeTime | None:
    """The compute time that was last saved in a file, if any."""
    try:
        return ComputeTime(**orjson.loads(file.read_bytes()))
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return None
