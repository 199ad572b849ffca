"""Measures the compute time of training runs and saves it periodically.

The saved value is used if the process is killed, and when a search is resumed.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex

import orjson

from tondo.app.governance.quotas import USAGE_WINDOW
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.features.system.clock import Clock
from tondo.features.system.compute_time import ComputeMeter, ComputeTime

USAGE_FILE = "compute.json"
"""The file in a run's folder that stores its compute time."""
_STANDALONE_USAGE_DIR = "compute"
"""The folder of ``TIME-RANDOM-FAMILY.json`` usage files for training outside a run."""
_SAVE_INTERVAL_S = 2.0


@dataclass(slots=True, eq=False)
class Usage:
    """The compute time that a training run has used so far."""

    _total: ComputeTime

    def total(self) -> ComputeTime:
        """Returns the compute time used so far."""
        _process_meter.distribute_elapsed_time()
        return self._total


class _ProcessMeter:
    """Splits this process's time evenly among its runs to avoid double counting."""

    def __init__(self) -> None:
        self._lock, self._meter = threading.RLock(), ComputeMeter()
        self._distributed_time, self._active_usages = ComputeTime(), list[Usage]()

    def distribute_elapsed_time(self) -> None:
        with self._lock:
            total = self._meter.elapsed()
            delta, self._distributed_time = total - self._distributed_time, total
            count = len(self._active_usages)
            for usage in self._active_usages:
                usage._total += ComputeTime(delta.cpu / count, delta.gpu / count)

    @contextmanager
    def charge_to(self, usage: Usage) -> Iterator[None]:
        with self._lock:
            self.distribute_elapsed_time()
            self._active_usages.append(usage)
        try:
            yield
        finally:
            with self._lock:
                self.distribute_elapsed_time()
                self._active_usages.remove(usage)


_process_meter = _ProcessMeter()


@contextmanager
def track_usage(file: Path) -> Iterator[Usage]:
    """Measures a block's compute time, adding it to ``file`` periodically and on exit."""
    usage, stop_event = Usage(load_usage(file) or ComputeTime()), threading.Event()

    def save() -> None:
        with suppress(OSError):  # the training itself reports a full disk
            write_json_atomically(file, usage.total())

    def save_periodically() -> None:
        while not stop_event.wait(_SAVE_INTERVAL_S):
            save()

    save_thread = threading.Thread(target=save_periodically, name="tondo:usage", daemon=True)
    with _process_meter.charge_to(usage):
        save_thread.start()
        try:
            yield usage
        finally:
            stop_event.set()
            save_thread.join()
            save()


def new_standalone_usage_file(home: Home, clock: Clock, family: str) -> Path:
    """Returns a new usage file path for training outside a run, such as a rebuild.

    For work that belongs to no model, ``family`` is ``@PROJECT``.
    """
    folder, now = home.training / _STANDALONE_USAGE_DIR, clock.now()
    folder.mkdir(parents=True, exist_ok=True)
    for started_at, _, file in _standalone_usage_files(home):
        if started_at < now - USAGE_WINDOW:
            file.unlink(missing_ok=True)
    return folder / f"{now}-{token_hex(4)}-{family}.json"


def iter_standalone_usage(home: Home, since: int) -> Iterator[tuple[str, ComputeTime]]:
    """Yields (family, compute time) for training done outside a run since a UTC µs timestamp."""
    for started_at, family, file in _standalone_usage_files(home):
        if started_at >= since and (compute_time := load_usage(file)) is not None:
            yield family, compute_time


def _standalone_usage_files(home: Home) -> Iterator[tuple[int, str, Path]]:
    for file in (home.training / _STANDALONE_USAGE_DIR).glob("[0-9]*-*-*.json"):
        started_at, _, family = file.stem.split("-", 2)
        yield int(started_at), family, file


def load_usage(file: Path) -> ComputeTime | None:
    """Reads the compute time from a usage file. Returns None if it is missing or invalid."""
    try:
        return ComputeTime(**orjson.loads(file.read_bytes()))
    except FileNotFoundError, NotADirectoryError, ValueError:
        return None
