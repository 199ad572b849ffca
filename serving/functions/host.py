"""Shares a replica's function processes between its models and feature services."""

from __future__ import annotations

import logging
import threading
import weakref
from collections import Counter
from collections.abc import Callable
from time import monotonic

from tondo.features.errors import Unavailable
from tondo.features.online.reads.function_calls import CallBatch, arguments_key
from tondo.features.online.reads.read_functions import TypedFunction
from tondo.features.system.request_caller import CURRENT_CALLER
from tondo.features.user_code.process import FunctionProcess
from tondo.serving.errors import Overloaded
from tondo.serving.functions.pool import FunctionPool
from tondo.serving.functions.queue import QueuedRow
from tondo.serving.monitoring.metrics import MetricsExporter, delta_exporter
from tondo.training.package.own_code.quarantine import Quarantine

ReserveMemory = Callable[[int], Callable[[], None]]
"""Reserves bytes, and returns a function that releases them. Raises Overloaded."""
_MAX_SUSPECTS = 1_024
_log = logging.getLogger("tondo.serving")


class FunctionHost:
    """The functions that a replica runs. ``failures`` counts their failed calls by kind."""

    def __init__(self, reserve: ReserveMemory, exporter: MetricsExporter) -> None:
        self._reserve = reserve
        self._functions = weakref.WeakValueDictionary[TypedFunction, HostedFunction]()
        self._lock = threading.Lock()
        self.failures, self._restarts = Counter[str](), Counter[str]()
        self._exports = (
            delta_exporter("tondo_function_failures_total", "reason", self.failures, exporter),
            delta_exporter("tondo_function_restarts_total", "reason", self._restarts, exporter),
        )

    def get(self, function: TypedFunction) -> HostedFunction:
        """Returns a function, whose processes stop once nothing refers to it."""
        with self._lock:
            hosted = self._functions.get(function)
            if hosted is None:
                record = _ProcessRecord(function.spec.name, self._reserve, self._restarts)
                hosted = self._functions[function] = HostedFunction(function, record)
            return hosted

    def flush_metrics(self) -> None:
        """Exports the failures and restarts since the last call."""
        for export in self._exports:
            export()

    def close(self) -> None:
        """Stops all processes."""
        with self._lock:
            functions = [*self._functions.values()]
        for hosted in functions:
            hosted.close()


class HostedFunction:
    """Routes a function's calls to its main pool, or to a second one if they are suspect.

    Arguments are suspect once they have hung or crashed a process, and so is a caller who sends
    such arguments repeatedly. Those calls still run, but others do not wait for their restarts.
    """

    def __init__(self, function: TypedFunction, record: _ProcessRecord) -> None:
        self.pool, self._record = FunctionPool(function, record), record
        self._isolated_pool = FunctionPool(function, record, stays_warm=False)
        self.close = weakref.finalize(self, _close, record, self.pool, self._isolated_pool)

    @property
    def recycled_at(self) -> float:
        """The monotonic time at which a process was last replaced for its memory use."""
        return self._record.recycled_at

    def submit(self, batch: CallBatch) -> None:
        """Queues a request's calls."""
        batch.caller = CURRENT_CALLER.get()
        (self._isolated_pool if self._record.is_suspect(batch) else self.pool).submit(batch)


class _ProcessRecord:
    """Accounts for the memory and the incidents of one function's processes."""

    def __init__(self, name: str, reserve: ReserveMemory, restarts: Counter[str]) -> None:
        self._name, self._reserve, self._restarts = name, reserve, restarts
        self._quarantine = Quarantine()
        self._suspects: set[int] = set()  # hashes, so that no values outlive their request
        self._releases: list[Callable[[], None]] = []
        self._is_closed = False
        self.recycled_at = float("-inf")

    def on_start(self, process: FunctionProcess) -> None:
        # Only the first process counts. Otherwise a faulty function could evict other models.
        if self._releases:
            return
        size = process.resident_bytes()
        try:
            self._releases.append(self._reserve(size))
        except Overloaded as error:
            message = f"not enough memory for function {self._name!r}, which uses {size:,} bytes"
            raise Unavailable(message, error.hint) from None
        if self._is_closed:
            self.close()

    def on_restart(self, reason: str) -> None:
        self._restarts[reason] += 1
        if reason == "leak":
            self.recycled_at = monotonic()
        _log.warning("restarting the process of function %r (%s)", self._name, reason)

    def on_blame(self, row: QueuedRow) -> None:
        if len(self._suspects) >= _MAX_SUSPECTS:
            self._suspects = set()
        self._quarantine.record_exit({row.batch.caller}, monotonic())
        self._suspects.add(hash(arguments_key(row.batch.rows[row.position])))

    def is_suspect(self, batch: CallBatch) -> bool:
        if not self._suspects:
            return False
        if not self._quarantine.has_recent_exit(now := monotonic()):
            self._suspects = set()
        return self._quarantine.should_isolate(batch.caller, now) or any(
            hash(arguments_key(row)) in self._suspects for row in batch.rows
        )

    def close(self) -> None:
        self._is_closed = True
        for release in self._releases:
            release()


def _close(record: _ProcessRecord, *pools: FunctionPool) -> None:
    for pool in pools:
        pool.close()
    record.close()
