"""Measures CPU and GPU time, including that of child processes and cluster workers."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import wraps


@dataclass(frozen=True, slots=True)
class ComputeTime:
    """CPU seconds used and GPU seconds reserved."""

    cpu: float = 0.0
    gpu: float = 0.0

    def __add__(self, other: ComputeTime) -> ComputeTime:
        return ComputeTime(self.cpu + other.cpu, self.gpu + other.gpu)

    def __sub__(self, other: ComputeTime) -> ComputeTime:
        return ComputeTime(self.cpu - other.cpu, self.gpu - other.gpu)


_worker_times: list[ComputeTime] = []


def count(worker: ComputeTime) -> None:
    """Records compute time that a cluster worker used on behalf of this process."""
    _worker_times.append(worker)


def total_worker_time() -> ComputeTime:
    """Returns the total compute time that workers have used on behalf of this process."""
    return sum(_worker_times, ComputeTime())


def _total_time() -> ComputeTime:
    """Returns the total compute time of this process, its exited children and its workers."""
    return ComputeTime(sum(os.times()[:4])) + total_worker_time()


@dataclass(frozen=True, slots=True)
class ComputeMeter:
    """A stopwatch for CPU and GPU time. ``gpus`` is the number of reserved GPUs."""

    gpus: float = 0
    _before: ComputeTime = field(default_factory=_total_time)
    _start: float = field(default_factory=time.monotonic)

    def elapsed(self) -> ComputeTime:
        """Returns the compute time used so far, including exited children and workers."""
        gpu_seconds = self.gpus * (time.monotonic() - self._start)
        return _total_time() - self._before + ComputeTime(gpu=gpu_seconds)


def with_compute_time[**Arguments, Result](
    function: Callable[Arguments, Result], gpus: float = 0
) -> Callable[Arguments, tuple[Result, ComputeTime]]:
    """Wraps a function to also return its compute time, assuming ``gpus`` reserved GPUs."""

    @wraps(function)
    def wrapper(*args: Arguments.args, **kwargs: Arguments.kwargs) -> tuple[Result, ComputeTime]:
        meter = ComputeMeter(gpus)
        result = function(*args, **kwargs)
        return result, meter.elapsed()

    return wrapper
