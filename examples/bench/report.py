"""Shared benchmark helpers for sizing, measuring and reporting."""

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
from typing import Any

import psutil

from tondo.app.errors import BadInput, TondoError, Unavailable

Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """A task's wall-clock time, CPU time, peak memory and memory growth."""

    seconds: float
    cpu_s: float
    peak_memory_bytes: int
    added_memory_bytes: int


def resolve_size(size: int | None, default: int, minimum: int, unit: str = "events") -> int:
    """Returns ``size`` or the default. Raises BadInput if it is below the minimum."""
    count = default if size is None else size
    if count < minimum:
        raise BadInput(f"{count} {unit} are too few to measure", f"Use --size {minimum} or more.")
    return count


def build_report(
    name: str,
    *,
    seed: int,
    baseline: str,
    values: Mapping[str, Any],
    ratios: Mapping[str, float | None],
    packages: tuple[str, ...] = (),
) -> Json:
    """Builds a benchmark's JSON report.

    Each ratio is Tondo ÷ baseline from the same run, or null if the baseline was not measured.
    """
    return {
        "name": name,
        "seed": seed,
        "baseline": baseline,
        "environment": describe_environment(packages),
        "values": dict(values),
        "ratios": {
            key: None if ratio is None else round(ratio, 4) for key, ratio in ratios.items()
        },
    }


def describe_environment(packages: tuple[str, ...] = ()) -> Json:
    """Describes the machine and package versions, to put absolute numbers in context."""
    return {
        "machine": platform.machine(),
        "cpus": os.cpu_count(),
        "memory_bytes": psutil.virtual_memory().total,
        "load_average": os.getloadavg()[0],
        "python": platform.python_version(),
        **{name: importlib.metadata.version(name) for name in packages},
    }


def resident_bytes() -> int:
    """Returns this process's resident memory, in bytes."""
    return int(psutil.Process().memory_info().rss)


def measure[Result](
    function: Callable[[], Result],
    read_memory: Callable[[], int] = resident_bytes,
    interval_s: float = 0.02,
) -> tuple[Result, ResourceUsage]:
    """Calls ``function`` once and returns its result and resource usage.

    A background thread polls ``read_memory`` every ``interval_s`` seconds to track the peak.
    """
    memory_before = peak_memory = read_memory()
    stop_event = threading.Event()

    def track_peak_memory() -> None:
        nonlocal peak_memory
        while not stop_event.wait(interval_s):
            peak_memory = max(peak_memory, read_memory())

    watcher = threading.Thread(target=track_peak_memory, daemon=True)
    watcher.start()
    start_time, cpu_seconds = time.perf_counter(), time.process_time()
    try:
        result = function()
        seconds, cpu_seconds = time.perf_counter() - start_time, time.process_time() - cpu_seconds
    finally:
        stop_event.set()
        watcher.join()
    peak_memory = max(peak_memory, read_memory())
    return result, ResourceUsage(seconds, cpu_seconds, peak_memory, peak_memory - memory_before)


def run_in_new_process[Result](function: Callable[..., Result], *arguments: Any) -> Result:
    """Runs a function in a fresh interpreter, so earlier work cannot skew its memory use.

    Raises Unavailable if it fails, for example because the machine has too little memory.
    """
    try:
        with ProcessPoolExecutor(1, get_context("spawn")) as pool:
            return pool.submit(function, *arguments).result()
    except TondoError:
        raise
    except Exception as error:
        message = f"{function.__name__} failed: {type(error).__name__}: {error}"
        raise Unavailable(
            message, "Use a smaller --size if the process ran out of memory."
        ) from error
