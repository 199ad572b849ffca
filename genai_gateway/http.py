"""The gateway's HTTP API, served as a plain ASGI application under ``/llm``."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, MutableMapping
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import orjson

from tondo.genai_gateway.conversation import Answer, Json
from tondo.genai_gateway.errors import BadRequest, GatewayError, Limited, TooLarge, Unauthorized
from tondo.genai_gateway.events import Event, NativeEvent, Stream
from tondo.genai_gateway.exchange import Exchange
from tondo.genai_gateway.gateway import Gateway, RequestOrigin
from tondo.genai_gateway.keys import CALLER_HEADER, Caller, ExpiredKey, KeyAuthenticator
from tondo.genai_gateway.money.prices import NANOS_PER_USD
from tondo.genai_gateway.pacing import StartPacer
from tondo.genai_gateway.problems import encode_rate_limit_headers, error_headers, http_status
from tondo.genai_gateway.reading import parse_object
from tondo.genai_gateway.surfaces.registry import Endpoint, resolve_endpoint, surface_for_errors
from tondo.genai_gateway.surfaces.surface import (
    NativeWriter,
    StreamWriter,
    Surface,
    passthrough_response,
)

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Headers = list[tuple[bytes, bytes]]

PATH_PREFIX = "/llm"
_JSON_CONTENT_TYPE = (b"content-type", b"application/json")
_STREAM_HEADERS = [
    (b"content-type", b"text/event-stream; charset=utf-8"),
    (b"cache-control", b"no-cache"),
    (b"x-accel-buffering", b"no"),
]
# An SSE comment that prevents clients and proxies from timing out while the model is idle.
_KEEP_ALIVE_COMMENT = b":\n\n"
# The headers that the layers use.
_LAYER_HEADERS = ("cache-control", "traceparent", CALLER_HEADER)
_WATCH_DELAY_S = 0.01
_MAX_BUFFERED_BODIES = 64

_log = logging.getLogger("tondo.llm")


@dataclass(slots=True)
class RequestState:
    """The state of an in-flight HTTP request.

    Header names are lowercase. If a header is repeated, the last value wins.
    """

    scope: Scope
    receive: Receive
    send: Send
    headers: dict[str, str]
    id: str
    endpoint: Endpoint | None = None
    caller: Caller | None = None
    origin: RequestOrigin | None = None
    begun: bool = False
    held: int = 0

    @property
    def is_recorded(self) -> bool:
        """Whether the recording layer will log this request, which requires an open exchange."""
        return self.origin is not None and self.origin.is_recorded


class GatewayApp:
    """Routes and authenticates requests, limits their size, and writes responses.

    ``begin`` starts background tasks if needed; ``close`` stops them and closes connections.
    """

    def __init__(
        self,
        gateway: Gateway,
        authenticator: KeyAuthenticator,
        max_body_bytes: int,
        begin: Callable[[], None],
        close: Callable[[], Awaitable[None]],
    ) -> None:
        self._gateway = gateway
        self._authenticator = authenticator
        self._max_body_bytes = max_body_bytes
        self._buffered_bytes = 0
        self._pacer = StartPacer()
        self._on_start = begin
        self.close = close

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serves one ASGI connection: a request, or the lifespan protocol."""
        self._on_start()
        if scope["type"] == "http":
            await self._serve(scope, receive, send)
        elif scope["type"] == "lifespan":
            await self._handle_lifespan(receive, send)

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = {k.decode("latin-1"): v.decode("latin-1") for k, v in scope["headers"]}
        request_id = headers.get("x-request-id", "")[:128] or f"req_{uuid4().hex}"
        request = RequestState(scope, receive, send, headers, request_id)
        try:
            await self._handle(request)
        except Exception as error:
            failure = _public_error(error, request)
            if isinstance(error, ExpiredKey):  # recorded like any invalid key, but with its owner
                request.caller, failure = error.caller, Unauthorized(error.what, error.hint)
            if not request.is_recorded:
                surface = request.endpoint.name if request.endpoint else ""
                handler = self._gateway.handler
                handler.record_rejected_request(request.id, surface, request.caller, failure)
            await self._send_error(request, failure)
        finally:
            self._buffered_bytes -= request.held

    async def _handle(self, request: RequestState) -> None:
        scope = request.scope
        endpoint = request.endpoint = resolve_endpoint(scope["method"], _relative_path(scope))
        if endpoint.kind == "health":
            return await _send_json(request, 200, b'{"status":"ok"}', [])
        caller = request.caller = self._authenticator.authenticate(
            request.headers.get("authorization", ""),
            request.headers.get("x-api-key", ""),
            request.headers.get("host", ""),
        )
        caller.may(endpoint.scope)
        self._gateway.refresh_routes()
        if endpoint.kind == "models":
            body = self._gateway.models(caller, endpoint, request.headers)
            return await _send_json(request, 200, orjson.dumps(body), [])
        raw_body = await self._read_body(request)
        await self._pacer.wait_for_turn()
        data = endpoint.read(request.headers, parse_object(raw_body))
        del raw_body  # a stream can last minutes
        headers = {n: request.headers[n] for n in _LAYER_HEADERS if n in request.headers}
        origin = request.origin = RequestOrigin(caller, request.id, endpoint, headers)
        watcher = _DisconnectWatcher(request.receive)
        try:
            if endpoint.kind == "chat":
                await self._handle_chat(request, origin, data)
            else:
                await self._handle_non_chat(request, origin, data)
        except asyncio.CancelledError:
            if not watcher.gone:
                raise
            # The layers have released their resources, and there is no client to answer.
            watcher.task.uncancel()
        finally:
            watcher.stop()

    async def _handle_non_chat(
        self, request: RequestState, origin: RequestOrigin, data: Json
    ) -> None:
        """Handles embedding, rerank and token count requests, which are never streamed."""
        if origin.endpoint.kind != "count":
            is_rerank = origin.endpoint.kind == "rerank"
            handler = self._gateway.rerank if is_rerank else self._gateway.embed
            body, exchange = await handler(origin, data)
            await _send_json(request, 200, orjson.dumps(body), _exchange_headers(exchange))
        else:
            body = await self._gateway.count(origin, data)
            await _send_json(request, 200, orjson.dumps(body), [])

    async def _handle_chat(self, request: RequestState, origin: RequestOrigin, data: Json) -> None:
        surface = origin.endpoint.surface
        if type(data.get("prompt")) is dict:
            exchange = self._gateway.open_prompt(origin, data)
        else:
            exchange = self._gateway.open(origin, surface.read(data))
        chat_request = exchange.request
        reply = await self._gateway.handler(exchange)
        # Responses may echo request fields, so use the original request, not the redacted one.
        if isinstance(reply, Answer):
            body = passthrough_response(reply, surface.schema) or surface.answer(
                reply, chat_request
            )
            await _send_json(request, 200, orjson.dumps(body), _exchange_headers(exchange))
        else:
            await self._send_stream(request, surface, surface.writer(chat_request), exchange, reply)

    async def _send_stream(
        self,
        request: RequestState,
        surface: Surface,
        writer: StreamWriter,
        exchange: Exchange,
        stream: Stream,
    ) -> None:
        send = request.send
        # Read the first events before awaiting anything else: then every layer has started, and
        # releases its resources when the stream is closed.
        events: list[Event] | None = await anext(stream)
        request.begun, is_first_batch = True, True
        self._pacer.open_streams += 1
        try:
            await _start_response(request, 200, [*_STREAM_HEADERS, *_exchange_headers(exchange)])
            while events is not None:
                if is_first_batch and events:
                    is_first_batch = False
                    if any(type(event) is NativeEvent for event in events):
                        writer = NativeWriter(surface.schema, writer)
                # Events that arrived together are sent together: each write is a system call.
                data = b"".join(map(writer.event, events)) if events else _KEEP_ALIVE_COMMENT
                if data:
                    await send({"type": "http.response.body", "body": data, "more_body": True})
                events = await anext(stream, None)
            final_chunk = writer.end()
        except Exception as error:
            final_chunk = writer.problem(_public_error(error, request), request.id)
        finally:
            self._pacer.open_streams -= 1
            await stream.aclose()  # type: ignore[attr-defined]
        await send({"type": "http.response.body", "body": final_chunk})

    async def _send_error(self, request: RequestState, error: GatewayError) -> None:
        if request.begun:
            return
        surface = surface_for_errors(request.endpoint, request.headers)
        body = orjson.dumps(surface.problem(error, request.id))
        await _send_json(request, http_status(error), body, error_headers(error))

    async def _read_body(self, request: RequestState) -> bytes:
        """Reads the request body, enforcing the per-request and total size limits."""
        parts: list[bytes] = []
        size, message = 0, await request.receive()
        while True:
            part: bytes = message.get("body", b"")
            size += len(part)
            # Read and discard what exceeds the limits: the response follows the whole request.
            if (
                size <= self._max_body_bytes
                and self._buffered_bytes < _MAX_BUFFERED_BODIES * self._max_body_bytes
            ):
                parts.append(part)
                request.held += len(part)
                self._buffered_bytes += len(part)
            if not message.get("more_body", False):
                break
            message = await request.receive()
        if message["type"] == "http.disconnect":
            raise BadRequest("the connection closed before the request body was fully received")
        if size > self._max_body_bytes:
            raise TooLarge(
                f"the request body is {size:,} bytes; the limit is {self._max_body_bytes:,}",
                "Shorten the request, or send images by URL.",
            )
        if request.held < size:
            raise Limited("too many uploads are in progress", "Try again.", 1.0)
        return b"".join(parts)

    async def _handle_lifespan(self, receive: Receive, send: Send) -> None:
        while True:
            message = await receive()
            if message["type"] == "lifespan.shutdown":
                await self.close()
            await send({"type": message["type"] + ".complete"})
            if message["type"] == "lifespan.shutdown":
                return


def _relative_path(scope: Scope) -> str:
    path: str = scope["path"]
    return path[len(PATH_PREFIX) :] if path.startswith(f"{PATH_PREFIX}/") else path


def _public_error(error: Exception, request: RequestState) -> GatewayError:
    """Returns a client-safe error. Unexpected exceptions are logged and masked."""
    if isinstance(error, GatewayError):
        return error
    _log.error("request failed", exc_info=error, extra={"request_id": request.id})
    return GatewayError("internal error", f"Report request ID {request.id} to the operator.")


def _exchange_headers(exchange: Exchange) -> Headers:
    """Builds the ``x-tondo-*`` and rate limit response headers for an exchange."""
    values: list[tuple[bytes, str]] = []
    if exchange.served is not None:
        values.append((b"x-tondo-model", exchange.served.name))
        values.append((b"x-tondo-attempts", str(exchange.attempts)))
    if exchange.ignored:
        values.append((b"x-tondo-ignored", ", ".join(exchange.ignored)))
    if exchange.is_priced:
        values.append((b"x-tondo-cost-usd", f"{exchange.cost_nano_usd / NANOS_PER_USD:.9f}"))
    if exchange.cache:
        values.append((b"x-tondo-cache", exchange.cache))
    if exchange.prompt:
        values.append((b"x-tondo-prompt", exchange.prompt))
    headers = [(name, value.encode("latin-1", "replace")) for name, value in values]
    return headers + encode_rate_limit_headers(exchange.limits) if exchange.limits else headers


async def _send_json(request: RequestState, status: int, body: bytes, headers: Headers) -> None:
    request.begun = True
    await asyncio.sleep(0)  # so that writes happen together, as in HttpUpstream.post
    await _start_response(
        request, status, [_JSON_CONTENT_TYPE, (b"content-length", b"%d" % len(body)), *headers]
    )
    await request.send({"type": "http.response.body", "body": body})


async def _start_response(request: RequestState, status: int, headers: Headers) -> None:
    request_id = request.id.encode("latin-1", "replace")
    all_headers = [(b"x-request-id", request_id), (b"request-id", request_id), *headers]
    await request.send({"type": "http.response.start", "status": status, "headers": all_headers})


class _DisconnectWatcher:
    """Cancels the current task when the client disconnects.

    Watching starts after a short delay: for short requests the extra task costs more than it saves.
    """

    def __init__(self, receive: Receive) -> None:
        task = asyncio.current_task()
        assert task is not None
        self.task, self.gone = task, False
        self._receive = receive
        self._watch_task: asyncio.Task[None] | None = None
        self._timer = asyncio.get_running_loop().call_later(_WATCH_DELAY_S, self._start_watching)

    def stop(self) -> None:
        """Stops watching for a client disconnect."""
        self._timer.cancel()
        if self._watch_task is not None:
            self._watch_task.cancel()

    def _start_watching(self) -> None:
        self._watch_task = asyncio.create_task(self._cancel_on_disconnect())

    async def _cancel_on_disconnect(self) -> None:
        while (await self._receive())["type"] != "http.disconnect":
            pass
        self.gone = True
        self.task.cancel()
