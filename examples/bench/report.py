"""What all benchmarks share: their sizes, their measurements and the form of their reports."""

from __future__ import annotations

import importlib.metadata
import os
import platform
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from multiprocessing import get_context
from typing import Any, TypeVar

import psutil

from tondo.app.errors import BadInput, TondoError, Unavailable

Json = dict[str, Any]
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True)
class Measured:
    """The wall-clock and CPU seconds of a task, the peak memory (bytes), and what it added."""

    seconds: float
    cpu_s: float
    peak_memory_bytes: int
    added_memory_bytes: int


def checked_size(size: int | None, default: int, least: int, what: str = "events") -> int:
    """The number of events, rows or requests to measure. Raises BadInput if there are too few."""
    count = default if size is None else size
    if count < least:
        raise BadInput(f"{count} {what} are too few to measure", f"Use --size {least} or more.")
    return count


def report(
    name: str,
    *,
    seed: int,
    baseline: str,
    values: Mapping[str, Any],
    ratios: Mapping[str, float | None],
    packages: tuple[str, ...] = (),
) -> Json:
    """A benchmark's JSON; a ratio is ours ÷ baseline, measured in the same run.

    It is null if the baseline was not measured.
    """
    return {
        "name": name,
        "seed": seed,
        "baseline": baseline,
        "environment": environment(packages),
        "values": dict(values),
        "ratios": {
            key: None if ratio is None else round(ratio, 4) for key, ratio in ratios.items()
        },
    }


def environment(packages: tuple[str, ...] = ()) -> Json:
    """The machine and packages of a measurement, without which only ratios are meaningful."""
    return {
        "machine": platform.machine(),
        "cpus": os.cpu_count(),
        "memory_bytes": psutil.virtual_memory().total,
        "load_average": os.getloadavg()[0],
        "python": platform.python_version(),
        **{name: importlib.metadata.version(name) for name in packages},
    }


def resident_bytes() -> int:
    """The memory of this process."""
    return int(psutil.Process().memory_info().rss)


def measured(
    work: Callable[[], Result],
    memory: Callable[[], int] = resident_bytes,
    interval_s: float = 0.02,
) -> tuple[Result, Measured]:
    """Runs the work once; returns its result with the time and memory.

    A thread calls ``memory`` regularly to find its peak.
    """
    before = peak = memory()
    stop = threading.Event()

    def watch() -> None:
        nonlocal peak
        while not stop.wait(interval_s):
            peak = max(peak, memory())

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    started, cpu = time.perf_counter(), time.process_time()
    try:
        result = work()
        seconds, cpu = time.perf_counter() - started, time.process_time() - cpu
    finally:
        stop.set()
        watcher.join()
    peak = max(peak, memory())
    return result, Measured(seconds, cpu, peak, peak - before)


def in_new_process(work: Callable[..., Result], *arguments: Any) -> Result:
    """Runs a function in a new interpreter, where no earlier work has left memory to use again.

    Raises Unavailable if it fails, for example because the machine has too little memory.
    """
    try:
        with ProcessPoolExecutor(1, get_context("spawn")) as process:
            return process.submit(work, *arguments).result()
    except TondoError:
        raise
    except Exception as error:
        what = f"{work.__name__} failed: {type(error).__name__}: {error}"
        raise Unavailable(what, "Use a smaller --size if memory was short.") from error
