"""Records metadata about each gateway request. Message content is never included.

Recording is the outermost layer, so each request is recorded exactly once, even if it fails.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Protocol

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import Answer, Json, Usage
from tondo.genai_gateway.errors import Blocked, Forbidden, GatewayError, Limited, OutOfBudget
from tondo.genai_gateway.events import CONTENT_EVENT_TYPES, NativeEvent, Stream
from tondo.genai_gateway.exchange import Exchange, Handler, Reply
from tondo.genai_gateway.keys import Caller

_MAX_TRACE_LENGTH = 64
ANSWERED, REFUSED, LIMITED, FAILED, DISCONNECTED = (
    "answered",
    "refused",
    "limited",
    "failed",
    "left",
)


@dataclass(frozen=True, slots=True)
class ExchangeRecord:
    """Metadata about one request and its response. Timestamps are UTC microseconds.

    Attributes:
        outcome: ``answered``, ``refused``, ``limited``, ``failed`` or ``left`` (disconnected).
        scanned: The guardrail report, or None if nothing was scanned.
        estimated: Whether token usage was estimated because the provider did not report it.
        prompt: The stored prompt that the request used, if any.
        trace: The client's ``traceparent`` header.
    """

    id: str
    at: int
    finished: int
    surface: str
    project: str
    key: str
    user: str
    outcome: str
    error: str
    attempts: int
    first_token: int = 0
    model: str = ""
    served: str = ""
    stream: bool = False
    cache: str = ""
    usage: Usage = field(default_factory=Usage)
    cost_nano_usd: int = 0
    excess_nano_usd: int = 0
    scanned: Json | None = None
    estimated: bool = False
    events: int = 0
    prompt: str = ""
    trace: str = ""

    def data(self) -> Json:
        """Returns the record as a JSON object for the audit log."""
        fields = {name: getattr(self, name) for name in self.__slots__ if name != "usage"}
        return {**fields, "usage": {**self.usage.counts(), "tier": self.usage.tier}}


def build_record(
    exchange: Exchange, outcome: str, error: str, finished_at: int, event_count: int
) -> ExchangeRecord:
    """Builds the record for a completed request."""
    caller, request, report = exchange.caller, exchange.request, exchange.report
    return ExchangeRecord(
        id=exchange.id,
        at=exchange.started,
        finished=finished_at,
        first_token=exchange.first_token,
        surface=exchange.surface,
        project=caller.project,
        key=caller.key,
        user=caller.user,
        model=exchange.route.name,
        served=exchange.served.name if exchange.served else "",
        outcome=outcome,
        error=error,
        stream=request.stream,
        attempts=exchange.attempts,
        cache=exchange.cache,
        usage=exchange.usage or Usage(),
        cost_nano_usd=exchange.cost_nano_usd,
        excess_nano_usd=exchange.excess_nano_usd,
        scanned=report.data() if report is not None else None,
        estimated=exchange.estimated,
        events=event_count,
        prompt=exchange.prompt,
        trace=exchange.headers.get("traceparent", "")[:_MAX_TRACE_LENGTH],
    )


class Recorder(Protocol):
    """A sink for request records, such as the audit log, metrics or traces."""

    def record(self, record: ExchangeRecord) -> None:
        """Handles one request record. Implementations must not block or raise."""
        ...

    def check(self) -> None:
        """Raises Unavailable if the recorder is full, so that no request goes unrecorded."""
        return

    def flush_due_records(self, now: int | None) -> None:
        """Writes the buffered records that are due, or all of them if ``now`` is None."""
        return


class RecordingLayer:
    """Middleware that reports every request to the configured recorders."""

    def __init__(self, inner: Handler, recorders: Sequence[Recorder], clock: Clock) -> None:
        self._inner = inner
        self._recorders = tuple(recorders)
        self._clock = clock
        self._pending_anonymous_record: ExchangeRecord | None = None
        self._next_write_at = 0

    async def __call__(self, exchange: Exchange) -> Reply:
        """Calls the inner handler and records the outcome."""
        try:
            self._check_capacity()
            reply = await self._inner(exchange)
        except BaseException as error:
            self._write_record(exchange, error)
            raise
        if isinstance(reply, Answer):
            exchange.first_token = self._clock.now()
            self._write_record(exchange)
            return reply
        return self._track_stream(exchange, reply)

    def record_rejection(self, exchange: Exchange, error: GatewayError) -> GatewayError:
        """Records a request that was rejected before processing, and returns ``error``."""
        self._write_record(exchange, error)
        return error

    def record_rejected_request(
        self, request_id: str, surface: str, caller: Caller | None, error: GatewayError
    ) -> None:
        """Records a request that was rejected before an exchange was created.

        Unauthenticated requests are merged into one record per second, with the count in
        ``attempts``, so that they cannot fill the disk.
        """
        now = self._clock.now()
        record = ExchangeRecord(
            id=request_id,
            at=now,
            finished=now,
            surface=surface,
            project=caller.project if caller else "",
            key=caller.key if caller else "",
            user=caller.user if caller else "",
            outcome=REFUSED,
            error=type(error).__name__,
            attempts=1,
        )
        if caller is None:
            previous_count = (
                self._pending_anonymous_record.attempts if self._pending_anonymous_record else 0
            )
            self._pending_anonymous_record = replace(record, attempts=previous_count + 1)
            self._flush_anonymous_record(now)
        else:
            for recorder in self._recorders:
                recorder.record(record)

    def flush_due_records(self, *, is_final: bool = False) -> None:
        """Flushes the buffered rejection records that are due, or all of them if ``is_final``."""
        now = None if is_final else self._clock.now()
        self._flush_anonymous_record(now)
        for recorder in self._recorders:
            recorder.flush_due_records(now)

    def _flush_anonymous_record(self, now: int | None) -> None:
        if self._pending_anonymous_record is not None and (
            now is None or now >= self._next_write_at
        ):
            record, self._pending_anonymous_record = self._pending_anonymous_record, None
            self._next_write_at = self._clock.now() + SECOND
            for recorder in self._recorders:
                recorder.record(record)

    @contextmanager
    def track(self, exchange: Exchange) -> Iterator[None]:
        """Records a request that bypasses the layers, such as an embedding or a token count."""
        try:
            self._check_capacity()
            yield
        except BaseException as error:
            self._write_record(exchange, error)
            raise
        self._write_record(exchange)

    async def _track_stream(self, exchange: Exchange, stream: Stream) -> Stream:
        count, error = 0, None
        try:
            async for events in stream:
                for event in events:
                    count += type(event) is not NativeEvent and isinstance(
                        event, CONTENT_EVENT_TYPES
                    )
                if count and not exchange.first_token:
                    exchange.first_token = self._clock.now()
                yield events
        except BaseException as raised:
            error = raised
            raise
        finally:
            await stream.aclose()  # type: ignore[attr-defined]
            self._write_record(exchange, error, count)

    def _check_capacity(self) -> None:
        for recorder in self._recorders:
            recorder.check()

    def _write_record(
        self, exchange: Exchange, error: BaseException | None = None, event_count: int = 0
    ) -> None:
        name = type(error).__name__ if error is not None else ""
        now = self._clock.now()
        record = build_record(exchange, _classify_outcome(error), name, now, event_count)
        for recorder in self._recorders:
            recorder.record(record)


def _classify_outcome(error: BaseException | None) -> str:
    if error is None:
        return ANSWERED
    if isinstance(error, (Blocked, Forbidden)):
        return REFUSED
    if isinstance(error, (Limited, OutOfBudget)):
        return LIMITED
    if isinstance(error, (asyncio.CancelledError, GeneratorExit)):
        return DISCONNECTED
    return FAILED
