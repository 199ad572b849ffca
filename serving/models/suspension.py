"""A model circuit breaker that is tripped by health checks rather than by client requests.

Failed or slow requests may be the client's fault, so they only trigger a health check. The check
scores the model's sample row, and its result suspends or resumes the model.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from functools import partial
from time import perf_counter, perf_counter_ns

from tondo.features.durations import SECOND
from tondo.features.errors import DeadlinePassed, TondoError, Unavailable
from tondo.features.system.breaker import run_in_thread
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import current_deadline
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.errors import ModelHung, ModelQueueFull
from tondo.serving.inputs.policy import Policies, ServingPolicy
from tondo.serving.models.model import HealthProbe

_LAST_5_MASK, _LAST_32_MASK = (1 << 5) - 1, (1 << 32) - 1
_BAD_CALL_THRESHOLD = 16
_CHECKS_TO_RESUME = 3
_DEFAULT_POLICY = ServingPolicy("")
_log = logging.getLogger("tondo.serving")


class ModelCircuitBreaker:
    """Routes model calls through a circuit breaker that suspends broken models.

    A model is tracked from its first failed or slow call until 32 consecutive calls succeed in
    time. If a model hangs or has no health check, request failures alone can suspend it.
    """

    def __init__(self, clock: Clock, policies: Policies) -> None:
        self._clock = clock
        self._policies = policies
        self._health_by_model: dict[str, _ModelHealth] = {}

    def with_policies(
        self, policies: Policies, is_unchanged: Callable[[str], bool]
    ) -> ModelCircuitBreaker:
        """Returns a copy with new policies that retains the history of unchanged models."""
        breaker = ModelCircuitBreaker(self._clock, policies)
        breaker._health_by_model = {
            n: health for n, health in [*self._health_by_model.items()] if is_unchanged(n)
        }
        return breaker

    def call[T](
        self, name: str, check: HealthProbe | None, work: Callable[..., T], *arguments: object
    ) -> T:
        """Calls a model. Raises Unavailable immediately if the model is suspended."""
        health = self._health_by_model.get(name)
        if health is not None:
            return self._call_and_record(health, check, partial(work, *arguments))
        try:
            return work(*arguments)
        except Exception as error:
            if _may_be_model_fault(error, check):
                self._get_health(name).note(is_bad=True)
            raise

    def record_latency(self, name: str, latency_us: int) -> None:
        """Records a call's latency, and starts tracking the model if the call was too slow."""
        if name not in self._health_by_model and latency_us >= self._slow_threshold_us(name):
            self._get_health(name).note(is_bad=True)

    def _call_and_record[T](
        self, health: _ModelHealth, check: HealthProbe | None, function: Callable[[], T]
    ) -> T:
        name = health.name
        if health.is_suspended:
            health.start_check(check or partial(_time_call, function), self._budget_us(name))
            raise Unavailable(
                f"model {name!r} is suspended: {health.reason}",
                "The model is rechecked every second. To see the error, run: tondo logs",
            )
        slow_threshold_us, start_ns, is_bad = (
            self._slow_threshold_us(name),
            perf_counter_ns(),
            False,
        )
        is_overload = is_hung = False
        try:
            return function()
        except Exception as error:
            is_bad = _may_be_model_fault(error, check)
            is_overload = isinstance(error, ModelQueueFull)  # says nothing about the model's health
            is_hung = isinstance(error, ModelHung)
            raise
        finally:
            is_suspect = not is_overload and health.note(
                is_bad or perf_counter_ns() - start_ns >= slow_threshold_us * 1_000
            )
            if is_suspect and is_hung:  # a health check bypasses the queue, and may hang too
                health.suspend("it has stopped responding")
            elif is_suspect and check is None:
                health.suspend("predictions failed repeatedly")
            elif is_suspect and check is not None:
                health.start_check(check, self._budget_us(name))
            elif health.is_clean:
                self._health_by_model.pop(name, None)

    def _budget_us(self, name: str) -> int:
        return (
            self._policies.get(name) or self._policies.get(strip_arm_suffix(name), _DEFAULT_POLICY)
        ).budget_us

    def _slow_threshold_us(self, name: str) -> int:
        """Returns the slow-call threshold: the longer of the model and request timeouts."""
        return max(self._budget_us(name), current_deadline().left())

    def _get_health(self, name: str) -> _ModelHealth:
        return self._health_by_model.setdefault(name, _ModelHealth(name, self._clock))


class _ModelHealth:
    """A model's recent call outcomes and health check results."""

    def __init__(self, name: str, clock: Clock) -> None:
        self.name = name
        self.is_suspended = False
        self.reason = ""
        self._clock = clock
        self._lock = threading.Lock()
        self._bad_call_bits = (
            0  # one bit for each of the last 32 calls, set if it failed or was late
        )
        self._is_checking = False
        self._checked_at = self._passed_check_count = 0

    @property
    def is_clean(self) -> bool:
        return not (self._bad_call_bits or self.is_suspended or self._is_checking)

    def note(self, is_bad: bool) -> bool:
        """Records a call's outcome and returns whether the failure threshold was reached.

        The threshold is five consecutive failed or slow calls, or half of the last 32.
        """
        with self._lock:
            bad_call_bits = self._bad_call_bits = (
                self._bad_call_bits << 1 | is_bad
            ) & _LAST_32_MASK
        return is_bad and (
            bad_call_bits & _LAST_5_MASK == _LAST_5_MASK
            or bad_call_bits.bit_count() >= _BAD_CALL_THRESHOLD
        )

    def suspend(self, reason: str) -> None:
        if not self.is_suspended:
            _log.error("model suspended: %s", reason, extra={"model": self.name})
        self._passed_check_count, self._checked_at = 0, self._clock.now()
        self.reason, self.is_suspended = reason, True

    def start_check(self, check: HealthProbe, budget_us: int) -> None:
        """Starts a background health check unless one is already running.

        A suspended model is checked at most once per second.
        """
        now = self._clock.now()
        with self._lock:
            if self._is_checking or (self.is_suspended and 0 <= now - self._checked_at < SECOND):
                return
            self._is_checking, self._checked_at = True, now
        run_in_thread(partial(self._run_health_check, check, budget_us))

    def _run_health_check(self, check: HealthProbe, budget_us: int) -> None:
        try:
            # Other threads can delay one attempt, but hardly two.
            if all(check() * SECOND >= budget_us for _ in range(2)):
                self.suspend("the health check on its sample row exceeded the deadline")
            else:
                self._record_success()
        except Exception as error:
            if not self.is_suspended:
                _log.error("model check failed", exc_info=error, extra={"model": self.name})
            self.suspend("the health check on its sample row failed")
        finally:
            self._is_checking = False

    def _record_success(self) -> None:
        with self._lock:
            self._passed_check_count += 1
            if not self.is_suspended or self._passed_check_count >= _CHECKS_TO_RESUME:
                self.is_suspended, self._bad_call_bits = False, 0


def _may_be_model_fault(error: Exception, check: HealthProbe | None) -> bool:
    """Whether an error may be the model's fault, rather than the request's or a store's.

    A timeout counts only if a health check can distinguish a hung model from a short client
    deadline.
    """
    if isinstance(error, DeadlinePassed):
        return check is not None
    return isinstance(error, ModelHung) or not isinstance(error, TondoError)


def _time_call(function: Callable[[], object]) -> float:
    start_time = perf_counter()
    function()
    return perf_counter() - start_time
