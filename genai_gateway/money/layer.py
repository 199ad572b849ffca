"""Enforces budgets and rate limits by reserving quota before a call and settling it after."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from tondo.genai_gateway.conversation import (
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    RerankAnswer,
    Usage,
)
from tondo.genai_gateway.events import (
    NativeEvent,
    ReasoningDelta,
    RefusalDelta,
    Stream,
    StreamStarted,
    TextDelta,
    ToolDelta,
    UsageReported,
)
from tondo.genai_gateway.exchange import Exchange, Handler, Reply
from tondo.genai_gateway.keys import Caller, Limits, ProjectLimits
from tondo.genai_gateway.money.allowance import Allowance, Reservation
from tondo.genai_gateway.money.ledger import Meter, Unit
from tondo.genai_gateway.money.options import requested_tier
from tondo.genai_gateway.money.prices import NANOS_PER_USD
from tondo.genai_gateway.money.pricing import Pricing
from tondo.genai_gateway.money.tokens import estimate_input_tokens, max_input_tokens, part_text
from tondo.genai_gateway.upstreams.routing import Route
from tondo.genai_gateway.usage_fields import is_web_search_event

_NO_LIMITS, ANY_PROJECT = ProjectLimits(), "*"
"""The ``*`` entry holds the default limits for projects that set none."""
_BYTES_PER_TOKEN = 4
_NO_SPEND: Mapping[Unit, int] = {"usd": 0, "requests": 0, "tokens": 0}


def charge_id(caller: Caller, request_id: str) -> str:
    """Returns the idempotency key used to charge a request.

    Request IDs can be chosen by clients, so they are scoped to the project and API key.
    """
    return f"{caller.project}/{caller.key}/{request_id}"


class MeteringLayer:
    """Enforces per-key, per-project and per-user limits on every request."""

    def __init__(
        self,
        inner: Handler,
        allowance: Allowance,
        pricing: Pricing,
        projects: Mapping[str, ProjectLimits],
    ) -> None:
        self._inner = inner
        self._allowance = allowance
        self.pricing = pricing
        self._projects = projects
        self._meters: dict[Caller, tuple[Meter, ...]] = {}

    async def __call__(self, exchange: Exchange) -> Reply:
        """Reserves quota, calls the next layer and charges for the actual usage.

        Raises Limited or OutOfBudget if a limit would be exceeded, or BadRequest if a budget
        applies and the price of the model or of an option is unknown.
        """
        charge_key = charge_id(exchange.caller, exchange.id)
        quota = self._chat_quota(exchange)
        if exchange.complete is not None:
            # Check the budget against the partial request before fetching its features.
            reservation = await self._allowance.reserve(f"{charge_key}/prompt", quota)
            try:
                exchange.request = await exchange.complete()
            finally:
                self._allowance.settle(reservation, _NO_SPEND)
            quota = self._chat_quota(exchange)
        bill = _Bill(self, exchange, await self._allowance.reserve(charge_key, quota))
        reply = await bill.settle_on_failure(self._inner(exchange))
        if isinstance(reply, Answer):
            bill.settle_response(reply.usage, _response_length(reply))
            return reply
        return _meter_stream(reply, bill)

    async def embed[Computed: (EmbeddingAnswer, RerankAnswer)](
        self,
        exchange: Exchange,
        request: EmbeddingRequest,
        compute: Callable[[], Awaitable[Computed]],
    ) -> Computed:
        """Reserves quota, runs an embedding or rerank call and charges for its usage.

        Raises Limited or OutOfBudget if a limit would be exceeded, or BadRequest if a budget
        applies and the model's price is unknown.
        """
        quota = self._required_quota(exchange, self._get_meters(exchange.caller), request)
        charge_key = charge_id(exchange.caller, exchange.id)
        bill = _Bill(self, exchange, await self._allowance.reserve(charge_key, quota), request)
        result = await bill.settle_on_failure(compute())
        bill.settle_response(result.usage, 0)
        return result

    async def count_request(self, request_id: str, caller: Caller) -> None:
        """Counts a free request against the rate limits. Raises Limited if one is exceeded."""
        quota = {meter: 1 for meter in self._get_meters(caller) if meter.unit == "requests"}
        reservation = await self._allowance.reserve(charge_id(caller, request_id), quota)
        self.settle(reservation, 0, Usage())

    def settle(self, reservation: Reservation, cost: int, usage: Usage) -> int:
        """Settles a reservation and returns any excess cost in nano-dollars."""
        amounts: dict[Unit, int] = {"usd": cost, "requests": 1, "tokens": usage.total}
        return self._allowance.settle(reservation, amounts)

    def _chat_quota(self, exchange: Exchange) -> dict[Meter, int]:
        """Returns the amounts to reserve, setting a default ``max_tokens`` if limits apply."""
        request, meters = exchange.request, self._get_meters(exchange.caller)
        if meters and request.max_tokens is None:
            max_tokens = exchange.route.max_output_tokens
            request = exchange.request = replace(request, max_tokens=max_tokens)
        return self._required_quota(exchange, meters, request)

    def _get_meters(self, caller: Caller) -> tuple[Meter, ...]:
        meters = self._meters.get(caller)
        if meters is None:
            defaults = self._projects.get(ANY_PROJECT, _NO_LIMITS)
            project = self._projects.get(caller.project, defaults)
            new_meters = _create_meters(f"key {caller.key}", caller.limits)
            new_meters += _create_meters(f"project {caller.project}", project)
            if caller.user and project.user_usd_per_month:
                limit = round(project.user_usd_per_month * NANOS_PER_USD)
                new_meters.append(Meter(f"user {caller.project}/{caller.user}", "usd", limit))
            meters = self._meters[caller] = tuple(new_meters)
        return meters

    def _required_quota(
        self, exchange: Exchange, meters: tuple[Meter, ...], request: ChatRequest | EmbeddingRequest
    ) -> dict[Meter, int]:
        if not meters:
            return {}
        limits = _max_usage(request, exchange.route)
        amounts: dict[Unit, int] = {"requests": 1, "tokens": limits.total, "usd": 0}
        if any(meter.unit == "usd" for meter in meters):
            amounts["usd"] = self.pricing.most(exchange, limits)
        return {meter: amounts[meter.unit] for meter in meters}


class _Bill:
    """Computes one request's cost and settles its reservation."""

    def __init__(
        self,
        layer: MeteringLayer,
        exchange: Exchange,
        reservation: Reservation,
        embedding_request: EmbeddingRequest | None = None,
    ) -> None:
        self._metering_layer = layer
        self._exchange = exchange
        self._reservation = reservation
        self._embedding_request = embedding_request

    @property
    def _request(self) -> ChatRequest | EmbeddingRequest:
        return self._embedding_request or self._exchange.request

    async def settle_on_failure[T](self, reply: Awaitable[T]) -> T:
        """Awaits the reply, and settles the bill if the call fails or is canceled."""
        try:
            return await reply
        except asyncio.CancelledError:
            # The client disconnected during the call: the model may have answered in full.
            self._settle_maximum()
            raise
        except BaseException:
            self._settle_failed()
            raise

    def _settle(self, usage: Usage) -> None:
        """Charges for usage. Cache hits are free.

        Failed targets are charged for their reported usage, or else for the estimated input.
        """
        exchange, pricing = self._exchange, self._metering_layer.pricing
        if exchange.cache == "hit":
            usage, exchange.estimated = Usage(), False
        elif usage.total:
            usage = self._add_unreported(usage)
        exchange.cost_nano_usd = pricing.cost(exchange, exchange.served, usage) + sum(
            pricing.cost(exchange, target, self._add_unreported(reported or self._estimate()))
            for target, reported in exchange.unpaid
        )
        if usage.calls:
            usage = sum(usage.calls, Usage(tier=usage.tier))
        exchange.usage, exchange.is_priced = usage, pricing.has_price(exchange.served)
        exchange.excess_nano_usd = self._metering_layer.settle(
            self._reservation, exchange.cost_nano_usd, usage
        )

    def _add_unreported(self, usage: Usage) -> Usage:
        """Adds what the request asked for and the response does not mention."""
        request, ignored = self._exchange.request, self._exchange.ignored
        if request.extra and not usage.tier and (tier := requested_tier(request, ignored)):
            usage = replace(usage, tier=tier)
        if "web_search_options" in request.extra and "web_search_options" not in ignored:
            usage = replace(usage, searches=usage.searches or 1)
        return usage

    def _estimate(self, output_tokens: int = 0) -> Usage:
        return Usage(estimate_input_tokens(self._request), output_tokens)

    def settle_response(
        self, usage: Usage | None, char_count: int, is_partial: bool = False, searches: int = 0
    ) -> None:
        """Charges for the reported usage, or for an estimate if it is missing or too low.

        ``char_count`` is the response length, used to estimate output tokens. ``is_partial`` means
        that a stream ended before its final usage, after reporting that many ``searches``.
        """
        exchange, min_output = self._exchange, -(-char_count // _BYTES_PER_TOKEN)
        if exchange.request.max_tokens:
            min_output = min(min_output, _max_output_tokens(exchange.request))
        if usage is None or not (usage.total or usage.calls):
            exchange.estimated, usage = True, self._estimate(min_output)
        elif usage.output < min_output and (is_partial or usage.output <= 1) and not usage.calls:
            exchange.estimated, usage = True, replace(usage, output=min_output)
        if is_partial and searches > usage.searches:
            exchange.estimated, usage = True, replace(usage, searches=searches)
        self._settle(usage)

    def _settle_failed(self) -> None:
        """Charges for a failed exchange.

        A response blocked by a guardrail is charged in full. If no target responded, the last
        billable target is recorded as the serving target.
        """
        exchange = self._exchange
        if exchange.served is None and exchange.unpaid:
            exchange.served, exchange.usage = exchange.unpaid.pop()
        if exchange.served is None:
            self._settle(Usage())
        else:
            self.settle_response(exchange.usage, 0)

    def _settle_maximum(self) -> None:
        """Charges the whole reservation, if any target was called."""
        exchange, request = self._exchange, self._request
        if not exchange.attempts:
            self._settle(Usage())
            return
        exchange.served, exchange.estimated = exchange.served or exchange.route.targets[0], True
        self._settle(_max_usage(request, exchange.route))


async def _meter_stream(stream: Stream, bill: _Bill) -> Stream:
    """Forwards a stream and charges for its output when it ends, even on failure."""
    usage: Usage | None = None
    char_count, searches, is_partial = 0, 0, True
    try:
        async for events in stream:
            for event in events:
                if type(event) is NativeEvent:
                    if event.name:
                        searches += is_web_search_event(event.name, event.data)
                elif isinstance(event, (TextDelta, ReasoningDelta, RefusalDelta)):
                    char_count += len(event.text)
                elif isinstance(event, ToolDelta):
                    char_count += len(event.arguments)
                elif isinstance(event, (UsageReported, StreamStarted)):
                    usage, is_partial = event.usage, isinstance(event, StreamStarted)
            yield events
    finally:
        bill.settle_response(usage, char_count, is_partial, searches)
        await stream.aclose()  # type: ignore[attr-defined]


def _max_usage(request: ChatRequest | EmbeddingRequest, route: Route) -> Usage:
    """Returns the most tokens that one model call can use."""
    return Usage(max_input_tokens(request, _max_context_window(route)), _max_output_tokens(request))


def _max_context_window(route: Route) -> int:
    """Returns the largest context window among a route's targets, or 0 if any is unknown."""
    windows = [target.context_tokens for target in route.targets]
    return max(windows) if all(windows) else 0


def _max_output_tokens(request: ChatRequest | EmbeddingRequest) -> int:
    return (request.max_tokens or 0) * request.choices if isinstance(request, ChatRequest) else 0


def _response_length(response: Answer) -> int:
    return sum(len(part_text(part)) for choice in response.choices for part in choice.parts)


def _create_meters(account: str, limits: Limits) -> list[Meter]:
    amounts: tuple[tuple[Unit, int], ...] = (
        ("usd", round(limits.usd_per_month * NANOS_PER_USD)),
        ("requests", limits.requests_per_minute),
        ("tokens", limits.tokens_per_minute),
    )
    return [Meter(account, unit, limit) for unit, limit in amounts if limit]
