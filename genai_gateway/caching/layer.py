"""The response cache layer. It runs after redaction, so redacted values are never cached."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import orjson

from tondo.genai_gateway.caching.cache import CacheKey, MemoryCache
from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import Answer, Json, Opaque, Text
from tondo.genai_gateway.events import (
    CitationEvent,
    Event,
    NativeEvent,
    Stream,
    StreamAccumulator,
    UnknownEvent,
    response_to_events,
)
from tondo.genai_gateway.exchange import Exchange, Handler, Reply

# Only responses that ended normally are cached; others may end differently on a retry.
_CACHEABLE_STOP_REASONS = frozenset({"stop", "stop_sequence", "tools", "length"})
# Chat completion fields that the gateway's events can represent. Other schemas need no such list:
# they tag their content with a type, so unknown content is easy to detect.
_KNOWN_FIELDS_TEXT = """
choices content created delta finish_reason id index message model object obfuscation reasoning
reasoning_content refusal role service_tier system_fingerprint text tool_calls usage
"""
_KNOWN_FIELDS = frozenset(_KNOWN_FIELDS_TEXT.split())


class CacheLayer:
    """Serves responses from the cache on routes that enable caching.

    The request's ``Cache-Control`` header is honored: ``no-cache`` skips the lookup, ``no-store``
    bypasses the cache entirely, and ``max-age`` limits the age of a cached response.
    """

    def __init__(self, inner: Handler, cache: MemoryCache, clock: Clock) -> None:
        self._inner = inner
        self._cache = cache
        self._clock = clock

    async def __call__(self, exchange: Exchange) -> Reply:
        """Returns the cached reply, or calls the model and caches its reply."""
        ttl_s = exchange.route.cache_s
        if not ttl_s:
            return await self._inner(exchange)
        directives = _parse_cache_control(exchange.headers.get("cache-control", ""))
        key = CacheKey.of(exchange)
        if "no-cache" not in directives and "no-store" not in directives:
            cached_response, stream = (
                self._cache.get(key, self._freshness_cutoff(directives)),
                exchange.request.stream,
            )
            if cached_response is not None and (
                not stream or _can_replay_as_stream(cached_response)
            ):
                exchange.cache = "hit"
                return _replay(cached_response) if stream else cached_response
        exchange.cache = "miss"
        reply = await self._inner(exchange)
        if "no-store" in directives:
            return reply
        if isinstance(reply, Answer):
            self._store(key, reply, ttl_s)
            return reply
        return self._stream_and_store(reply, key, ttl_s)

    def evict(self, exchange: Exchange) -> None:
        """Evicts a response that a guardrail rejected, so that a retry reaches the model."""
        if exchange.route.cache_s:
            self._cache.remove(CacheKey.of(exchange))

    def _freshness_cutoff(self, directives: dict[str, str]) -> int:
        max_age = directives.get("max-age", "")
        return self._clock.now() - int(max_age) * SECOND if max_age.isdecimal() else 0

    def _store(self, key: CacheKey, response: Answer, ttl_s: int) -> None:
        if all(choice.stop in _CACHEABLE_STOP_REASONS for choice in response.choices):
            self._cache.put(key, response, ttl_s)

    async def _stream_and_store(self, stream: Stream, key: CacheKey, ttl_s: int) -> Stream:
        accumulator, is_cacheable = StreamAccumulator(), True
        try:
            async for events in stream:
                for event in events:
                    is_cacheable = is_cacheable and _is_cacheable_event(event)
                    accumulator.add(event)
                yield events
            if is_cacheable and accumulator.finished:
                self._store(key, accumulator.answer(), ttl_s)
        finally:
            await stream.aclose()  # type: ignore[attr-defined]


async def _replay(response: Answer) -> Stream:
    yield list(response_to_events(response))


def _parse_cache_control(header: str) -> dict[str, str]:
    """Parses a ``Cache-Control`` header into a dict of directives."""
    pairs = (part.strip().partition("=") for part in header.lower().split(",") if part.strip())
    return {name: value.strip('"') for name, _, value in pairs}


def _is_cacheable_event(event: Event) -> bool:
    """Checks whether a stream event can be merged into a complete response without loss."""
    if type(event) is NativeEvent:
        return event.data == b"[DONE]" or _has_only_known_fields(orjson.loads(event.data))
    return not isinstance(event, (CitationEvent, UnknownEvent))


def _can_replay_as_stream(response: Answer) -> bool:
    """Checks whether a response can be streamed without losing citations or images."""
    parts = [part for choice in response.choices for part in choice.parts]
    if any(isinstance(p, Opaque) or (isinstance(p, Text) and p.extra) for p in parts):
        return False
    return _has_only_known_fields(response.document)


def _has_only_known_fields(document: Any) -> bool:
    return "choices" not in document or all(
        name in _KNOWN_FIELDS for name in _field_names(document)
    )


def _field_names(document: Json) -> Iterator[str]:
    """Yields the names of non-empty fields, including those in choices and messages."""
    for name, value in document.items():
        if value or value == 0:
            yield name
        if name == "choices":
            for choice in value:
                yield from _field_names(choice)
        elif name in ("delta", "message") and value:
            yield from _field_names(value)
