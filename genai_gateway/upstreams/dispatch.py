"""The gateway's innermost layer, which calls upstreams with retries, failover and timeouts."""

from __future__ import annotations

import asyncio
import math
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import (
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    RerankAnswer,
    RerankRequest,
)
from tondo.genai_gateway.errors import (
    CannotTranslate,
    GatewayError,
    UnreadableAnswer,
    UpstreamFailed,
    UpstreamTimedOut,
)
from tondo.genai_gateway.events import (
    CONTENT_EVENT_TYPES,
    ChoiceFinished,
    Event,
    Stream,
    StreamStarted,
)
from tondo.genai_gateway.exchange import Exchange, Reply
from tondo.genai_gateway.money.tokens import estimate_input_tokens, part_text
from tondo.genai_gateway.providers.failures import CONTEXT_LENGTH_EXCEEDED
from tondo.genai_gateway.upstreams.backend import Backend, PreparedChat
from tondo.genai_gateway.upstreams.batches import EmbeddingBatches
from tondo.genai_gateway.upstreams.deadline import IdleTimeout, UpstreamDeadline
from tondo.genai_gateway.upstreams.empty_responses import (
    EMPTY_RESPONSE_MESSAGE,
    check_response_not_empty,
    check_stream_start,
)
from tondo.genai_gateway.upstreams.routing import (
    Route,
    Target,
    TargetHealth,
    eligible_targets,
    order_targets,
)

# The request itself is invalid for this upstream: a retry cannot help.
_BAD_REQUEST_STATUSES = frozenset({400, 413, 422})
# Start relaying after this long, even if the model has only sent heartbeats. Otherwise a proxy may
# close the idle connection, and the client would pay for a retry.
RELAY_AFTER_S = 5.0


@dataclass(frozen=True, slots=True)
class _TargetReply:
    """A complete response or an open stream from a target."""

    target: Target
    turn: PreparedChat
    reply: Reply


class Dispatcher:
    """Sends each exchange to its route's targets, with retries and failover.

    If a target fails before the first token, the next target is tried. After the first token, or a
    few seconds of heartbeats, a failure is reported in the stream.
    """

    def __init__(self, backends: Mapping[str, Backend], clock: Clock) -> None:
        self._backends = backends
        self._clock = clock
        self._rng = random.Random()
        self._health = TargetHealth(clock)

    async def __call__(self, exchange: Exchange) -> Reply:
        """Returns the first successful response. Raises UpstreamFailed or CannotTranslate."""
        route = exchange.route
        if any(target.tokenizer for target in route.targets):  # tokenizing can take seconds
            targets = await asyncio.to_thread(eligible_targets, route, exchange.request)
        else:
            targets = eligible_targets(route, exchange.request)
        deadline = UpstreamDeadline(route.timeouts.total(exchange.request.stream))
        rng = _conversation_rng(exchange.request) or self._rng
        working_targets: list[Target] = []

        async def attempt(target: Target, timeout_s: float) -> _TargetReply:
            exchange.attempts += 1
            working_targets.append(target)
            try:
                with _track_billable_failure(exchange, target):
                    return await self._call_target(exchange, target, deadline, timeout_s)
            except GatewayError:
                working_targets.remove(target)
                raise

        hedged_attempt = self._add_hedging(targets, route.hedge_after_s, attempt)
        result = await self._try_targets(route, targets, hedged_attempt, deadline, rng)
        working_targets.remove(result.target)
        exchange.unpaid += [(loser, None) for loser in working_targets]  # of a hedged request
        exchange.served, chat = result.target, result.turn
        exchange.ignored, exchange.limits = chat.ignored, chat.limits
        if isinstance(result.reply, Answer):
            exchange.usage = result.reply.usage
        return result.reply

    def sends(self, target: Target, request: ChatRequest, option: str) -> bool:
        """Checks whether a target would receive a request's field or hosted tool."""
        try:
            chat = self._backends[target.provider].prepare_chat(request, target.model)
        except CannotTranslate:
            return False
        return all(name.partition(".")[0] != option for name in chat.ignored)

    async def embed(self, exchange: Exchange, request: EmbeddingRequest) -> EmbeddingAnswer:
        """Computes embeddings, with failover. Raises UpstreamFailed or CannotTranslate."""
        batches = EmbeddingBatches(request)
        try:
            return await self._call_unary(exchange, batches.embed)
        finally:
            exchange.unpaid += batches.unused()

    async def rerank(self, exchange: Exchange, request: RerankRequest) -> RerankAnswer:
        """Reranks documents, with failover. Raises UpstreamFailed or CannotTranslate."""
        return await self._call_unary(
            exchange, lambda backend, target: backend.rerank(request, target.model)
        )

    async def _call_unary[T](
        self, exchange: Exchange, call_backend: Callable[[Backend, Target], Awaitable[T]]
    ) -> T:
        route = exchange.route
        deadline = UpstreamDeadline(route.timeouts.total())

        async def attempt(target: Target, timeout_s: float) -> tuple[Target, T]:
            exchange.attempts += 1
            call = call_backend(self._backends[target.provider], target)
            with _track_billable_failure(exchange, target):
                return target, await deadline.wait_for(call, timeout_s, "for the full response")

        exchange.served, response = await self._try_targets(route, route.targets, attempt, deadline)
        return response

    async def count(self, route: Route, request: ChatRequest) -> int:
        """Counts tokens with the first target's provider or tokenizer, or estimates them."""
        target = route.targets[0]
        backend, deadline = (
            self._backends[target.provider],
            UpstreamDeadline(route.timeouts.first_token_s),
        )
        count_call = backend.count(request, target.model)
        token_count = await deadline.wait_for(count_call, deadline.remaining_s, "for a token count")
        if token_count is None:
            return await asyncio.to_thread(estimate_input_tokens, request, target.tokenizer)
        return token_count

    async def _try_targets[T](
        self,
        route: Route,
        targets: tuple[Target, ...],
        attempt: Callable[[Target, float], Awaitable[T]],
        deadline: UpstreamDeadline,
        rng: random.Random | None = None,
    ) -> T:
        """Tries the targets and returns the first successful result.

        A failure counts against a target only if another target succeeds or is still untried. A
        request that fails on every target is itself at fault, and must not affect routing for other
        callers.
        """
        retry_state, failed_targets = _RetryState(self._clock, route, deadline), list[Target]()
        while ready_targets := await retry_state.ready(targets):
            target = order_targets(ready_targets, self._health, rng or self._rng)[0]
            try:
                result = await attempt(target, retry_state.attempt_timeout_s(ready_targets))
            except CannotTranslate as refusal:
                retry_state.exclude(target, refusal)
            except UpstreamFailed as failure:
                is_target_fault = failure.upstream_status not in _BAD_REQUEST_STATUSES
                if is_target_fault and failure.retry_after_s:  # honor Retry-After
                    self._health.bad(target, failure.retry_after_s)
                elif is_target_fault:
                    failed_targets.append(target)
                retry_state.record_failure(target, failure)
            else:
                for failed_target in failed_targets:
                    self._health.bad(failed_target)
                self._health.good(target)
                return result
        if any(not retry_state.calls[t.name] and t.name not in retry_state.never for t in targets):
            for failed_target in failed_targets:
                self._health.bad(failed_target)
        raise retry_state.final_error()

    def _add_hedging(
        self,
        targets: tuple[Target, ...],
        after_s: float,
        attempt: Callable[[Target, float], Awaitable[_TargetReply]],
    ) -> Callable[[Target, float], Awaitable[_TargetReply]]:
        """Wraps ``attempt`` to send a hedged request to a second target after ``after_s``."""
        if after_s <= 0 or len(targets) < 2:
            return attempt

        def pick_backup(target: Target) -> Target:
            other_targets = [other for other in targets if other != target]
            return order_targets(other_targets, self._health, self._rng)[0]

        return lambda target, timeout_s: race_with_delay(
            lambda: attempt(target, timeout_s),
            lambda: attempt(pick_backup(target), timeout_s),
            after_s,
            _discard_reply,
        )

    async def _call_target(
        self, exchange: Exchange, target: Target, deadline: UpstreamDeadline, timeout_s: float
    ) -> _TargetReply:
        chat = self._backends[target.provider].prepare_chat(exchange.request, target.model)
        timeouts = exchange.route.timeouts
        if not exchange.request.stream:
            response = await deadline.wait_for(chat.answer(), timeout_s, "for the full response")
            check_response_not_empty(response, exchange.request)
            return _TargetReply(
                target, chat, _fill_metadata(response, target, exchange, self._clock)
            )
        stream = chat.events()
        first_token_timeout = IdleTimeout(timeouts.first_token_s, deadline, "for its first token")
        next_token_timeout = IdleTimeout(timeouts.between_tokens_s, deadline, "for its next token")
        # When hedging, only a token shows which target is faster.
        relay_after_s = math.inf if exchange.route.hedge_after_s > 0 else RELAY_AFTER_S
        try:
            buffered_events = await _read_until_first_token(
                stream, first_token_timeout, relay_after_s
            )
            check_stream_start(buffered_events, exchange.request)
        except BaseException:
            first_token_timeout.close()
            await _close_stream(stream)
            raise
        fill_metadata = partial(_fill_metadata, target=target, exchange=exchange, clock=self._clock)
        check_start = partial(check_stream_start, request=exchange.request)
        return _TargetReply(
            target,
            chat,
            _RelayStream(
                buffered_events,
                stream,
                first_token_timeout,
                next_token_timeout,
                fill_metadata,
                check_start,
            ),
        )


@dataclass(slots=True)
class _RetryState:
    """Tracks each target's attempt count and earliest retry time for one request."""

    clock: Clock
    route: Route
    limit: UpstreamDeadline
    calls: Counter[str] = field(default_factory=Counter)
    not_before: dict[str, int] = field(default_factory=dict)
    never: set[str] = field(default_factory=set)
    last: GatewayError | None = None

    async def ready(self, targets: tuple[Target, ...]) -> list[Target]:
        """Returns the ready targets with the fewest attempts.

        Waits if no target is ready. Returns an empty list if the wait would be too long.
        """
        rounds = self.route.retries.rounds
        candidates = [
            t for t in targets if t.name not in self.never and self.calls[t.name] < rounds
        ]
        if not candidates or self.limit.remaining_s <= 0:
            return []
        next_retry_at = min(self.not_before.get(target.name, 0) for target in candidates)
        wait_s = (next_retry_at - self.clock.now()) / SECOND
        if wait_s > min(self.route.retries.longest_wait_s, self.limit.remaining_s):
            return []
        if wait_s > 0:
            await self.clock.wait(wait_s)
        # Timers can fire early, so treat the earliest retry time as reached.
        now = max(next_retry_at, self.clock.now())
        ready_targets = [t for t in candidates if self.not_before.get(t.name, 0) <= now]
        min_calls = min(self.calls[target.name] for target in ready_targets)
        return [target for target in ready_targets if self.calls[target.name] == min_calls]

    def attempt_timeout_s(self, ready_targets: list[Target]) -> float:
        """Returns the per-target timeout for a non-streaming request, in seconds.

        Progress cannot be observed without a stream, so the remaining time is split equally among
        the ready targets.
        """
        return self.limit.remaining_s / len(ready_targets)

    def exclude(self, target: Target, error: CannotTranslate) -> None:
        """Excludes a target whose API does not support the request."""
        self.never.add(target.name)
        self.last = self.last or error

    def record_failure(self, target: Target, failure: UpstreamFailed) -> None:
        """Records a failed attempt and sets the target's backoff.

        Re-raises the failure if the request is invalid. Context length errors are exempt, because
        another target may have a larger context window.
        """
        backoff_s = self.route.retries.backoff_s * 2 ** self.calls[target.name]
        self.calls[target.name] += 1
        self.last = failure
        is_bad_request = failure.upstream_status in _BAD_REQUEST_STATUSES and not failure.retryable
        if is_bad_request and failure.details.error.get("code") != CONTEXT_LENGTH_EXCEEDED:
            raise failure
        # Do not retry after a timeout: the target may still be generating, and would bill twice.
        if not failure.retryable or isinstance(failure, UpstreamTimedOut):
            self.never.add(target.name)
        wait_s = max(failure.retry_after_s, backoff_s)
        self.not_before[target.name] = self.clock.now() + round(wait_s * SECOND)

    def final_error(self) -> GatewayError:
        """Returns the last error, with the attempt count, after all targets have failed."""
        last_error = self.last
        if last_error is None:
            return UpstreamFailed(
                f"timed out before any target for model {self.route.name} was tried"
            )
        if isinstance(last_error, UpstreamFailed) and self.calls.total() > 1:
            message, *other_args = last_error.args
            return type(last_error)(f"{message} (after {self.calls.total()} attempts)", *other_args)
        return last_error


def _conversation_rng(request: ChatRequest) -> random.Random | None:
    """Returns an RNG seeded with a conversation's opening messages, or None on the first turn.

    This routes follow-up turns to the same target, so that they hit its prompt cache.
    """
    roles = [message.role for message in request.messages]
    if "assistant" not in roles:
        return None
    prefix = request.messages[: roles.index("assistant")]
    return random.Random("\n".join(part_text(part) for message in prefix for part in message.parts))


@contextmanager
def _track_billable_failure(exchange: Exchange, target: Target) -> Iterator[None]:
    """Records a target that may bill for the request but returned no usable response."""
    try:
        yield
    except (UpstreamTimedOut, UnreadableAnswer) as failure:
        usage = failure.details.usage
        exchange.unpaid.append((target, usage if usage and (usage.total or usage.calls) else None))
        raise


async def _read_until_first_token(
    stream: Stream, timeout: IdleTimeout, after_s: float
) -> list[Event]:
    """Reads events up to the first token, or the first heartbeat after ``after_s`` seconds.

    Raises UpstreamFailed if the stream ends first.
    """
    buffered_events: list[Event] = []
    loop = asyncio.get_running_loop()
    relay_at = loop.time() + after_s
    with suppress(StopAsyncIteration):
        while True:
            events = await timeout.next(stream)
            buffered_events += events
            if any(map(_is_content_or_finish, events)) or loop.time() >= relay_at:
                return buffered_events
    raise UpstreamFailed(EMPTY_RESPONSE_MESSAGE)


def _is_content_or_finish(event: Event) -> bool:
    """Checks whether an event contains content or finishes a choice."""
    return isinstance(event, (*CONTENT_EVENT_TYPES, ChoiceFinished))


class _RelayStream:
    """Relays buffered events to the client, then the rest of the stream with timeouts.

    ``fill_metadata`` completes the start event, and ``check_start`` rejects an empty response. This
    is not a generator, because closing an unstarted generator would not close the inner stream.
    """

    def __init__(
        self,
        buffered_events: list[Event],
        stream: Stream,
        first_token_timeout: IdleTimeout,
        next_token_timeout: IdleTimeout,
        fill_metadata: Callable[[StreamStarted], StreamStarted],
        check_start: Callable[[list[Event]], None],
    ) -> None:
        self._buffered_events: list[Event] | None = buffered_events
        self._stream = stream
        self._first_token_timeout = first_token_timeout
        self._next_token_timeout = next_token_timeout
        self._name = fill_metadata
        self._check_start = check_start
        self._start_sent = False
        self._has_content = False

    def __aiter__(self) -> _RelayStream:
        return self

    def __anext__(self) -> Awaitable[list[Event]]:
        if self._has_content:
            return self._next_token_timeout.next(self._stream)
        return self._next_before_content()

    async def _next_before_content(self) -> list[Event]:
        return self._handle_start(await self._next_initial_events())

    async def _next_initial_events(self) -> list[Event]:
        """Returns the buffered events, or reads more using the first-token timeout."""
        if self._buffered_events is not None:
            buffered_events, self._buffered_events = self._buffered_events, None
            return buffered_events
        try:
            return await self._first_token_timeout.next(self._stream)
        except StopAsyncIteration:
            raise UpstreamFailed(EMPTY_RESPONSE_MESSAGE) from None

    def _handle_start(self, events: list[Event]) -> list[Event]:
        if any(map(_is_content_or_finish, events)):
            self._check_start(events)
            self._has_content = True
            self._first_token_timeout.close()
        if not events or self._start_sent:
            return events
        self._start_sent = True
        # Some servers begin with text, but clients need a start event.
        start, other_events = StreamStarted("", "", 0), events
        if isinstance(events[0], StreamStarted):
            start, other_events = events[0], events[1:]
        return [self._name(start), *other_events]

    async def aclose(self) -> None:
        """Closes the upstream's stream."""
        self._first_token_timeout.close()
        self._next_token_timeout.close()
        await _close_stream(self._stream)


def _fill_metadata[Start: (Answer, StreamStarted)](
    start: Start, target: Target, exchange: Exchange, clock: Clock
) -> Start:
    """Fills in a missing ID, model name or timestamp on a response or start event."""
    if start.id and start.model and start.created_s:
        return start
    return replace(
        start,
        id=start.id or exchange.id,
        model=start.model or target.model,
        created_s=start.created_s or clock.now() // SECOND,
    )


async def _discard_reply(result: _TargetReply) -> None:
    if not isinstance(result.reply, Answer):
        await _close_stream(result.reply)


async def _close_stream(stream: Stream) -> None:
    close = getattr(stream, "aclose", None)
    if close is not None:
        await close()


async def race_with_delay[T](
    call_primary: Callable[[], Awaitable[T]],
    call_backup: Callable[[], Awaitable[T]],
    after_s: float,
    discard: Callable[[T], Awaitable[None]],
) -> T:
    """Races two calls, starting the second after ``after_s`` seconds.

    The slower call is canceled. If it has already finished, its result is passed to ``discard``.
    Raises the first call's error if both calls fail, or if it fails before the second call starts.
    """
    tasks: list[asyncio.Future[T]] = [asyncio.ensure_future(call_primary())]
    try:
        done, _ = await asyncio.wait(tasks, timeout=after_s)
        if not done:
            tasks.append(asyncio.ensure_future(call_backup()))
        winner = await _wait_for_first_success(tasks)
    except BaseException:
        await _cancel_tasks(tasks, discard)
        raise
    await _cancel_tasks([task for task in tasks if task is not winner], discard)
    return winner.result()


async def _wait_for_first_success[T](tasks: list[asyncio.Future[T]]) -> asyncio.Future[T]:
    """Returns the first task to succeed, or ``tasks[0]`` if they all fail."""
    pending: set[asyncio.Future[T]] = set(tasks)
    while pending:
        done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            if task in done and task.exception() is None:
                return task
    return tasks[0]


async def _cancel_tasks[T](
    tasks: list[asyncio.Future[T]], discard: Callable[[T], Awaitable[None]]
) -> None:
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if not isinstance(result, BaseException):
            await discard(result)
