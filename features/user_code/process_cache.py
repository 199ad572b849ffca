"""Keeps loaded functions for blocking callers, and ends the processes that are no longer used."""

from __future__ import annotations

import atexit
import logging
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from tondo.features.user_code.batch_sizes import BatchSizer
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.process import FunctionProcess
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_IDLE_LIMIT_S = 300.0
_MAX_LONG_IDLE, _SHORT_IDLE_LIMIT_S = 8, 20.0
"""Only the most recently used processes stay for the whole idle limit."""
_MAX_IDLE = 64
MAX_PROCESSES = min(4, os.cpu_count() or 1)
"""The maximum number of processes for one function."""
_SLOW_LOAD_S, _REPORT_INTERVAL_S = 5.0, 60.0
_log = logging.getLogger("tondo.features")


@dataclass(eq=False)
class CachedFunction:
    """A function with its argument types, and the state that outlasts its processes."""

    spec: FunctionSpec
    dtypes: tuple[DType, ...]
    sizer: BatchSizer
    slots: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(MAX_PROCESSES))
    load_s: float = 0.0
    loaded_bytes: int = 0
    _load_error: tuple[str, ...] = ()
    _retry_at: float = 0.0
    _report_at: float = 0.0

    def start(self) -> FunctionProcess:
        """Starts a process. After a slow failure, fails at once for as long as that took."""
        start_time = time.monotonic()
        if start_time < self._retry_at:
            raise FunctionUnavailable(*self._load_error)
        try:
            process = FunctionProcess(self.spec, self.dtypes)
        except FunctionUnavailable as error:
            if (seconds := time.monotonic() - start_time) > _SLOW_LOAD_S:
                self._load_error, self._retry_at = error.args, time.monotonic() + seconds
            raise
        self.load_s, self.loaded_bytes = time.monotonic() - start_time, process.resident_bytes()
        return process

    def report_restart(self, reason: str) -> None:
        """Logs a restart that no row is blamed for, at most once a minute."""
        if (now := time.monotonic()) >= self._report_at:
            self._report_at = now + _REPORT_INTERVAL_S
            _log.warning("%s. Its process was restarted, and no value was lost.", reason)


class ProcessCache:
    """Lends function processes to threads."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._functions: dict[tuple[FunctionSpec, tuple[DType, ...]], CachedFunction] = {}
        self._idle: dict[FunctionProcess, tuple[CachedFunction, float]] = {}  # oldest first
        self._timer: threading.Timer | None = None

    def function(self, spec: FunctionSpec, dtypes: tuple[DType, ...]) -> CachedFunction:
        """Returns the entry for a function, without starting it."""
        return self._functions.get((spec, dtypes)) or self._functions.setdefault(
            (spec, dtypes), CachedFunction(spec, dtypes, BatchSizer(spec))
        )

    @contextmanager
    def borrow(self, function: CachedFunction, *, fresh: bool = False) -> Iterator[FunctionProcess]:
        """Lends an idle process or a new one. Raises FunctionUnavailable."""
        with function.slots:
            process = self._take_idle(function)
            if process is not None and (fresh or process.has_exited()):
                process.end()
                process = None
            process = process or function.start()
            try:
                yield process
            except BaseException:
                process.end()
                raise
            if process.needs_restart or process.exceeds_memory_limit():
                process.end()
                function.report_restart(
                    f"function {function.spec.name} seems to leak memory: it kept most of its "
                    f"limit of {function.spec.memory / 1e9:g} GB"
                )
            else:
                self._put_idle(function, process)

    def evict(self, now: float) -> None:
        """Ends the processes that have been idle for too long at this monotonic time."""
        with self._lock:
            expired = [
                process
                for rank, (process, (_, idle_since)) in enumerate(reversed(self._idle.items()))
                if rank >= _MAX_IDLE
                or now - idle_since
                > (_IDLE_LIMIT_S if rank < _MAX_LONG_IDLE else _SHORT_IDLE_LIMIT_S)
            ]
            for process in expired:
                del self._idle[process]
        for process in expired:
            process.end()

    def close(self) -> None:
        """Ends all idle processes. The cache remains usable."""
        self.evict(float("inf"))
        with self._lock:
            if self._timer is not None and not self._idle:
                self._timer.cancel()
                self._timer = None

    def _take_idle(self, function: CachedFunction) -> FunctionProcess | None:
        with self._lock:
            for process, (owner, _) in reversed(self._idle.items()):
                if owner is function:
                    del self._idle[process]
                    return process
        return None

    def _put_idle(self, function: CachedFunction, process: FunctionProcess) -> None:
        with self._lock:
            self._idle[process] = function, time.monotonic()
            self._schedule_eviction()
        if len(self._idle) > _MAX_IDLE:
            self.evict(time.monotonic())

    def _schedule_eviction(self) -> None:
        if self._timer is None and self._idle:
            self._timer = threading.Timer(_SHORT_IDLE_LIMIT_S, self._on_timer)
            self._timer.daemon = True
            self._timer.start()

    def _on_timer(self) -> None:
        self.evict(time.monotonic())
        with self._lock:
            self._timer = None
            self._schedule_eviction()


_default_cache = ProcessCache()
_private_cache: ContextVar[ProcessCache | None] = ContextVar("process_cache", default=None)
atexit.register(_default_cache.close)


def _reset_after_fork() -> None:
    _default_cache._reset()
    _private_cache.set(None)


os.register_at_fork(after_in_child=_reset_after_fork)


def current_cache() -> ProcessCache:
    """Returns the cache that this thread's calls use."""
    return _private_cache.get() or _default_cache


@contextmanager
def fresh_processes() -> Iterator[None]:
    """Runs this thread's calls in new processes, which end with the block."""
    cache = ProcessCache()
    token = _private_cache.set(cache)
    try:
        yield
    finally:
        _private_cache.reset(token)
        cache.close()
