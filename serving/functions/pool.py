"""Feeds one function's calls to its processes, so that a bad call does not hold up the others.

Normally there is one process, which gets the calls of all waiting requests in one message. If it
takes unusually long, it counts as *stalled*: a second process takes over the queue, and repeats the
message's other calls. The stalled process continues until the function's time limit, and the
first result counts, so a false alarm costs only a process.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from time import monotonic
from typing import Protocol

from tondo.features.online.reads.function_calls import CallBatch, CallFailure, to_outcome
from tondo.features.online.reads.read_functions import TypedFunction
from tondo.features.system.supervised_process import ProcessEnded, ProcessTimedOut
from tondo.features.user_code.process import CallInterrupted, FunctionProcess
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.functions.process import WatchedProcess
from tondo.serving.functions.queue import MAX_SUSPECT_WAITERS, MAX_WAITERS, CallQueue, QueuedRow
from tondo.serving.models.cache import format_error_reason

MAX_PROCESSES = 3
_FIRST_ROWS, _MAX_ROWS, _TARGET_MESSAGE_S = 32, 1_024, 0.025
_MIN_STALL_S, _STALL_FACTOR = 0.05, 4
_MIN_HANG_S, _HANG_FACTOR = 1.0, 20
_CAUTION_S = 60.0
"""How long extra processes are kept after they were last needed."""
_MIN_BACKOFF_S, _MAX_BACKOFF_S = 1.0, 64.0
_IDLE_CHECK_S = 1.0
_QUEUE_FULL = CallFailure("overload", "too many requests are waiting for the function")
_STOPPED = CallFailure("unavailable", "the function was stopped")
_log = logging.getLogger("tondo.serving")


class PoolListener(Protocol):
    """Receives a pool's events, on the pool's threads."""

    def on_start(self, process: FunctionProcess) -> None:
        """Called before a new process gets calls. An exception fails the start."""
        ...

    def on_restart(self, reason: str) -> None:
        """Called when a process is replaced."""
        ...

    def on_blame(self, row: QueuedRow) -> None:
        """Called when a process hangs or exits in a call with only this row."""
        ...


class _Pace:
    """Learns how long a function takes, to size its messages and to recognize stalls."""

    def __init__(self) -> None:
        self.max_rows = _FIRST_ROWS
        self._row_s = self._slowest_s = 0.0
        self._fastest_s = inf

    def record(self, row_count: int, seconds: float) -> None:
        self._fastest_s = min(self._fastest_s, seconds)
        self._slowest_s = max(0.99 * self._slowest_s, seconds)
        self._row_s = seconds / row_count
        # A batch function's fixed cost may exceed the target, and must not shrink its batches.
        target_s = max(_TARGET_MESSAGE_S, 3 * self._fastest_s)
        self.max_rows = min(max(int(target_s / self._row_s), 1), _MAX_ROWS)

    def record_stall(self, row_count: int) -> None:
        self.max_rows = min(self.max_rows, max(row_count // 4, 1))

    def stall_s(self, row_count: int) -> float:
        fixed_cost_s = self._fastest_s if self._slowest_s else 0.0
        return max(_MIN_STALL_S, _STALL_FACTOR * max(self._row_s * row_count, fixed_cost_s))

    def hang_s(self) -> float:
        return max(_MIN_HANG_S, _HANG_FACTOR * self._slowest_s) if self._slowest_s else inf


@dataclass(slots=True, eq=False)
class _Worker:
    """The state of a thread and its process.

    ``rows`` are those of the current message, and ``kept_rows`` those that were not queued again.
    """

    is_loaded: bool = False
    is_stalled: bool = False
    is_blamed: bool = False
    rows: Sequence[QueuedRow] = ()
    kept_rows: Sequence[QueuedRow] = ()
    sent_at: float = 0.0


class FunctionPool:
    """The processes of one function. Thread-safe; only ``wait_until_started`` blocks.

    A pool without ``stays_warm`` is for suspect calls. It has a shorter queue, and its last process
    stops after an idle minute.
    """

    def __init__(
        self, function: TypedFunction, listener: PoolListener, *, stays_warm: bool = True
    ) -> None:
        self._function, self._listener, self._stays_warm = function, listener, stays_warm
        self._queue = CallQueue(MAX_WAITERS if stays_warm else MAX_SUSPECT_WAITERS)
        self._pace = _Pace()
        self._workers: list[_Worker] = []
        self._lock = threading.RLock()
        self._has_work = threading.Condition(self._lock)
        self._has_started = threading.Condition(self._lock)
        self._is_closed = False
        self._load_s = self._backoff_s = 0.0
        self._retry_at = self._cautious_until = self._keep_extras_until = -inf
        self.load_error: Exception | None = None

    def start(self) -> None:
        """Starts a process if none is running, unless the last attempt failed too recently."""
        with self._lock:
            if not self._workers:
                self._add_worker()

    def wait_until_started(self) -> None:
        """Waits until a process has loaded the function, or ``load_error`` says why not."""
        with self._lock:
            self._has_started.wait_for(lambda: not self._workers or self._has_process())

    def submit(self, batch: CallBatch) -> None:
        """Queues a request's calls, or fails them at once if they have no chance."""
        with self._lock:
            self.start()
            if self._is_closed:
                batch.fail(_STOPPED)
            elif self.load_error is not None:
                batch.fail(_load_failure(self.load_error))
            elif self._queue.is_full():
                batch.fail(_QUEUE_FULL)
            else:
                self._queue.add(batch)
                self._has_work.notify()

    def close(self) -> None:
        """Makes the threads end their processes, without waiting for them."""
        self._is_closed = True
        # The garbage collector can call this under any other lock. Idle threads also poll the flag.
        if self._lock.acquire(blocking=False):
            self._has_work.notify_all()
            self._lock.release()

    def _has_process(self) -> bool:
        return any(worker.is_loaded for worker in self._workers)

    def _responsive_workers(self) -> list[_Worker]:
        return [worker for worker in self._workers if not worker.is_stalled]

    def _add_worker(self) -> None:
        if self._is_closed or len(self._workers) >= MAX_PROCESSES:
            return
        if monotonic() < self._retry_at and (self._workers or self.load_error is not None):
            return
        worker = _Worker()
        threading.Thread(
            target=self._run, args=[worker], name="tondo:function", daemon=True
        ).start()
        self._workers.append(worker)
        self._keep_extras_until = monotonic() + _CAUTION_S

    def _replenish(self) -> None:
        """Starts a process if one is needed. After trouble, a spare makes the next switch quick."""
        count = int(self._queue.has_work())
        if self._stays_warm:
            count = 2 if monotonic() < self._cautious_until else count or int(not self._workers)
        for _ in range(count - len(self._responsive_workers())):
            self._add_worker()

    def _run(self, worker: _Worker) -> None:
        unpin_thread()  # the process inherits this thread's CPU affinity
        process, started_at = None, monotonic()
        try:
            process = WatchedProcess(self._function, partial(self._supervise, worker))
            self._listener.on_start(process)
            with self._lock:
                worker.is_loaded, self.load_error = True, None
                self._load_s, self._backoff_s = monotonic() - started_at, 0.0
                self._has_started.notify_all()
            while self._take_rows(worker, process) and self._call(worker, process):
                pass
        except Exception as error:
            self._record_error(worker, error)
        finally:
            if process is not None:
                process.end()
            with self._lock:
                self._workers.remove(worker)
                if self._is_closed:
                    self._queue.fail_all(_STOPPED)
                self._replenish()
                self._has_started.notify_all()

    def _record_error(self, worker: _Worker, error: Exception) -> None:
        if not self._is_closed:
            _log.error("function %r cannot run", self._function.spec.name, exc_info=error)
        failure = _load_failure(error)
        with self._lock:
            self._backoff_s = min(max(2 * self._backoff_s, _MIN_BACKOFF_S), _MAX_BACKOFF_S)
            self._retry_at, worker.is_loaded = monotonic() + self._backoff_s, False
            for row in worker.rows:
                row.batch.resolve(row.position, failure)
            if not self._has_process():
                self.load_error = error.with_traceback(None)
                self._queue.fail_all(failure)

    def _take_rows(self, worker: _Worker, process: FunctionProcess) -> bool:
        """Waits for the calls of the next message. Returns False if the worker should stop."""
        with self._lock:
            worker.rows = worker.kept_rows = ()
            while not self._is_closed and not self._is_surplus():
                worker.sent_at = monotonic()
                worker.rows = worker.kept_rows = self._queue.take(self._pace.max_rows)
                if worker.rows:
                    if not self._stays_warm:
                        self._keep_extras_until = worker.sent_at + _CAUTION_S
                    if self._queue.has_work():
                        self._has_work.notify()
                    return True
                if not self._has_work.wait(_IDLE_CHECK_S) and process.has_exited():
                    self._listener.on_restart("crash")
                    break
            self._retire(worker)
            return False

    def _is_surplus(self) -> bool:
        if len(self._workers) <= self._stays_warm or monotonic() < self._keep_extras_until:
            return False
        return len(self._responsive_workers()) > (self._stays_warm or self._queue.has_work())

    def _retire(self, worker: _Worker) -> None:
        """Keeps other workers from counting on one that is about to stop."""
        worker.is_stalled, worker.is_loaded, worker.rows = True, False, ()
        self._has_work.notify()

    def _call(self, worker: _Worker, process: FunctionProcess) -> bool:
        """Runs a message. Returns whether the process can be used again."""
        arguments = [row.batch.rows[row.position] for row in worker.rows]
        try:
            results = process.call_rows(arguments)
        except CallInterrupted as interruption:
            self._handle_loss(worker, interruption)
            return False
        with self._lock:
            self._pace.record(len(arguments), monotonic() - worker.sent_at)
            worker.is_stalled = worker.is_blamed = False
            for row, result in zip(worker.rows, results, strict=True):
                row.batch.resolve(row.position, to_outcome(result))
            if process.needs_restart:
                self._listener.on_restart("leak")
                self._cautious_until = monotonic() + _CAUTION_S
                self._retire(worker)
        return not process.needs_restart

    def _supervise(self, worker: _Worker, running: range | None) -> None:
        """Handles a reply that has not arrived yet. Raises ProcessEnded to give up on it."""
        label, elapsed_s = f"function {self._function.spec.name}", monotonic() - worker.sent_at
        if self._is_closed:
            raise ProcessEnded(f"{label} was stopped")
        with self._lock:
            if not worker.is_stalled:
                if not worker.is_loaded or elapsed_s < self._stall_s(worker):
                    return
                worker.is_stalled, self._keep_extras_until = True, monotonic() + _CAUTION_S
                self._pace.record_stall(len(worker.rows))
            self._hand_over(worker, running)
            self._replenish()
            if not self._responsive_workers():
                self._queue.shed(_QUEUE_FULL)
            if is_hung := elapsed_s > self._pace.hang_s():
                self._blame(worker)
            is_awaited = any(row.is_needed for row in worker.kept_rows)
            if self._blocks_queue(worker) and (is_hung or not is_awaited):
                worker.is_loaded = False  # so that no other process is stopped as well
                message = (
                    f"{label} was stopped after {elapsed_s:.1f} s, as other calls were waiting"
                )
                raise ProcessTimedOut(message)

    def _hand_over(self, worker: _Worker, running: range | None) -> None:
        """Queues a message's rows again, except one that is known to be at fault."""
        if not worker.kept_rows:
            return
        suspects = {*(worker.rows[running.start : running.stop] if running else worker.rows)}
        self._queue.retry([row for row in worker.kept_rows if row not in suspects], singly=False)
        worker.kept_rows = [row for row in worker.kept_rows if row in suspects]
        if len(suspects) > 1:
            self._queue.retry(worker.kept_rows, singly=True)
            worker.kept_rows = ()
        self._has_work.notify()

    def _stall_s(self, worker: _Worker) -> float:
        stall_s = self._pace.stall_s(len(worker.rows))
        if len(self._workers) > 1:
            return stall_s
        # A process that is slow to start is not worth starting for a short delay.
        return max(stall_s, min(self._load_s / 2, _MIN_HANG_S / 2))

    def _blocks_queue(self, worker: _Worker) -> bool:
        """Whether calls wait for a stalled worker's place.

        The oldest call always runs to its timeout, so that a function that is merely slow, or warms
        up in its first call, is not killed forever.
        """
        return (
            len(self._workers) >= MAX_PROCESSES
            and all(each.is_stalled and each.is_loaded for each in self._workers)
            and any(each.sent_at < worker.sent_at for each in self._workers)
            and self._queue.has_work()
        )

    def _handle_loss(self, worker: _Worker, interruption: CallInterrupted) -> None:
        failure = interruption.failure
        with self._lock:
            self._hand_over(worker, interruption.rows)
            for row in worker.kept_rows:
                if failure.kind != "timeout" and not row.crashes:  # earlier calls may be the cause
                    self._queue.retry([row._replace(crashes=1)], singly=True)
                else:
                    self._blame(worker)
                    row.batch.resolve(row.position, to_outcome(failure))
            if not self._is_closed:
                self._listener.on_restart(failure.kind)
            self._cautious_until = monotonic() + _CAUTION_S
            self._retire(worker)

    def _blame(self, worker: _Worker) -> None:
        if worker.kept_rows and not worker.is_blamed:
            worker.is_blamed = True
            self._listener.on_blame(worker.kept_rows[0])


def _load_failure(error: Exception) -> CallFailure:
    reason = format_error_reason(error)
    return CallFailure("unavailable", reason.partition("\n")[0], reason)
