"""The guardrail layer, which scans requests and responses.

The layer fails closed: an error in any policy step fails the request.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace

import orjson

from tondo.genai_gateway.conversation import Answer, ChatRequest, EmbeddingRequest
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.events import (
    ChoiceFinished,
    CitationEvent,
    Event,
    MediaGenerated,
    NativeEvent,
    ReasoningDelta,
    RefusalDelta,
    Stream,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UnknownEvent,
)
from tondo.genai_gateway.exchange import Exchange, Handler, Reply
from tondo.genai_gateway.guardrails.documents import CachingVisitor, filter_document, redact_request
from tondo.genai_gateway.guardrails.native import NativeFilter
from tondo.genai_gateway.guardrails.placeholders import Pseudonyms, Vault
from tondo.genai_gateway.guardrails.policy import Policy
from tondo.genai_gateway.guardrails.schema import SchemaCheck
from tondo.genai_gateway.guardrails.steps import (
    Guard,
    GuardrailReport,
    InputVisitor,
    OutputVisitor,
    StreamFilter,
)
from tondo.genai_gateway.guardrails.visitor import visit_embedding, visit_media, visit_response
from tondo.genai_gateway.money.tokens import part_text

_ChannelKey = tuple[str, int, int]
_MAX_INLINE_CHARS = 50_000


class GuardrailLayer:
    """Applies each route's guardrail policy to its requests and responses.

    ``on_reject`` is called when a non-streaming response is rejected, so the cache can evict it.
    ``pseudonym_key`` determines the placeholders in texts that are embedded or ranked.
    """

    def __init__(
        self,
        inner: Handler,
        policies: Mapping[str, Policy],
        on_reject: Callable[[Exchange], None] = lambda exchange: None,
        pseudonym_key: bytes = b"",
    ) -> None:
        self._pseudonyms = Pseudonyms(pseudonym_key or secrets.token_bytes())
        self._inner = inner
        self._on_reject = on_reject
        self._guards = {name: Guard(policy) for name, policy in policies.items()}

    async def __call__(self, exchange: Exchange) -> Reply:
        """Applies the route's policy to the request and its reply. Raises Blocked."""
        if not exchange.route.policy:
            return await self._inner(exchange)
        guard = self._guards[exchange.route.policy]
        report = GuardrailReport(guard.policy.label)
        exchange.report = report
        request_text = _request_text(exchange.request)
        vault = exchange.vault = Vault.for_text(request_text)
        schema_check = (
            SchemaCheck.for_request(exchange.request) if guard.policy.check_schema else None
        )
        visitor = InputVisitor(guard, vault, report)
        # Run slow scans in a thread to avoid blocking the event loop.
        if guard.slow or len(request_text) > _MAX_INLINE_CHARS:
            exchange.request = await asyncio.to_thread(redact_request, exchange.request, visitor)
        else:
            exchange.request = redact_request(exchange.request, visitor)
        reply = await self._inner(exchange)
        if (guard.output or len(vault)) and exchange.request.extra.get("logprobs"):
            exchange.ignored += ("logprobs",)  # they would reveal what the filter hides
        if isinstance(reply, Answer):
            try:
                return _filter_response(reply, guard, vault, report, schema_check)
            except Exception:
                self._on_reject(exchange)
                raise
        if not guard.output and not len(vault) and schema_check is None:
            return reply
        schema = exchange.request.schema

        def choose_filter(events: list[Event]) -> StreamFilter:
            if any(type(event) is NativeEvent for event in events):
                return NativeFilter(guard, vault, report, schema_check, schema)
            return _EventFilter(guard, vault, report, schema_check)

        return _filter_stream(reply, choose_filter)

    async def hidden(self, exchange: Exchange) -> ChatRequest:
        """Returns the redacted request to send to the model. Raises Blocked."""
        if not exchange.route.policy:
            return exchange.request
        visitor = self._create_visitor(exchange, Vault.for_text(_request_text(exchange.request)))
        return await asyncio.to_thread(redact_request, exchange.request, visitor)

    async def embedding[Texts: EmbeddingRequest](self, exchange: Exchange, request: Texts) -> Texts:
        """Returns a redacted embedding or rerank request. Raises Blocked."""
        if not exchange.route.policy:
            return request
        visitor = self._create_visitor(exchange, self._pseudonyms)
        return await asyncio.to_thread(visit_embedding, request, visitor)

    def _create_visitor(self, exchange: Exchange, vault: Vault) -> InputVisitor:
        guard = self._guards[exchange.route.policy]
        report = exchange.report = GuardrailReport(guard.policy.label)
        return InputVisitor(guard, vault, report)


def _filter_response(
    reply: Answer,
    guard: Guard,
    vault: Vault,
    report: GuardrailReport,
    schema_check: SchemaCheck | None,
) -> Answer:
    """Applies output guardrails to a complete response. Raises Blocked."""
    visitor = CachingVisitor(OutputVisitor(guard, vault, report))
    response = visit_response(reply, visitor)
    if reply.document and (guard.output or len(vault)):
        response = replace(response, document=filter_document(reply.document, visitor))
    return schema_check.answer(response) if schema_check else response


async def _filter_stream(
    stream: Stream, choose_filter: Callable[[list[Event]], StreamFilter]
) -> Stream:
    """Applies output guardrails to a stream, choosing the filter from its first events."""
    stream_filter: StreamFilter | None = None
    try:
        async for events in stream:
            if stream_filter is None and events:
                stream_filter = choose_filter(events)
            if stream_filter is None:
                yield events
                continue
            output = stream_filter.filter_events(events)
            if output or not events:
                yield output
            if stream_filter.failure is not None:
                raise stream_filter.failure
    finally:
        await stream.aclose()  # type: ignore[attr-defined]


class _EventFilter(StreamFilter):
    """Filters a stream when the provider's schema differs from the client's."""

    _passed: list[Event]

    def filter_events(self, events: list[Event]) -> list[Event]:
        self._passed = []
        for event in events:
            if isinstance(event, (TextDelta, ReasoningDelta, RefusalDelta, ToolDelta)):
                self._filter_text(event)
            else:
                self._handle_control_event(event)
            if self.failure is not None:
                break
        return self._passed

    def _emit(self, event: Event) -> None:
        if self._check is not None:
            try:
                self._check.validate_event(event)
            except GatewayError as error:
                self.failure = error
                return
        self._passed.append(event)

    def _handle_control_event(self, event: Event) -> None:
        """Handles an event without text."""
        if isinstance(event, (CitationEvent, UnknownEvent)):
            # Data that cannot be scanned is not sent, because it may contain a finding.
            self._report.unread["stream event"] += 1
            return
        if isinstance(event, (ChoiceFinished, ToolStarted, MediaGenerated)):
            self._end(event.choice, flush_tools=isinstance(event, ChoiceFinished))
        if isinstance(event, MediaGenerated):
            visitor = OutputVisitor(self._guard, self._vault, self._report)
            try:
                event = replace(event, media=visit_media(event.media, "answer", visitor))
            except GatewayError as error:
                self.failure = error
        if self.failure is None:
            self._emit(self._restore_stop_sequence(event))

    def _restore_stop_sequence(self, event: Event) -> Event:
        """Restores placeholders in an event's stop sequence."""
        if not isinstance(event, ChoiceFinished) or not event.stop_sequence:
            return event
        return replace(event, stop_sequence=self._vault.restore(event.stop_sequence))

    def _filter_text(self, event: TextDelta | ReasoningDelta | RefusalDelta | ToolDelta) -> None:
        key = _channel_key(event)
        channel = self._channels.get(key) or self._open_channel(key, isinstance(event, ToolDelta))
        text = event.arguments if isinstance(event, ToolDelta) else event.text
        output = channel.feed(text)
        if isinstance(event, ReasoningDelta) and event.signature:
            # The signature ends its block, so flush the buffered text first.
            output += self._channels.pop(key).end()
        if output and output == text:
            self._emit(event)
        elif output or (isinstance(event, ReasoningDelta) and event.signature):
            self._emit(_build_delta(key, output, getattr(event, "signature", "")))
        self.failure = self.failure or channel.blocked

    def _end(self, choice: int, flush_tools: bool) -> None:
        """Flushes a choice's channels. Tool channels are flushed only if ``flush_tools`` is set."""
        for key in list(self._channels):
            if key[1] == choice and (flush_tools or key[0] != "tool"):
                channel = self._channels.pop(key)
                buffered_text = channel.end()
                if buffered_text:
                    self._emit(_build_delta(key, buffered_text))
                self.failure = self.failure or channel.blocked


def _channel_key(event: TextDelta | ReasoningDelta | RefusalDelta | ToolDelta) -> _ChannelKey:
    if isinstance(event, TextDelta):
        return "text", event.choice, 0
    if isinstance(event, ToolDelta):
        return "tool", event.choice, event.index
    return "reasoning" if isinstance(event, ReasoningDelta) else "refusal", event.choice, 0


def _build_delta(key: _ChannelKey, text: str, signature: str = "") -> Event:
    kind, choice, index = key
    if kind == "text":
        return TextDelta(text, choice)
    if kind == "tool":
        return ToolDelta(index, text, choice)
    if kind == "reasoning":
        return ReasoningDelta(text, choice, signature)
    return RefusalDelta(text, choice)


def _request_text(request: ChatRequest) -> str:
    """Concatenates a request's text, so that new placeholders can avoid colliding with it."""
    strings = [part_text(part) for part in request.parts()]
    if request.extra or request.metadata or request.user:
        other_fields = (dict(request.extra), dict(request.metadata), request.user)
        strings.append(orjson.dumps(other_fields).decode())
    return "\n".join(strings)
