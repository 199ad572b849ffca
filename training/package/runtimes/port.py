"""The interface that all model runtimes implement."""

from __future__ import annotations

import sys
from time import perf_counter, thread_time_ns
from typing import Protocol

from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix


class Runtime(Protocol):
    """A loaded, thread-safe model. Runs in the calling thread unless ``is_apart`` is set."""

    is_apart: bool = False
    """Whether the model runs in a separate process while the calling thread waits."""
    has_independent_rows: bool = False
    """Whether a row's score is known not to depend on the other rows of its matrix."""
    rows_per_call: int = sys.maxsize
    """The most rows that the library scores at a time. It can change the last digits of scores."""

    def predict(self, matrix: Matrix) -> Floats:
        """Scores a batch and returns an array of shape (rows,) or (rows, outputs)."""
        ...

    def check(self, matrix: Matrix) -> float:
        """Scores rows and returns the elapsed seconds, excluding time spent in a queue."""
        start_time = perf_counter()
        self.predict(matrix)
        return perf_counter() - start_time

    def cpu_time_ns(self) -> int:
        """Reads a clock that advances by the CPU time of this thread's calls, wherever they run."""
        return thread_time_ns()

    def load_parts(self) -> None:
        """Loads what would otherwise be loaded when a row needs it."""
        return

    def process_memory_bytes(self) -> int:
        """Returns the memory used by the model's dedicated process, or 0 if it has none."""
        return 0

    def health_warning(self) -> str:
        """Describes a non-fatal problem with the model, or returns "" if it is healthy."""
        return ""

    def close(self) -> None:
        """Releases the model. The runtime cannot be used afterward."""
        self.__dict__.clear()


class SortedQuantilesRuntime(Runtime):
    """Wraps a runtime and sorts its predicted quantiles so that they do not cross."""

    def __init__(self, runtime: Runtime, answer: Answer) -> None:
        self.unordered = runtime
        self._answer = answer
        self.is_apart = runtime.is_apart
        self.has_independent_rows = runtime.has_independent_rows
        self.rows_per_call = runtime.rows_per_call

    def predict(self, matrix: Matrix) -> Floats:
        return self._answer.sort_quantiles(self.unordered.predict(matrix))

    def check(self, matrix: Matrix) -> float:
        return self.unordered.check(matrix)

    def cpu_time_ns(self) -> int:
        return self.unordered.cpu_time_ns()

    def process_memory_bytes(self) -> int:
        return self.unordered.process_memory_bytes()

    def health_warning(self) -> str:
        return self.unordered.health_warning()

    def load_parts(self) -> None:
        self.unordered.load_parts()


def with_sorted_quantiles(runtime: Runtime, answer: Answer) -> Runtime:
    """Wraps a runtime if it predicts several quantiles."""
    needs_sorting = answer.kind == "quantiles" and not answer.is_single
    return SortedQuantilesRuntime(runtime, answer) if needs_sorting else runtime
