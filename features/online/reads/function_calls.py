"""Collects the Python function calls of one online read, so that they share round trips.

A row is evaluated as usual, except that a call without a result is recorded and counts as an error.
The recorded calls of all rows are sent together, and rows are evaluated again as results arrive.
So only the branches that a row takes are called, and equal calls are made once.
"""

from __future__ import annotations

import logging
from array import array
from collections.abc import Callable, Hashable, Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Literal, NoReturn, Protocol

from tondo.features.durations import SECOND
from tondo.features.errors import ValueStateError
from tondo.features.online.reads.read_functions import TypedFunction
from tondo.features.system import fibers
from tondo.features.system.deadline import current_deadline
from tondo.features.user_code.calls import ROW_RESOLVER, call_rows
from tondo.features.user_code.failures import FailureKind, FunctionUnavailable, RowFailure
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_WAIT_FRACTION = 0.8
"""The share of its remaining time that a request waits. The rest is for the store and the model."""
_FIRST_POLL_S, _MAX_POLL_S = 0.01, 0.1
"""How often partial results are used, so that a slow call does not hold up unrelated ones."""
_log = logging.getLogger("tondo.features")


@dataclass(frozen=True, slots=True)
class CallFailure:
    """The reason that a call has no result."""

    kind: FailureKind | Literal["overload"]
    message: str
    traceback: str = ""


Arguments = Sequence[Any]
Outcome = Sequence[Any] | CallFailure
"""A value for each of a function's results, or the reason that there are none."""
Failures = dict[tuple[str, str], list[CallFailure]]
"""Failed calls by function name and kind of failure."""
_CallKey = tuple[TypedFunction, Hashable]
_TOO_LATE = CallFailure("timeout", "no result before the request deadline")


@dataclass(slots=True, eq=False)
class CallBatch:
    """One request's calls of a function. Another thread may fill in ``outcomes``, by row index."""

    function: TypedFunction
    rows: Sequence[Arguments]
    outcomes: dict[int, Outcome] = field(default_factory=dict)
    finished: Future[None] = field(default_factory=Future)
    is_abandoned: bool = False
    caller: int = 0

    def needs(self, index: int) -> bool:
        """Whether the request still waits for a row."""
        return not self.is_abandoned and index not in self.outcomes

    def resolve(self, index: int, outcome: Outcome) -> None:
        """Sets a row's outcome, unless it has one. Concurrent callers must hold a lock."""
        if index not in self.outcomes:
            self.outcomes[index] = outcome
            if len(self.outcomes) == len(self.rows):
                self.finished.set_result(None)

    def fail(self, failure: CallFailure) -> None:
        """Fails all rows that have no outcome."""
        for index in range(len(self.rows)):
            self.resolve(index, failure)


class FunctionRunner(Protocol):
    """Runs the functions of online reads."""

    def submit(self, batch: CallBatch) -> None:
        """Starts the calls. Failures become outcomes, and are not raised."""
        ...

    def report(self, failures: Failures) -> None:
        """Records the failed calls of one read."""
        ...


@dataclass(frozen=True, slots=True)
class BlockingRunner:
    """Runs a feature service's functions while the caller waits. Not for event loops."""

    service: str

    def submit(self, batch: CallBatch) -> None:
        """Makes the calls."""
        try:
            for index, result in enumerate(call_rows(*batch.function, batch.rows)):
                batch.resolve(index, to_outcome(result))
        except FunctionUnavailable as error:
            batch.fail(CallFailure("unavailable", str(error)))

    def report(self, failures: Failures) -> None:
        """Logs the first failure of each function."""
        context = {"resource": f"FeatureService/{self.service}"}
        for (name, _), (failure, *_) in failures.items():
            details = failure.traceback or failure.message
            _log.warning("function %r failed: %s", name, details, extra=context)


def to_outcome(result: Sequence[Any] | RowFailure) -> Outcome:
    """Converts a function process's result for one row."""
    if isinstance(result, RowFailure):
        return CallFailure(result.kind, result.message, result.traceback)
    return result


def arguments_key(arguments: Arguments) -> Hashable:
    """Identifies arguments. Unlike ``==``, it tells -0.0 from 0.0, and matches NaN with itself."""
    return tuple(map(_value_key, arguments))


def _value_key(value: Any) -> Hashable:
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, list) and {*map(type, value)} == {float}:
        return array("d", value).tobytes()  # far faster than formatting an embedding
    return repr(value)


class _CallNeeded(Exception):
    """Ends a read that must not wait."""


def try_without_calls[T](read: Callable[[], T]) -> T | None:
    """Returns the result of ``read``, or None as soon as it calls a function."""

    def refuse(*call: object) -> NoReturn:
        raise _CallNeeded

    token = ROW_RESOLVER.set(refuse)
    try:
        return read()
    except _CallNeeded:
        return None
    finally:
        ROW_RESOLVER.reset(token)


class ReadCalls:
    """A context manager within which row expressions get their function results from ``runner``."""

    def __init__(self, runner: FunctionRunner) -> None:
        self._runner = runner
        self._outcomes: dict[_CallKey, Outcome] = {}
        self._unsent: dict[TypedFunction, dict[Hashable, Arguments]] = {}
        self._in_flight: dict[_CallKey, tuple[CallBatch, int]] = {}
        self._missing: list[_CallKey] = []

    def __enter__(self) -> ReadCalls:
        self._token = ROW_RESOLVER.set(self._resolve)
        return self

    def __exit__(self, *details: object) -> None:
        ROW_RESOLVER.reset(self._token)
        self._abandon()
        failures: Failures = {}
        for (function, _), outcome in self._outcomes.items():
            if isinstance(outcome, CallFailure):
                failures.setdefault((function.spec.name, outcome.kind), []).append(outcome)
        if failures:
            self._runner.report(failures)

    def map[T](self, evaluate: Callable[..., T], *columns: Iterable[Any]) -> list[T]:
        """Like ``map``, but repeats each evaluation until all of its calls have an outcome."""
        rows = [*zip(*columns, strict=True)]
        results: list[Any] = [None] * len(rows)
        missing_by_row: dict[int, list[_CallKey]] = {}
        ready_rows: Iterable[int] = range(len(rows))
        started_at, give_up_at = monotonic(), 0.0
        self._unsent.clear()
        while True:
            for index in ready_rows:
                self._missing = missing_by_row[index] = []
                results[index] = evaluate(*rows[index])
                if not self._missing:
                    del missing_by_row[index]
            if not missing_by_row:
                return results
            # Counted from the start, which leaves time to evaluate the rows once more.
            give_up_at = give_up_at or (
                started_at + _WAIT_FRACTION * current_deadline().left() / SECOND
            )
            self._send(is_too_late=monotonic() >= give_up_at)
            self._wait(give_up_at)
            resolved = self._outcomes.keys()
            ready_rows = [i for i, keys in missing_by_row.items() if not resolved.isdisjoint(keys)]

    def _resolve(
        self, spec: FunctionSpec, dtypes: Sequence[DType], arguments: Arguments
    ) -> Sequence[Any]:
        key = TypedFunction(spec, tuple(dtypes)), arguments_key(arguments)
        outcome = self._outcomes.get(key)
        if outcome is None:
            self._missing.append(key)
            if key not in self._in_flight:
                self._unsent.setdefault(key[0], {})[key[1]] = arguments
        elif not isinstance(outcome, CallFailure):
            return outcome
        raise ValueStateError(f"function {spec.name!r} has no result", "Run: tondo logs")

    def _send(self, *, is_too_late: bool) -> None:
        for function, rows in self._unsent.items():
            batch = CallBatch(function, [*rows.values()])
            for index, key in enumerate(rows):
                self._in_flight[function, key] = batch, index
            if not is_too_late:
                self._runner.submit(batch)
        self._unsent.clear()

    def _wait(self, give_up_at: float) -> None:
        """Waits until at least one more call has an outcome."""
        batches = {batch for batch, _ in self._in_flight.values()}
        count, poll_s = len(self._in_flight), _FIRST_POLL_S
        while len(self._in_flight) == count:
            poll_at = min(monotonic() + poll_s, give_up_at)
            for batch in batches:
                _wait_for_batch(batch, poll_at)
            for key, (batch, index) in [*self._in_flight.items()]:
                if index in batch.outcomes:
                    self._outcomes[key] = batch.outcomes[index]
                    del self._in_flight[key]
            if monotonic() >= give_up_at:
                self._abandon()
            poll_s = min(2 * poll_s, _MAX_POLL_S)

    def _abandon(self) -> None:
        for key, (batch, _) in self._in_flight.items():
            batch.is_abandoned, self._outcomes[key] = True, _TOO_LATE
        self._in_flight.clear()


def _wait_for_batch(batch: CallBatch, until: float) -> None:
    if (now := monotonic()) >= until:
        return
    with suppress(TimeoutError):
        fibers.wait_for_thread(batch.finished, until - now)
    if not fibers.can_wait():
        current_deadline().exclude_wait(int((monotonic() - now) * 1e9))
