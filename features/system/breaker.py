"""A circuit breaker that fails fast while a server is down."""

from __future__ import annotations

import threading
from collections.abc import Callable

from tondo.features.durations import FOREVER, SECOND
from tondo.features.errors import DeadlinePassed, TondoError, Unavailable
from tondo.features.system.clock import Clock

BackgroundTask = Callable[[], None]

_HISTORY_MASK = (1 << 32) - 1
_BAD_CALL_THRESHOLD = 16
_SLOW_CALLS_ERROR = Unavailable(
    "several calls took too long", "Check whether the server is overloaded."
)


def run_in_thread(function: BackgroundTask) -> None:
    """Runs a function in a new daemon thread."""
    threading.Thread(target=function, daemon=True).start()


def is_unavailable(error: BaseException) -> bool:
    """Whether an error indicates that the store is unavailable."""
    return isinstance(error, Unavailable)


class Breaker:
    """A circuit breaker. While it is open, calls fail immediately with the last error.

    It opens after ``failures`` consecutive failures, or when half of the last 32 calls failed or
    took at least ``slow_us``. While it is open, one call every ``pause_us`` also runs in the
    background as a probe. It closes after ``probes`` consecutive successful probes.

    It also opens when failed calls have taken a total of ``patience_us`` since the last success.
    That may be transient, so the next call probes immediately and a single success closes it.
    """

    def __init__(
        self,
        clock: Clock,
        *,
        failures: int = 1,
        slow_us: int = FOREVER,
        patience_us: int = SECOND // 2,
        pause_us: int = SECOND,
        probes: int = 1,
        is_failure: Callable[[BaseException], bool] = is_unavailable,
        beside: Callable[[BackgroundTask], None] = run_in_thread,
    ) -> None:
        self._clock = clock
        self._max_failures = failures
        self._slow_threshold_us = slow_us
        self._max_lost_us = patience_us
        self._probe_interval_us = pause_us
        self._required_probes = probes
        self._is_failure = is_failure
        self._run_in_background = beside
        self._consecutive_failures = self._lost_us = self._successful_probes = 0
        self._last_probe_time = self._last_success_time = 0
        self._bad_call_bits = (
            0  # one bit for each of the last 32 calls, set if it failed or was slow
        )
        self._last_failure: BaseException = _SLOW_CALLS_ERROR
        self._lock = threading.Lock()
        self.is_open = False

    @property
    def is_clean(self) -> bool:
        """Whether none of the last 32 calls failed or was slow."""
        return not self.is_open and self._bad_call_bits == 0

    def call[Result](self, work: Callable[[], Result], slow_us: int = 0) -> Result:
        """Calls ``work`` and returns its result. Raises Unavailable if the breaker is open.

        ``slow_us`` overrides the slow-call threshold for this call.
        """
        threshold_us = slow_us or self._slow_threshold_us
        if not self.is_open:
            return self._run_and_record(work, threshold_us)
        if self._claim_probe():
            self._run_in_background(lambda: self._probe(work, threshold_us))
        raise _as_unavailable(self._last_failure)

    def note(self, failure: BaseException | None, elapsed_us: int, slow_us: int = 0) -> None:
        """Records a call's outcome. ``call`` does this automatically."""
        # A caller's missed deadline is not a failure of the server, but the lost time counts.
        missed_deadline = isinstance(failure, DeadlinePassed)
        is_bad = elapsed_us >= (slow_us or self._slow_threshold_us) or (
            failure is not None and not missed_deadline
        )
        now = self._clock.now()
        with self._lock:
            self._bad_call_bits = (self._bad_call_bits << 1 | is_bad) & _HISTORY_MASK
            if failure is None:
                self._consecutive_failures = self._lost_us = 0
                self._last_success_time = now
                self._last_failure = _SLOW_CALLS_ERROR if is_bad else self._last_failure
            else:
                self._consecutive_failures += not missed_deadline
                self._lost_us += max(min(elapsed_us, now - self._last_success_time), 0)
                self._last_failure = failure
            if self.is_open:
                self._successful_probes = (
                    0 if is_bad or missed_deadline else self._successful_probes + 1
                )
                if self._successful_probes >= self._required_probes:
                    self.is_open, self._bad_call_bits = False, 0
            elif self._should_open():
                self.is_open, self._successful_probes, self._last_probe_time = True, 0, now
            elif self._lost_us >= self._max_lost_us:
                self.is_open, self._successful_probes = True, self._required_probes - 1
                self._last_probe_time = now - self._probe_interval_us

    def _run_and_record[Result](self, work: Callable[[], Result], threshold_us: int) -> Result:
        start, failure, was_open = self._clock.now(), None, self.is_open
        try:
            return work()
        except Exception as error:
            failure = error if self._is_failure(error) else None
            raise
        finally:
            # Concurrent calls fail together. Only probes say anything new once the breaker is open.
            if was_open or not self.is_open:
                self.note(failure, self._clock.now() - start, threshold_us)

    def _should_open(self) -> bool:
        is_failing = self._consecutive_failures >= self._max_failures
        return is_failing or self._bad_call_bits.bit_count() >= _BAD_CALL_THRESHOLD

    def _probe(self, work: Callable[[], object], threshold_us: int) -> None:
        try:
            self._run_and_record(work, threshold_us)
        except Exception:
            return  # the outcome is recorded, and no caller waits for it

    def _claim_probe(self) -> bool:
        """Claims the next probe if one is due. Returns True if the caller must run it."""
        now = self._clock.now()
        with self._lock:
            is_due = not 0 <= now - self._last_probe_time < self._probe_interval_us
            if is_due:
                self._last_probe_time = now
        return is_due


def _as_unavailable(failure: BaseException) -> Unavailable:
    """Converts the last failure to Unavailable, omitting an unexpected exception's message."""
    if isinstance(failure, TondoError):
        return Unavailable(failure.what, failure.hint)
    return Unavailable("several calls failed", "See the log for details.")
