"""Counts the time that work takes on CPUs and GPUs, also in child processes and on a cluster."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import wraps
from typing import ParamSpec, TypeVar

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True)
class ComputeTime:
    """Seconds that CPUs have computed, and seconds for which GPUs were reserved."""

    cpu: float = 0.0
    gpu: float = 0.0

    def __add__(self, other: ComputeTime) -> ComputeTime:
        return ComputeTime(self.cpu + other.cpu, self.gpu + other.gpu)

    def __sub__(self, other: ComputeTime) -> ComputeTime:
        return ComputeTime(self.cpu - other.cpu, self.gpu - other.gpu)


_workers: list[ComputeTime] = []


def count(worker: ComputeTime) -> None:
    """Adds what a worker on the cluster has taken for this process."""
    _workers.append(worker)


def counted() -> ComputeTime:
    """What all workers have taken for this process so far."""
    return sum(_workers, ComputeTime())


def _spent() -> ComputeTime:
    """What this process has taken so far, with its ended children and its workers."""
    return ComputeTime(sum(os.times()[:4])) + counted()


@dataclass(frozen=True, slots=True)
class Meter:
    """Measures work from now on, in a process that reserves ``gpus`` for it."""

    gpus: float = 0
    _before: ComputeTime = field(default_factory=_spent)
    _began: float = field(default_factory=time.monotonic)

    def taken(self) -> ComputeTime:
        """What this process, its ended children and its workers have taken since."""
        held = self.gpus * (time.monotonic() - self._began)
        return _spent() - self._before + ComputeTime(gpu=held)


def measured(
    work: Callable[Arguments, Result], gpus: float = 0
) -> Callable[Arguments, tuple[Result, ComputeTime]]:
    """The same work for a worker that reserves ``gpus``, which also returns what it has taken."""

    @wraps(work)
    def run(*arguments: Arguments.args, **named: Arguments.kwargs) -> tuple[Result, ComputeTime]:
        meter = Meter(gpus)
        result = work(*arguments, **named)
        return result, meter.taken()

    return run
