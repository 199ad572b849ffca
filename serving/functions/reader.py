"""Reads the features of one model or feature service with a replica's function processes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from time import monotonic
from typing import Any

from tondo.features.online.blocks import ServedBlock
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.function_calls import CallBatch, Failures
from tondo.serving.functions.failure_log import WINDOW_S, FailureLog
from tondo.serving.functions.host import FunctionHost


class FunctionReader:
    """Keeps the functions of a reader running, and attributes their failures to ``resource``.

    While ``is_erasing`` returns True, the messages of exceptions are not logged.
    """

    def __init__(
        self,
        reader: FeatureReader,
        host: FunctionHost,
        resource: str,
        is_erasing: Callable[[], bool],
    ) -> None:
        self._reader, self._host, self._is_erasing = reader, host, is_erasing
        self._functions = {function: host.get(function) for function in reader.functions}
        self._failure_log = FailureLog(resource)

    def read(self, rows: Sequence[dict[str, object]], q: Sequence[int]) -> ServedBlock:
        """Returns each row's features as of its timestamp in ``q`` (UTC µs)."""
        return self._reader.read(rows, q, self)

    def read_ready(self, rows: list[Any], query_time: int) -> ServedBlock | Collection[int]:
        """Like ``FeatureReader.read_ready``."""
        return self._reader.read_ready(rows, query_time)

    def submit(self, batch: CallBatch) -> None:
        """Queues a request's calls of one function."""
        self._functions[batch.function].submit(batch)

    def report(self, failures: Failures) -> None:
        """Counts and logs the failed calls of the current request."""
        for (name, kind), calls in failures.items():
            self._host.failures[kind] += len(calls)
            self._failure_log.record(name, calls, hides_values=self._is_erasing())

    def start(self) -> None:
        """Starts the functions that are not running, in the background."""
        for hosted in self._functions.values():
            hosted.pool.start()

    def load(self) -> None:
        """Waits until each function has loaded or failed to load."""
        self.start()
        for hosted in self._functions.values():
            hosted.pool.wait_until_started()

    def load_error(self) -> Exception | None:
        """Returns the reason that a function cannot run, and retries it in the background."""
        for hosted in self._functions.values():
            if (error := hosted.pool.load_error) is not None:
                self.start()
                return error
        return None

    def health_warning(self) -> str:
        """Summarizes recent failures and memory leaks, or returns "" if there were none."""
        leaks = (
            f"function {function.spec.name!r} was restarted because its memory use keeps growing"
            for function, hosted in self._functions.items()
            if monotonic() - hosted.recycled_at < WINDOW_S
        )
        return "; ".join(filter(None, (self._failure_log.summary(), *leaks)))
