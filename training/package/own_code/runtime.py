"""Scores rows in a dedicated process, such as one that runs a model's custom code."""

from __future__ import annotations

import logging
import os
import re
import shutil
import threading
import time
import weakref
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from tempfile import TemporaryDirectory, gettempdir
from time import thread_time_ns
from zipfile import ZipFile

import numpy as np
import orjson
import psutil

from tondo.features.durations import DAY, MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed
from tondo.features.system import fibers
from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline
from tondo.features.system.request_caller import CURRENT_CALLER
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.own_code.main import METADATA_FILE
from tondo.training.package.own_code.process import (
    CodeFailed,
    ModelProcess,
    ProcessEnded,
    ScoringProcess,
)
from tondo.training.package.own_code.quarantine import Quarantine
from tondo.training.package.runtimes.port import Runtime

_MAX_BATCH_ROWS, _TARGET_BATCH_TIME_US = 1_024, 50 * MILLISECOND
"""The maximum size and target duration of a batch that merges several requests."""
_FAILURE_WINDOW_S = 600
_FOLDER_PREFIX = "tondo-model-"
_FOLDER_NAME = re.compile(rf"{_FOLDER_PREFIX}(?P<pid>[0-9]{{1,7}})-[a-z0-9_]{{8}}")
_log = logging.getLogger("tondo.serving")


@dataclass(slots=True, eq=False)
class _PredictionCall:
    """A queued prediction request. ``seconds`` is the time that the model spent on its batch.

    A call without a ``caller`` is a health check, which is never batched with requests.
    """

    matrix: Matrix
    caller: int | None
    deadline: Deadline
    scores: Future[Floats] = field(default_factory=Future)
    seconds: float = 0.0


@dataclass(frozen=True, slots=True)
class ProcessSetup:
    """How to start a model's process, how long a batch should take, and what it must return."""

    start: Callable[[], ScoringProcess]
    batch_us: int = _TARGET_BATCH_TIME_US
    answer: Answer | None = None


class ProcessRuntime(Runtime):
    """Runs a model in another process, batching requests that arrive while that is busy.

    A process that exits or exceeds a limit is restarted. Its requests are retried individually, so
    that only the offending request fails. A caller that repeatedly causes this is moved to a second
    process, so that other callers do not wait for its hangs and restarts.
    """

    is_apart = True

    def __init__(self, set_up: Callable[[Path], ProcessSetup]) -> None:
        """Starts the process, after ``set_up`` has put its files into a temporary folder.

        Raises CodeFailed or ProcessEnded if loading fails.
        """
        self._quarantine = Quarantine()
        self._failures = deque[tuple[float, str]](maxlen=1_000)
        self._new_worker = partial(_ModelWorker, set_up, self._quarantine, self._failures)
        self._worker = self._new_worker()
        self._isolated_worker: _ModelWorker | None = None
        self._lock = threading.Lock()
        weakref.finalize(self, self._worker.close)
        self._worker.loaded.result()

    def predict(self, matrix: Matrix) -> Floats:
        call = _PredictionCall(matrix, CURRENT_CALLER.get(), current_deadline())
        with self._lock:  # so that no call is queued on a closed worker
            self._worker_for(CURRENT_CALLER.get()).put(call)
        remaining_us = call.deadline.left()
        timeout_s = None if remaining_us > DAY else remaining_us / SECOND
        try:
            if fibers.can_wait():
                return fibers.wait_for_thread(call.scores, timeout_s)
            return call.scores.result(timeout_s)
        except TimeoutError:
            call.scores.cancel()
            raise _deadline_error() from None

    def check(self, matrix: Matrix) -> float:
        call = _PredictionCall(matrix, None, NO_DEADLINE)
        self._worker.put(call)
        call.scores.result()
        return call.seconds

    def cpu_time_ns(self) -> int:
        return thread_time_ns() + self._worker.cpu_ns

    def _worker_for(self, caller: int) -> _ModelWorker:
        now = time.monotonic()
        if self._quarantine.should_isolate(caller, now):
            if self._isolated_worker is None:
                _log.warning("isolating a caller whose requests repeatedly crash the model process")
                self._isolated_worker = self._new_worker(self._worker)
                self._close_isolated = weakref.finalize(self, self._isolated_worker.close)
            return self._isolated_worker
        if self._isolated_worker is not None and not self._quarantine.has_recent_exit(now):
            self._close_isolated()
            self._isolated_worker = None
        return self._worker

    def process_memory_bytes(self) -> int:
        return self._worker.process.resident_bytes()

    def health_warning(self) -> str:
        """Summarizes recent failures of the model's code, or returns "" if there were none."""
        cutoff = time.monotonic() - _FAILURE_WINDOW_S
        recent_reasons = [reason for failed_at, reason in [*self._failures] if failed_at > cutoff]
        if not recent_reasons:
            return ""
        return (
            f"its code failed {len(recent_reasons)} times in {_FAILURE_WINDOW_S // 60} minutes: "
            f"{recent_reasons[-1]}"
        )

    def close(self) -> None:
        self._worker.close()
        if self._isolated_worker is not None:
            self._isolated_worker.close()


class OwnCodeRuntime(ProcessRuntime):
    """Runs a custom-code model."""

    def __init__(self, path: Path, answer: Answer) -> None:
        super().__init__(partial(_unpack_code, path, answer))

    def result_names(self) -> list[str]:
        """Returns the model's output column names, or [] before its first prediction."""
        return list(self._worker.process.result_names)


def _unpack_code(path: Path, answer: Answer, folder: Path) -> ProcessSetup:
    with ZipFile(path) as archive:
        archive.extractall(folder)
    metadata = orjson.loads((folder / METADATA_FILE).read_bytes()) | {"answer": answer.data()}
    (folder / METADATA_FILE).write_bytes(orjson.dumps(metadata))
    batch_us = metadata.get("batch_time", _TARGET_BATCH_TIME_US)
    return ProcessSetup(partial(ModelProcess, folder, metadata), batch_us, answer)


class _ModelWorker:
    """A thread that feeds queued calls to one model process.

    If the model fails to load, calls are forwarded to the ``fallback`` worker.
    """

    process: ScoringProcess
    cpu_ns = 0
    """The CPU time that this thread and its process have spent on batches that succeeded."""

    def __init__(
        self,
        set_up: Callable[[Path], ProcessSetup],
        quarantine: Quarantine,
        failures: deque[tuple[float, str]],
        fallback: _ModelWorker | None = None,
    ) -> None:
        self._set_up = set_up
        self._quarantine = quarantine
        self._failures = failures
        self._fallback = fallback
        self._calls: SimpleQueue[_PredictionCall | None] = SimpleQueue()
        self._restart_reason = ""
        self._max_rows = 1.0
        self.loaded: Future[None] = Future()
        threading.Thread(target=self._serve_calls, name="tondo:model", daemon=True).start()

    def put(self, call: _PredictionCall) -> None:
        """Adds a prediction call to the worker's queue."""
        self._calls.put(call)

    def close(self) -> None:
        """Stops the process after the queued calls finish."""
        self._calls.put(None)

    def _serve_calls(self) -> None:
        """Loads the model and serves calls until the worker is closed."""
        with ExitStack() as stack:
            try:
                self._setup = self._set_up(Path(stack.enter_context(temporary_model_folder())))
                self._batch_seconds = self._setup.batch_us / SECOND
                self.process = self._setup.start()
            except Exception as error:
                self.loaded.set_exception(error)
                self._forward_calls(error)
                return
            self.loaded.set_result(None)
            with suppress(_WorkerClosed):
                while True:
                    for batch in self._group_into_batches(self._next_calls()):
                        self._run_batch(batch)
                    self._restart_if_needed()
            self.process.end()

    def _forward_calls(self, error: Exception) -> None:
        if self._fallback is not None:
            _log.error("failed to start the isolated model process", exc_info=error)
            while (call := self._calls.get()) is not None:
                self._fallback.put(call)

    def _next_calls(self) -> Sequence[_PredictionCall]:
        """Waits for the next batch of calls. Raises _WorkerClosed on shutdown."""
        calls, rows = list[_PredictionCall](), 0
        while not calls or (rows + 1 <= self._max_rows and not self._calls.empty()):
            call = self._calls.get()
            if call is None and calls:
                self.close()  # again, so that it takes effect once these calls are answered
                break
            if call is None:
                raise _WorkerClosed
            if call.scores.set_running_or_notify_cancel():
                calls.append(call)
                rows += len(call.matrix)
        return calls

    def _group_into_batches(
        self, calls: Sequence[_PredictionCall]
    ) -> Iterable[Sequence[_PredictionCall]]:
        """Groups calls into batches, separating health checks from requests.

        After a recent crash, each caller also gets a separate batch.
        """
        separate_callers = self._quarantine.has_recent_exit(time.monotonic())
        batches = defaultdict[int | None, list[_PredictionCall]](list)
        for call in calls:
            batches[call.caller if separate_callers or call.caller is None else 0].append(call)
        return batches.values()

    def _run_batch(self, calls: Sequence[_PredictionCall]) -> None:
        if not (calls := _drop_expired(calls)):
            return
        matrices = [call.matrix for call in calls]
        try:
            scores, seconds = self._predict_timed(
                np.concatenate(matrices) if len(calls) > 1 else matrices[0]
            )
        except Exception as error:
            self._handle_failure(calls, error)
            return
        ends = np.cumsum([len(matrix) for matrix in matrices])
        for call, call_scores in zip(calls, np.split(scores, ends[:-1]), strict=True):
            call.seconds = seconds
            call.scores.set_result(call_scores)

    def _handle_failure(self, calls: Sequence[_PredictionCall], error: Exception) -> None:
        """Fails a single call, or retries a batch's calls individually."""
        now = time.monotonic()
        if isinstance(error, ProcessEnded):
            self._quarantine.record_exit({c.caller for c in calls if c.caller is not None}, now)
        if len(calls) == 1 or not all(call.deadline.left() for call in calls):
            self._failures.append((now, str(error).partition("\n")[0]))
        if len(calls) == 1:
            calls[0].scores.set_exception(error)
            return
        for call in calls:
            self._run_batch([call])

    def _predict_timed(self, matrix: Matrix) -> tuple[Floats, float]:
        """Runs the model and returns its scores and the elapsed seconds."""
        self._restart_if_needed()
        start_time, start_cpu_ns = time.perf_counter(), thread_time_ns() + self.process.cpu_ns
        try:
            scores = self.process.predict(matrix)
        except ProcessEnded as error:
            self._restart_reason = str(error)
            raise
        seconds = time.perf_counter() - start_time
        self.cpu_ns += thread_time_ns() + self.process.cpu_ns - start_cpu_ns
        scale_factor = self._batch_seconds / seconds
        self._max_rows = min(_MAX_BATCH_ROWS, scale_factor * len(matrix))
        if self.process.exceeds_memory_limit():
            self._restart_reason = "the process exceeded its memory limit"
        answer = self._setup.answer
        expected_shape = answer.shape(len(matrix)) if answer else scores.shape
        if scores.shape != expected_shape:
            message = f"predict returned shape {scores.shape}, expected {expected_shape}"
            if scores.shape[:1] != expected_shape[:1]:
                message += ": return one prediction per row, without dropping or repeating rows"
            raise CodeFailed(message)
        return scores, seconds

    def _restart_if_needed(self) -> None:
        """Restarts the process if it has exited or exceeded a limit."""
        if not self._restart_reason:
            return
        _log.warning("restarting the model process: %s", self._restart_reason)
        self.process.end()
        try:
            self.process = self._setup.start()
            self._restart_reason = ""
        except Exception:
            _log.exception("failed to restart the model process")


def _drop_expired(calls: Sequence[_PredictionCall]) -> list[_PredictionCall]:
    """Fails calls whose deadline has passed, and returns the rest."""
    live_calls = []
    for call in calls:
        if call.deadline.left():
            live_calls.append(call)
        else:
            call.scores.set_exception(_deadline_error())
    return live_calls


def _deadline_error() -> DeadlinePassed:
    return DeadlinePassed(
        "the model did not respond before the request deadline",
        "Increase the timeout, or send fewer rows per request.",
    )


@contextmanager
def temporary_model_folder() -> Iterator[str]:
    """Yields a temporary folder, after removing those left behind by killed processes."""
    for leftover in Path(gettempdir()).glob(f"{_FOLDER_PREFIX}*"):
        # Other programs write to this folder too, so a similar name proves nothing.
        owner = _FOLDER_NAME.fullmatch(leftover.name)
        if owner and not psutil.pid_exists(int(owner["pid"])):
            shutil.rmtree(leftover, ignore_errors=True)
    with TemporaryDirectory(
        prefix=f"{_FOLDER_PREFIX}{os.getpid()}-", ignore_cleanup_errors=True
    ) as path:
        yield path


class _WorkerClosed(Exception):
    """Raised to stop the worker thread when the runtime is closed."""
