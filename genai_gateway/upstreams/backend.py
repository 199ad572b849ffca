"""The provider backend interface and its HTTP implementation."""

from __future__ import annotations

import asyncio
from base64 import b64decode
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Protocol

import orjson

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    Json,
    Media,
    RerankAnswer,
    RerankRequest,
)
from tondo.genai_gateway.errors import (
    CannotTranslate,
    UnreadableAnswer,
    UpstreamDetails,
    UpstreamFailed,
)
from tondo.genai_gateway.events import (
    Event,
    MediaGenerated,
    NativeEvent,
    Stream,
    StreamStarted,
    TextDelta,
    ToolDelta,
    UsageReported,
)
from tondo.genai_gateway.money.tokens import part_text
from tondo.genai_gateway.providers.adapter import Adapter, BatchLimit, Call, StreamReader
from tondo.genai_gateway.providers.failures import (
    extract_rate_limit_headers,
    failure_from_body,
    failure_from_status,
)
from tondo.genai_gateway.providers.fields import dropped_output
from tondo.genai_gateway.providers.identifiers import rename_calls, rename_tool
from tondo.genai_gateway.upstreams.credentials import Authentication, Secret
from tondo.genai_gateway.usage_fields import extract_usage

_DRAIN_TIMEOUT_S = 1.0
_UNSUPPORTED_PATH_STATUSES = frozenset({404, 405, 501})
_MIN_SECRET_LENGTH = 16
_MAX_ERROR_LENGTH = 600
_MAX_TIMESTAMP_S = 2**53
# Fields repeated in every chat completion chunk, and those that servers send along with the usage.
_ENVELOPE_FIELDS = frozenset(
    {"created", "id", "model", "object", "obfuscation", "service_tier", "system_fingerprint"}
)
_STATISTICS_FIELDS = frozenset({"metrics", "time_info", "timings", "x_groq"})
_TRUNCATED_MESSAGE = "the upstream's stream ended before the response was complete"
# Exceptions raised while parsing a malformed response.
_PARSE_ERRORS = (KeyError, TypeError, ValueError, AttributeError, IndexError)


class Response(Protocol):
    """A response whose body is read on demand. Reading raises UpstreamFailed."""

    status: int
    headers: Mapping[str, str]

    async def read(self) -> bytes:
        """Reads the whole body."""
        ...

    def chunks(self) -> AsyncIterator[bytes]:
        """Yields the body's chunks as they arrive."""
        ...

    def close(self) -> None:
        """Releases the response, and cancels what is still to come."""
        ...


class Upstream(Protocol):
    """Carries requests to a provider."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Sends a request, and waits for the head of its response. Raises UpstreamFailed."""
        ...


class PreparedChat(Protocol):
    """A chat request that has been translated for a provider and is ready to send.

    ``ignored`` lists the optional fields that were dropped. ``limits`` contains the provider's rate
    limit headers once it has responded.
    """

    ignored: tuple[str, ...] = ()
    limits: Mapping[str, str] = EMPTY_MAPPING

    async def answer(self) -> Answer:
        """Sends the request and returns the complete response. Raises UpstreamFailed."""
        ...

    def events(self) -> Stream:
        """Streams the response. Raises UpstreamFailed if the stream fails or is incomplete."""
        ...


class Backend(Protocol):
    """The interface for sending requests to a provider."""

    def prepare_chat(self, request: ChatRequest, model: str) -> PreparedChat:
        """Prepares a chat request for the provider. Raises CannotTranslate if unsupported."""
        ...

    def batch_limit(self, model: str) -> BatchLimit:
        """Returns the limits for one call of ``embed``."""
        return BatchLimit()

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        """Computes embeddings. Raises CannotTranslate or UpstreamFailed."""
        ...

    async def rerank(self, request: RerankRequest, model: str) -> RerankAnswer:
        """Scores documents by relevance. Raises CannotTranslate or UpstreamFailed."""
        raise CannotTranslate("this model does not support reranking", "Use another model.")

    async def count(self, request: ChatRequest, model: str) -> int | None:
        """Returns the provider's token count for a request, or None if unsupported."""
        return None


class RemoteBackend(Backend):
    """A backend that translates requests with an adapter and sends them over HTTP."""

    def __init__(
        self,
        adapter: Adapter,
        upstream: Upstream,
        base_url: str,
        clock: Clock,
        secret: Secret | None = None,
        headers: Mapping[str, str] | None = None,
        authentication: Authentication | None = None,
    ) -> None:
        self._adapter = adapter
        self._upstream = upstream
        self._base_url = base_url
        self._clock = clock
        secret, headers = secret or Secret(), headers or {}
        # Configured headers may hold secrets too. Short values, such as versions, are exempt.
        secrets = [Secret(value) for value in headers.values() if len(value) >= _MIN_SECRET_LENGTH]
        self._secrets = (secret, *secrets)
        self._authentication = authentication
        self._headers = {
            **adapter.headers("" if authentication else secret.value),
            **headers,
            "content-type": "application/json",
        }

    def prepare_chat(self, request: ChatRequest, model: str) -> RemoteChat:
        return RemoteChat(self, self._adapter, request, self._adapter.chat(request, model))

    def batch_limit(self, model: str) -> BatchLimit:
        return self._adapter.batch_limit(model)

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        call = self._adapter.embed(request, model)
        with self.redact_errors():
            body, _ = await self.fetch_json(call)
            response = _parse_or_raise(lambda: self._adapter.embedding(body))
        if len(response.vectors) != len(request.inputs):
            raise UnreadableAnswer(
                f"the upstream sent {len(response.vectors)} vectors "
                f"for {len(request.inputs)} inputs",
                details=UpstreamDetails(usage=response.usage),
            )
        return response

    async def rerank(self, request: RerankRequest, model: str) -> RerankAnswer:
        call = self._adapter.rerank(request, model)
        with self.redact_errors():
            body, _ = await self.fetch_json(call)
            response = _parse_or_raise(lambda: self._adapter.ranking(body))
        if len(response.scores) != len(request.inputs) - 1:
            raise UnreadableAnswer(
                f"the upstream ranked {len(response.scores)} "
                f"of {len(request.inputs) - 1} documents",
                details=UpstreamDetails(usage=response.usage),
            )
        return response

    async def count(self, request: ChatRequest, model: str) -> int | None:
        call = self._adapter.count(request, model)
        if call is None:
            return None
        with self.redact_errors():
            body, _ = await self.fetch_json(call)
        return _parse_or_raise(lambda: int(body[self._adapter.count_field]))

    @contextmanager
    def redact_errors(self) -> Iterator[None]:
        """Removes the provider's secret from errors, because some providers quote it."""
        try:
            yield
        except UpstreamFailed as failure:
            message, *other_args, _ = failure.args
            message = self._redact(message)[:_MAX_ERROR_LENGTH]
            error = orjson.loads(self._redact(orjson.dumps(failure.details.error).decode()))
            details = replace(failure.details, schema=self._adapter.schema, error=error)
            args: Any = (message, *other_args, details)
            raise type(failure)(*args) from None

    def _redact(self, text: str) -> str:
        for secret in self._secrets:
            text = secret.redact(text)
        return self._authentication.redact(text) if self._authentication else text

    async def fetch_json(self, call: Call) -> tuple[Json, Mapping[str, str]]:
        """Sends a non-streaming request and returns the response's JSON body and headers."""
        response = await self._post(call)
        try:
            return _parse_json_object(await response.read()), response.headers
        except UpstreamFailed as failure:
            raise UnreadableAnswer(failure.what) from None
        finally:
            response.close()

    async def open(self, call: Call) -> Response:
        """Opens a streaming response. Raises UpstreamFailed if the request fails."""
        response = await self._post(call)
        content_type = response.headers.get("content-type", "")
        if content_type.startswith(self._adapter.parser.kind):
            return response
        try:
            raise await self._non_stream_error(response, content_type)
        finally:
            response.close()

    async def _post(self, call: Call) -> Response:
        url, body = self._base_url + call.path, orjson.dumps(call.body)
        headers = {**self._headers, **call.headers}
        if self._authentication is not None:
            headers |= await self._authentication.headers(url, body)
        response = await self._upstream.post(url, headers, body)
        if response.status == 200:
            return response
        try:
            raise await self._read_error(response)
        finally:
            response.close()

    async def _read_error(self, response: Response) -> UpstreamFailed:
        try:
            body = _parse_json_object(await response.read())
        except UpstreamFailed:
            body = {}
        now = datetime.fromtimestamp(self._clock.now() / SECOND, UTC)
        return failure_from_status(response.status, response.headers, body, now)

    async def _non_stream_error(self, response: Response, content_type: str) -> UpstreamFailed:
        body = await response.read()
        if content_type.startswith("application/json"):
            data = _parse_json_object(body)
            if data.get("error"):
                return failure_from_body(data)
        return UpstreamFailed(
            f"the upstream sent {content_type or 'an unknown content type'} instead of a stream"
        )


class RemoteChat(PreparedChat):
    """A chat request to an HTTP provider."""

    def __init__(
        self, backend: RemoteBackend, adapter: Adapter, request: ChatRequest, call: Call
    ) -> None:
        self._backend = backend
        self._adapter = adapter
        self._request = request
        self._call = call
        self.ignored = call.ignored

    async def answer(self) -> Answer:
        with self._backend.redact_errors():
            body, headers = await self._send(self._backend.fetch_json)
            self.limits = extract_rate_limit_headers(headers)
            try:
                answer = _parse_or_raise(
                    lambda: _validate_response(self._adapter.answer(body, self._request))
                )
            except UnreadableAnswer as failure:
                details = UpstreamDetails(usage=extract_usage(self._adapter.schema, body))
                raise UnreadableAnswer(failure.what, details=details) from None
        if self._request.schema != (self._call.schema or self._adapter.schema):
            self.ignored += dropped_output(body, self._adapter.schema, self._request.schema)
        return rename_calls(answer, self._call.client_names)

    async def events(self) -> Stream:
        with self._backend.redact_errors():
            response = await self._send(self._backend.open)
            self.limits = extract_rate_limit_headers(response.headers)
            reader, parser = self._adapter.reader(self._request), self._adapter.parser()
            same_schema = self._request.schema == (self._call.schema or self._adapter.schema)
            omit_usage = not self._request.stream_usage
            try:
                chunks = response.chunks()
                while (chunk := await _next_chunk(chunks, reader.complete)) is not None:
                    events: list[Event] = []
                    try:
                        for name, data in parser.feed(chunk):
                            if not reader.complete and _is_terminator(name, data):
                                # Clients stop reading at it, and would miss the error.
                                raise UpstreamFailed(_TRUNCATED_MESSAGE)
                            parsed_events = _parse_events(reader, name, data)
                            if names := self._call.client_names:
                                parsed_events = [rename_tool(e, names) for e in parsed_events]
                            events += parsed_events
                            native_data = reader.amended or data
                            if omit_usage and any(
                                type(event) is UsageReported for event in parsed_events
                            ):
                                native_data = _strip_usage(native_data)
                            if same_schema and native_data:
                                events.append(NativeEvent(name, native_data))
                    except UpstreamFailed:
                        # The client still gets what arrived before the failure.
                        if events:
                            yield events
                        raise
                    # An empty list is a heartbeat, such as a ping or a comment.
                    yield events
                if not reader.complete:
                    raise UpstreamFailed(_TRUNCATED_MESSAGE)
            finally:
                response.close()

    async def _send[Parsed](self, send: Callable[[Call], Awaitable[Parsed]]) -> Parsed:
        """Sends the call, using its fallback if the server does not support the path."""
        try:
            return await send(self._call)
        except UpstreamFailed as failure:
            if (
                self._call.instead is None
                or failure.upstream_status not in _UNSUPPORTED_PATH_STATUSES
            ):
                raise
        self._call = self._call.instead
        return await send(self._call)


def _is_terminator(name: bytes, data: bytes) -> bool:
    return data == b"[DONE]" or name == b"message_stop"


def _strip_usage(data: bytes) -> bytes:
    """Removes the usage that the client did not ask for. Returns empty bytes to drop the chunk.

    Such a client expects a choice in every chunk, so one that has other content gets an empty one.
    """
    chunk = orjson.loads(data)
    chunk.pop("usage", None)
    if not chunk.get("choices"):
        if {n for n, value in chunk.items() if value} <= _ENVELOPE_FIELDS | _STATISTICS_FIELDS:
            return b""
        is_text = chunk.get("object") == "text_completion"
        content: Json = {"text": ""} if is_text else {"delta": {}}
        chunk["choices"] = [{"index": 0, **content, "finish_reason": None}]
    return orjson.dumps(chunk)


async def _next_chunk(chunks: AsyncIterator[bytes], is_complete: bool) -> bytes | None:
    """Returns the next chunk, or None at the end of the stream.

    Once the response is complete, only token usage can still arrive, so a disconnect or a brief
    timeout is treated as the end of the stream rather than a failure.
    """
    if not is_complete:
        return await anext(chunks, None)
    try:
        async with asyncio.timeout(_DRAIN_TIMEOUT_S):
            return await anext(chunks, None)
    except TimeoutError, UpstreamFailed:
        return None


def _parse_json_object(body: bytes) -> Json:
    try:
        data = orjson.loads(body)
    except orjson.JSONDecodeError:
        data = None
    # Google's servers put errors in a list.
    if isinstance(data, list) and len(data) == 1:
        data = data[0]
    if not isinstance(data, dict):
        raise UpstreamFailed("the upstream's response is not a JSON object")
    return data


def _parse_events(reader: StreamReader, name: bytes, data: bytes) -> list[Event]:
    """Parses a server-sent event into gateway events. Raises UpstreamFailed if it is invalid."""
    try:
        events = list(reader.feed(name, data))
        for event in events:
            _validate_event(event)
    except _PARSE_ERRORS as error:
        raise UpstreamFailed(_schema_error_message(error)) from None
    return events


def _validate_event(event: Event) -> None:
    """Validates an event's field types and timestamp. Raises TypeError or ValueError."""
    if type(event) is TextDelta:
        text, choice = event.text, event.choice
    else:
        if isinstance(event, StreamStarted):
            _validate_timestamp(event.created_s)
        elif isinstance(event, MediaGenerated):
            _validate_media(event.media)
        text = event.arguments if isinstance(event, ToolDelta) else getattr(event, "text", "")
        choice = getattr(event, "choice", 0)
    if not isinstance(text, str) or not isinstance(choice, int):
        raise TypeError("response text must be a string")


def _validate_timestamp(seconds: int) -> None:
    """Raises ValueError if a Unix timestamp is negative or too large for JSON clients."""
    if not 0 <= seconds <= _MAX_TIMESTAMP_S:
        raise ValueError("timestamp is out of range")


def _validate_response(response: Answer) -> Answer:
    """Validates a complete response's timestamp and text types, and returns the response."""
    _validate_timestamp(response.created_s)
    if not all(isinstance(part_text(part), str) for c in response.choices for part in c.parts):
        raise TypeError("response text must be a string")
    for part in (part for choice in response.choices for part in choice.parts):
        if isinstance(part, Media):
            _validate_media(part)
    return response


def _validate_media(media: Media) -> None:
    """Raises TypeError or ValueError unless generated media have a URL or base64 content."""
    if not isinstance(media.url, str) or not isinstance(media.data, str):
        raise TypeError("media must be strings")
    if media.kind == "audio":  # its pieces are decoded to be joined
        b64decode(media.data)


def _parse_or_raise[Parsed](read: Callable[[], Parsed]) -> Parsed:
    try:
        return read()
    except _PARSE_ERRORS as error:
        raise UnreadableAnswer(_schema_error_message(error)) from None


def _schema_error_message(error: Exception) -> str:
    return f"the upstream's response violates its schema ({type(error).__name__})"
