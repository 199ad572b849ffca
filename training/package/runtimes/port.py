"""The interface of runtimes."""

from __future__ import annotations

from time import perf_counter
from typing import Protocol

from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix


class Runtime(Protocol):
    """A loaded model. Thread-safe; it computes in the calling thread, unless it ``is_apart``."""

    is_apart: bool = False
    """Whether it has a process of its own, for whose answer the calling thread waits."""

    def predict(self, matrix: Matrix) -> Floats:
        """The scores of rows, in the shape of the model's ``Answer``: (rows,) or (rows, parts)."""
        ...

    def check(self, matrix: Matrix) -> float:
        """Scores rows; returns the seconds that this took, without waiting for other requests."""
        started = perf_counter()
        self.predict(matrix)
        return perf_counter() - started

    def own_bytes(self) -> int:
        """The memory of its own process, if it has one."""
        return 0

    def trouble(self) -> str:
        """Why its owner should look at it, although it answers; "" if there is nothing."""
        return ""

    def close(self) -> None:
        """Frees the model, which cannot predict afterwards."""
        self.__dict__.clear()


class OrderedRuntime(Runtime):
    """Another runtime with its quantiles in the order of their levels, so that none cross."""

    def __init__(self, runtime: Runtime, answer: Answer) -> None:
        self.unordered = runtime
        self._answer = answer
        self.is_apart = runtime.is_apart

    def predict(self, matrix: Matrix) -> Floats:
        return self._answer.in_order(self.unordered.predict(matrix))

    def check(self, matrix: Matrix) -> float:
        return self.unordered.check(matrix)

    def own_bytes(self) -> int:
        return self.unordered.own_bytes()

    def trouble(self) -> str:
        return self.unordered.trouble()
