"""Gives each request a deadline, and rejects requests that cannot finish in time."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from secrets import token_hex
from time import perf_counter_ns

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import BadInput, DeadlinePassed
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import Deadline, set_deadline
from tondo.features.system.request_caller import CURRENT_CALLER
from tondo.features.system.worker_pool import WorkerPool
from tondo.serving.admission.lane import Lane, OutcomeCounters
from tondo.serving.admission.shedding import (
    RANK_COUNT,
    TARGET_DELAY,
    LoopLag,
    Shedding,
    priority_rank,
)
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.errors import OverItsShare, Overloaded
from tondo.serving.inputs.body import MAX_BODY, body_too_large_error
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.predictor import Predictor
from tondo.serving.web.access import resource_from_path

_MAX_IN_FLIGHT = 512
_MAX_PER_MODEL = _MAX_IN_FLIGHT // 2
_SOFT_LIMIT = _MAX_IN_FLIGHT // 2
"""The number of requests that may be in flight regardless of their rank."""
_CHEAP_REQUEST_US = 1_000
"""The duration (µs) up to which a request is too cheap to need a cost estimate."""
_HARMLESS_WAIT = 0.1
"""The share of its deadline that a costly request may queue for before that is taken as overload.

A client with a fixed number of threads also keeps up a queue, but one that does not grow.
"""
_MAX_LANES = 20_000
_RETRY_HINT = "Try again after the number of seconds in Retry-After."
TIMEOUT = b"x-request-timeout-seconds"
DIRECT_HEADER = b":direct"
"""Marks requests that the front door cannot count. No HTTP client can send this header."""
_LENGTH_HEADER = b"content-length"
LONG = 32 * 1024 - 1
"""The body size (bytes) above which a request runs in a worker thread."""
_CANDIDATE_BYTES = 32
"""The size of a short row as JSON. A request with over 1,000 candidates is therefore long."""
_LONG_SIZE_BUCKET = LONG.bit_length()
_LONG_REQUEST_POOL = WorkerPool(2, "tondo:long", unpin_thread)


class Admitted(Deadline):
    """An admitted request, with its deadline and expected cost.

    The request counts as in flight only inside its ``with`` block. Upload time is excluded, because
    clients may be slow. While it is suspended, it counts against no limit and accrues no cost, so
    that a slow store does not cause other requests to be rejected.
    """

    __slots__ = (
        "_admission",
        "_arrived_at",
        "_elapsed_ns",
        "_expected",
        "_is_counted",
        "_is_suspended",
        "_lane",
        "_running_since",
        "_size",
    )

    def __init__(
        self,
        admission: Admission,
        clock: Clock,
        arrived_at: int,
        deadline: int,
        lane: Lane,
        size: int,
        expected_us: float,
    ) -> None:
        self._clock = clock
        self._arrived_at = arrived_at
        self.until = deadline
        self._admission = admission
        self._lane = lane
        self._size = size
        self._expected = expected_us
        self._elapsed_ns = self._running_since = 0
        self._is_counted = self._is_suspended = False

    def __enter__(self) -> Admitted:
        self._lane.busy += 1
        admission = self._admission
        admission.in_flight += 1
        admission.active += 1
        self._is_counted = True
        if self._size > _LONG_SIZE_BUCKET:
            admission.waiting_beside += self._expected
        else:
            admission.waiting += self._expected
        return self

    def __exit__(self, exc_type: object, *details: object) -> None:
        self.end(self._elapsed_ns // 1_000)
        if exc_type is None:
            self._count_answers(1)

    def count_in_flight(self, change: int) -> None:
        """Adds to the unfinished requests, for a group that this one stands for."""
        self._admission.in_flight += change

    def record_group(self, count: int, start_ns: int) -> int:
        """Records a group's work until now, and ``count`` answers. Returns the time (ns)."""
        lane, admission, end_ns = self._lane, self._admission, perf_counter_ns()
        BUSY_LOOP.record_work(start_ns, end_ns)
        took_us = (end_ns - start_ns) // 1_000
        lane.took += took_us
        lane.short, lane.short_us = lane.short + count, lane.short_us + took_us
        if not (admission.shedding.is_calm and admission.shedding_beside.is_calm):
            admission.spent(lane, took_us)
        if count:
            self._count_answers(count)
        return end_ns

    def _count_answers(self, count: int) -> None:
        outcomes, latency_us = self._lane.outcomes, self._clock.now() - self._arrived_at
        outcomes.answered += count
        outcomes.latencies[(latency_us * latency_us).bit_length()] += count
        if latency_us > self._lane.late_us:
            outcomes.late += count

    @property
    def tier(self) -> int:
        """The tier of the request's model."""
        return self._lane.tier

    def check_cost(self, length: int) -> Admitted:
        """Checks the request again with the real length of its body and the current load.

        Raises the same errors as ``Admission.enter``.
        """
        size, admission = length.bit_length(), self._admission
        if size != self._size or admission.active >= _SOFT_LIMIT:
            self._expected = admission.check_cost(self._lane, length, self.left())
            self._size = size
        return self

    @property
    def is_long(self) -> bool:
        """Whether the request is large enough to block the event loop."""
        return self._size > _LONG_SIZE_BUCKET

    async def run_when_loaded[T](self, predictor: Predictor, answer: Callable[[Predictor], T]) -> T:
        """Runs ``answer`` once the required models are in memory. Raises DeadlinePassed.

        Waiting for a model does not block other requests. Neither does a long request, which runs
        in a separate thread.
        """
        timed_call = partial(self.run_timed, answer=answer)
        if not self.is_long:
            return await predictor.answered(timed_call, None)
        return await predictor.answered(BUSY_LOOP.working_beside()(timed_call), _LONG_REQUEST_POOL)

    def run_timed[T](self, predictor: Predictor, answer: Callable[[Predictor], T]) -> T:
        """Runs ``answer`` and records its duration. Raises DeadlinePassed."""
        self.check()
        if predictor.may_wait:  # waiting for another process uses no CPU here, so it is not timed
            return answer(predictor)
        self._running_since = perf_counter_ns()
        try:
            return answer(predictor)
        finally:
            self._record_work()

    def _record_work(self) -> None:
        start_ns, end_ns = self._running_since, perf_counter_ns()
        self._elapsed_ns += end_ns - start_ns
        if self._size <= _LONG_SIZE_BUCKET:
            BUSY_LOOP.record_work(start_ns, end_ns)

    def charge(self, work_ns: int) -> None:
        self._lane.took += work_ns // 1_000

    def exclude_wait(self, wait_ns: int) -> None:
        self._running_since += wait_ns

    def on_suspend(self) -> None:
        if self._is_counted:
            self._record_work()
            self._is_suspended = True
            self._lane.busy -= 1
            self._admission.active -= 1
            self._admission.waiting -= self._expected

    def on_resume(self) -> None:
        self._running_since = perf_counter_ns()
        if self._is_suspended:
            self._is_suspended = False
            self._lane.busy += 1
            self._admission.active += 1
            self._admission.waiting += self._expected

    def end(self, took_us: int) -> None:
        """Finishes the request, and updates the cost estimate if the request ran."""
        if self._is_suspended:  # it was canceled
            self.on_resume()
        self._is_counted = False
        lane, admission, expected_us = self._lane, self._admission, self._expected
        lane.busy -= 1
        lane.took += took_us
        admission.in_flight -= 1
        admission.active -= 1
        if self._size > _LONG_SIZE_BUCKET:
            admission.waiting_beside -= expected_us
        else:
            admission.waiting -= expected_us
        if took_us > _CHEAP_REQUEST_US or (expected_us and took_us):
            lane.update_estimate(self._size, took_us)
        elif took_us:
            lane.short += 1
            lane.short_us += took_us
        if not (admission.shedding.is_calm and admission.shedding_beside.is_calm):
            admission.spent(lane, took_us)


class _DirectRequest(Admitted):
    """An admitted request that HAProxy cannot count, such as a gRPC or Ray handle call."""

    __slots__ = ()

    def __exit__(self, exc_type: object, *details: object) -> None:
        super().__exit__(exc_type, *details)
        if exc_type is None:
            self._lane.outcomes.direct_answered += 1


class Admission:
    """Decides from a request's headers whether to admit it.

    The fast path is one lookup and a few comparisons. The full capacity check runs only for large
    bodies or under high load. Long requests have a separate queue, so they cannot starve short
    ones. ``in_flight`` counts all unfinished requests, and ``active`` those that are not suspended.
    """

    def __init__(self, predictor: Predictor, clock: Clock) -> None:
        self._predictor = predictor
        self._clock = clock
        self._policies = predictor.policies
        self._lanes: dict[str, Lane] = {}
        self._lanes_by_path: dict[str, Lane] = {}
        self._outcomes: dict[str, OutcomeCounters] = {}
        self._active_lanes: set[str] = set()
        self._lag = LoopLag(self._record_lag)
        self._has_untimed_requests = False
        self._is_queue_draining = False
        self.shedding, self.shedding_beside = Shedding(), Shedding()
        self.replica = token_hex(8)
        self.in_flight = self.active = 0
        self.waiting = self.waiting_beside = 0.0

    async def admit(
        self, path: str, headers: Mapping[bytes, bytes], arrival_ns: int = 0
    ) -> Admitted:
        """Waits for any preceding long request's response to be sent, then calls ``enter``."""
        # Not in ``enter``: short requests that are answered at once never reach a model's process.
        set_caller(headers)
        if not BUSY_LOOP.is_stuck:
            return self.enter(path, headers, arrival_ns)
        lane, timeout = self._lane(path), headers.get(TIMEOUT)
        # A shorter timeout does not count, or one impatient client could get others refused.
        budget = max(lane.budget, 0 if timeout is None else _parse_timeout(timeout))
        await BUSY_LOOP.wait_until_unblocked(lane.tier, _HARMLESS_WAIT * budget * 1_000)
        try:
            return self.enter(path, headers, arrival_ns)
        except Overloaded:
            self._is_queue_draining = True
            raise

    def enter(self, path: str, headers: Mapping[bytes, bytes], arrival_ns: int = 0) -> Admitted:
        """Admits a request and sets its deadline, counted from ``arrival_ns`` if known.

        Raises TooLarge, Overloaded, or DeadlinePassed if the request allows too little time.
        """
        if self._policies is not self._predictor.policies:
            self._reset_lanes()
        lane = self._lanes_by_path.get(path) or self._lane(path)
        timeout, now = headers.get(TIMEOUT), self._clock.now()
        timeout_us = budget = lane.budget if timeout is None else _parse_timeout(timeout)
        if arrival_ns:
            budget -= (perf_counter_ns() - arrival_ns) // 1_000
        else:
            self._has_untimed_requests = True
        length = int(headers.get(_LENGTH_HEADER, 0))
        size = length.bit_length()
        expected_us = lane.costs[size] if length <= MAX_BODY else 0.0
        queued_us = self._queued_work(size)
        if (
            not self.shedding.is_calm
            or size > _LONG_SIZE_BUCKET
            or queued_us + expected_us > budget
            or self.active >= _SOFT_LIMIT
            or length > MAX_BODY
        ):
            waited_us = timeout_us - budget if arrival_ns else None
            try:
                self._check_capacity(lane, length, budget, now, waited_us)
            except Overloaded:
                BUSY_LOOP.refused += int(
                    lane.cost(size) * 1_000
                )  # another replica could have answered
                raise
            budget -= 0 if arrival_ns else self.shedding.wait  # it has already waited
        if not self._lag.is_watching:
            self._lag.schedule_measurement()
        deadline = now + budget
        kind = _DirectRequest if not arrival_ns and DIRECT_HEADER in headers else Admitted
        request = kind(self, self._clock, deadline - timeout_us, deadline, lane, size, expected_us)
        set_deadline(request)
        return request

    def check_cost(self, lane: Lane, length: int, remaining_us: int) -> float:
        """Returns a request's expected cost (µs). Raises if the request must be rejected."""
        size = length.bit_length()
        expected_us, queued_us = lane.costs[size], self._queued_work(size)
        if queued_us + expected_us > remaining_us or self.active >= _SOFT_LIMIT:
            self._check_capacity(lane, length, remaining_us, self._clock.now())
        return expected_us

    def weigh(self, model: str, body: bytes) -> int:
        """Returns the length that a body would have with a row for each candidate of its ``k``."""
        if len(body) > LONG or body.find(b'"k"') < 0:
            return len(body)
        if (count := self._predictor.candidate_count(model)) is None:
            return len(body)
        count += body.count(b",")  # for the items that it lists itself
        return max(len(body), min(count * _CANDIDATE_BYTES, MAX_BODY))

    def is_costly(self, path: str, length: int) -> bool:
        """Whether requests for this path with a body of this length usually take over 1 ms."""
        lane = self._lanes_by_path.get(path)
        return lane is None or lane.costs[length.bit_length()] > _CHEAP_REQUEST_US

    def failed(self, path: str, status: int, headers: Mapping[bytes, bytes]) -> None:
        """Records a failed request, unless the client caused the failure."""
        if self.is_at_fault(path, status, headers):
            outcomes = (self._lanes_by_path.get(path) or self._lane(path)).outcomes
            outcomes.failed += 1
            outcomes.direct_failed += DIRECT_HEADER in headers

    def is_at_fault(self, path: str, status: int, headers: Mapping[bytes, bytes]) -> bool:
        """Whether an error status counts as a server-side failure.

        Statuses 429 and 5xx count, except a 504 whose timeout was shorter than the latency SLO.
        """
        if status != 504 or (timeout := headers.get(TIMEOUT)) is None:
            return status == 429 or status >= 500
        return (
            _parse_timeout(timeout) >= (self._lanes_by_path.get(path) or self._lane(path)).late_us
        )

    def outcomes(self, *, is_direct: bool = False) -> dict[str, tuple[int, int, int]]:
        """Returns the successful, failed and late request counts of each model."""
        get_counts = OutcomeCounters.direct_counts if is_direct else OutcomeCounters.data
        return {model: get_counts(outcomes) for model, outcomes in list(self._outcomes.items())}

    def traffic(self) -> dict[str, tuple[int, dict[int, int]]]:
        """Returns each model's failure count and latency histogram."""
        return {m: (o.failed, dict(o.latencies)) for m, o in list(self._outcomes.items())}

    def busy(self) -> dict[str, int]:
        """Returns the time (µs) spent on each model since the policies last changed."""
        lanes = list(self._lanes.items())
        return {lane.name: lane.took for subject, lane in lanes if subject.startswith("models/")}

    def spent(self, lane: Lane, cost: int) -> None:
        """Charges processing time to a model. The heaviest consumers are shed first."""
        self._active_lanes.add(lane.name)
        lane.spend(cost, 1 / len(self._active_lanes), self._clock.now())

    def _queued_work(self, size: int) -> float:
        """Returns the queued work (µs) ahead of a request in the given size bucket."""
        return self.waiting if size <= _LONG_SIZE_BUCKET else self.waiting_beside

    def _check_capacity(
        self, lane: Lane, length: int, budget: int, now: int, waited_us: int | None = None
    ) -> None:
        """Rejects a request that is too large, exceeds capacity or would miss its deadline."""
        if length > MAX_BODY:
            raise body_too_large_error(length)
        size = length.bit_length()
        expected_us, queued_us = lane.costs[size], self._queued_work(size)
        if lane.busy >= _MAX_PER_MODEL:
            message = f"{lane.busy} requests for {lane.name} are already in flight"
            raise _with_retry_after(OverItsShare(message, _RETRY_HINT), queued_us)
        is_long = size > _LONG_SIZE_BUCKET
        rank = self._check_rank(lane, now, is_long, None if is_long else waited_us)
        delay_us = self.shedding.wait + queued_us
        if delay_us + expected_us <= budget:
            return
        if waited_us and budget < expected_us < waited_us and waited_us > TARGET_DELAY:
            raise DeadlinePassed(
                f"the request waited {waited_us / 1_000:.0f} ms for a busy replica, "
                "and can no longer meet its deadline",
                "Send fewer requests at once, or add replicas.",
            )
        if expected_us > budget or delay_us < TARGET_DELAY:
            lane.decay_estimate(size)
            raise DeadlinePassed(
                f"the request would take {(delay_us + expected_us) / 1_000:.1f} ms, but has only "
                f"{max(budget, 0) / 1_000:g} ms until its deadline",
                "Increase the timeout, or send fewer rows per request.",
            )
        # Less important requests are refused as long as this one is, if they are in its queue.
        (self.shedding_beside if is_long else self.shedding).close(rank, now)
        message = (
            f"the request would miss its deadline behind {delay_us / 1_000:.0f} ms of queued work"
        )
        raise _with_retry_after(Overloaded(message, _RETRY_HINT), delay_us)

    def _check_rank(self, lane: Lane, now: int, is_long: bool, waited_us: int | None) -> int:
        """Returns the next request's rank. Raises Overloaded if that rank is being shed."""
        shedding, long_shedding = self.shedding, self.shedding_beside
        rank = priority_rank(
            lane.tier, lane.is_over_share(1 / max(len(self._active_lanes), 1), now)
        )
        is_full = self.active >= _SOFT_LIMIT + _SOFT_LIMIT * (RANK_COUNT - rank) // RANK_COUNT
        if is_full:
            shedding.close(rank, now)
        active_shedder = shedding if is_full or not shedding.admits(rank, now, waited_us) else None
        if active_shedder is None and not long_shedding.admits(rank, now) and is_long:
            active_shedder = long_shedding
        if active_shedder is not None:
            message = f"the replica is overloaded and is rejecting tier {lane.tier} requests"
            raise _with_retry_after(
                Overloaded(message, _RETRY_HINT), active_shedder.time_until_open(rank, now)
            )
        if shedding.is_calm and long_shedding.is_calm:
            self._active_lanes.clear()
        return rank

    def _record_lag(self, lag_us: int) -> bool:
        """Records the event loop lag, capped at the longest time that a request waited.

        Lag indicates overload only if requests were waiting. Only HTTP requests have an arrival
        time, so other requests are assumed to have waited for the whole lag.
        """
        max_wait_us = BUSY_LOOP.take_max_wait() // 1_000
        if not self._has_untimed_requests:
            lag_us = min(lag_us, max_wait_us)
        self._has_untimed_requests = False
        BUSY_LOOP.lag_ns += lag_us * 1_000
        # Costly requests run one per turn of the loop, so their queue causes no lag. Refusals empty
        # it quickly, so it is no reason for more of them.
        queue_wait_us = 0 if self._is_queue_draining else BUSY_LOOP.overdue_wait_ns() // 1_000
        self._is_queue_draining = False
        self.shedding.record_wait(lag_us, self._clock.now(), queue_wait_us)
        return max(lag_us, queue_wait_us) > TARGET_DELAY

    def _reset_lanes(self) -> None:
        self._policies = self._predictor.policies
        self._lanes_by_path, self._lanes = {}, {}

    def _lane(self, path: str) -> Lane:
        """Returns the lane for a path's model or feature service, creating it if needed."""
        if len(self._lanes_by_path) >= _MAX_LANES:
            self._reset_lanes()
        subject = resource_from_path(path)
        if subject not in self._lanes:
            kind, _, name = subject.partition("/")
            policy = self._policies.get(name) if kind == "models" else None
            outcomes = self._get_counters(name) if kind == "models" else OutcomeCounters()
            self._lanes[subject] = Lane(name, policy or ServingPolicy(name), outcomes)
        self._lanes_by_path[path] = self._lanes[subject]
        return self._lanes[subject]

    def _get_counters(self, model: str) -> OutcomeCounters:
        """Returns a model's request counters, evicting unused counters if there are too many."""
        if model not in self._outcomes and len(self._outcomes) >= _MAX_LANES:
            self._outcomes = {name: o for name, o in self._outcomes.items() if any(o.data())}
        return self._outcomes.setdefault(model, OutcomeCounters())


def set_caller(headers: Mapping[bytes, bytes]) -> None:
    """Identifies the current request's caller by its API key."""
    CURRENT_CALLER.set(hash(headers.get(b"authorization", b"").partition(b" ")[2].strip()))


def headers_of(length: int, remaining_us: int | None = None) -> dict[bytes, bytes]:
    """Builds the equivalent HTTP headers for a gRPC or Ray handle request."""
    headers = {_LENGTH_HEADER: b"%d" % length, DIRECT_HEADER: b""}
    if remaining_us is not None:
        headers[TIMEOUT] = b"%f" % (min(max(remaining_us, 1), DAY) / SECOND)
    return headers


def _parse_timeout(timeout: bytes) -> int:
    try:
        seconds = float(timeout)
    except ValueError:
        seconds = 0.0
    if not 0 < seconds * SECOND <= DAY:
        raise BadInput(
            f"{TIMEOUT.decode()}: {timeout.decode('latin-1')!r} is not a valid timeout",
            "Send a number of seconds, such as 0.05.",
        )
    return int(seconds * SECOND)


def _with_retry_after(error: Overloaded, wait: float) -> Overloaded:
    """Sets an error's Retry-After from the expected wait (µs)."""
    error.retry_after_s = max(-int(-wait // SECOND), 1)
    return error
