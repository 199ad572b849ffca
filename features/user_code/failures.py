"""The ways in which a Python function can fail: for one row, or altogether."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Literal

from tondo.features.errors import Unavailable, ValueStateError

FailureKind = Literal["exception", "type", "timeout", "memory", "crash", "unavailable"]
"""A failed import is "unavailable": a fault of the environment, and not of the row."""
FailureExamples = dict[str, str]
"""One failure with its traceback, by the name of the function."""
_examples: ContextVar[FailureExamples | None] = ContextVar("failure_examples", default=None)


@dataclass(frozen=True, slots=True)
class RowFailure:
    """The reason why a function has no result for a row.

    Attributes:
        message: For example, "function parse raised ValueError: too short".
        traceback: Empty unless it is one of the first exceptions of a batch.
    """

    message: str
    traceback: str = ""
    kind: FailureKind = "exception"

    def __str__(self) -> str:
        return f"{self.message}\n{self.traceback}".rstrip()

    @property
    def ended_process(self) -> bool:
        """Whether the function hung, crashed or ran out of memory."""
        return self.kind in ("timeout", "memory", "crash")


class FunctionFailed(ValueStateError):
    """A function failed for one row."""

    def __init__(self, failure: RowFailure) -> None:
        super().__init__(failure.message)
        self.failure, self.args = failure, (failure,)


class FunctionUnavailable(Unavailable):
    """A function cannot run at all. This must never be stored or cached as a value."""


class TooManyFailures(FunctionUnavailable):
    """Finding the failing rows of a call became too expensive. Fewer rows may still succeed."""


@contextmanager
def collect_failures(examples: FailureExamples | None = None) -> Iterator[FailureExamples]:
    """Records the first failure of each function that this thread calls inside the block."""
    examples = {} if examples is None else examples
    token = _examples.set(examples)
    try:
        yield examples
    finally:
        _examples.reset(token)
        for name, example in examples.items():
            record_failure(name, example)


def record_failure(function_name: str, failure: RowFailure | str) -> None:
    """Passes a failure to the enclosing ``collect_failures``, if there is one."""
    if (examples := _examples.get()) is not None and function_name not in examples:
        examples[function_name] = str(failure)
