"""A fast path that serves short requests as soon as they are read, bypassing ASGI.

A request qualifies if its body is short and no earlier request on the connection is waiting for a
response. The handler can still fall back to the ASGI path, for example to load a model. A request
that waits for a store or a model batch is suspended, and holds up only its own connection.

Clients tend to repeat the same headers, so parsed headers are cached. Requests that arrive in one
piece are served together (see ready_requests.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from time import perf_counter_ns
from urllib.parse import unquote
from weakref import WeakKeyDictionary

import httptools
from uvicorn.protocols.http.httptools_impl import STATUS_LINE

from tondo.features.system import fibers
from tondo.serving.admission.admission import LONG
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.inputs.call import Call, Headers, Response
from tondo.serving.web.ready_requests import (
    MAX_GROUPED_BYTES,
    ReadyRequests,
    RequestKind,
    request_kind,
)
from tondo.serving.web.response_buffering import CoalescingHttpProtocol
from tondo.serving.web.shell import FastPathMiddleware

_CACHE_SIZE = 4_096
_UNIQUE_HEADERS = frozenset((b"traceparent", b"x-request-id"))
_END_OF_HEADERS = b"\r\n\r\n"


class ShortRequests(CoalescingHttpProtocol):
    """A Uvicorn protocol that uses ASGI only for requests that cannot be served inline."""

    # Uvicorn's own attributes are too many for Python's fast instance dictionaries.
    __slots__ = (
        "_began_in_read",
        "_body_bytes_before_read",
        "_data",
        "_extra_scope",
        "_held_data",
        "_is_between_requests",
        "_is_first_in_read",
        "_is_shutting_down",
        "_last_active_at",
        "_previous_tail",
        "_raw_transport",
        "_ready",
        "_short_request",
        "_socket",
        "_suspended_request",
        "cycle",
        "flow",
        "timeout_keep_alive_task",
    )

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Sets up a new connection."""
        super().connection_made(transport)
        self._short_request: Call | None = None
        """The short request that is being received."""
        self._is_between_requests = True
        """Whether the parser has read the last request to its end."""
        self._is_first_in_read = True
        """Whether this is the first request in the data. Later ones must yield to the loop."""
        self._extra_scope: Sequence[tuple[str, object]] = ()
        """Extra scope entries that the handler sets for a request on the ASGI path."""
        self._suspended_request: Call | None = None
        self._held_data = b""
        """What the client sent while a request was suspended."""
        self._is_shutting_down = self._began_in_read = False
        self._body_bytes_before_read: int | None = None
        self._data = self._previous_tail = b""
        self._last_active_at = 0.0
        self._ready = _ready_requests.setdefault(self.server_state, ReadyRequests(self.loop))
        self._ready.has_accepted, self._raw_transport = True, transport

    def data_received(self, data: bytes) -> None:  # type: ignore[override]
        """Handles bytes received on the connection."""
        if self._suspended_request is not None:
            self._held_data += data
            self.flow.pause_reading()
            return
        end = data.find(_END_OF_HEADERS) + len(_END_OF_HEADERS)
        head = _header_cache.get(data[:end]) if self._is_between_requests else None
        if head is None or len(data) - end != head.length or not self._can_respond():
            self._parse(data, is_first=True)
            return
        request = Call(head.path, head.headers, data[end:], head.query)
        if head.kind is not None:
            self._data = data
            self._wait_for_group(head.kind, request)
        elif not self._try_serve_inline(request):
            self._parse(data, is_first=False)

    def _wait_for_group(self, kind: RequestKind, request: Call) -> None:
        request.came = BUSY_LOOP.came(self._socket, perf_counter_ns())
        self._suspended_request = request
        self._ready.add(kind, self, request)

    def finish(self, response: bytes, now: float) -> None:
        """Sends the response that the waiting request got in its group."""
        self._suspended_request, self._last_active_at = None, now
        if not self._raw_transport.is_closing():
            # A turn of the loop has passed since the request, so no earlier headers are buffered.
            self._raw_transport.write(response)
            if self.timeout_keep_alive_task is None:
                self.timeout_keep_alive_handler()
            if self._is_shutting_down or self._held_data:
                self._resume()

    def serve_alone(self, request: Call) -> None:
        """Serves the waiting request without a group."""
        self._suspended_request = None
        if not self.transport.is_closing():
            if not self._try_serve_inline(request):
                self._parse(self._data, is_first=False)
            if self._suspended_request is None:
                self._resume()

    def abort(self) -> None:
        """Closes the connection without a response."""
        self.transport.close()

    def _parse(self, data: bytes, *, is_first: bool) -> None:
        partial = self._short_request
        self._body_bytes_before_read = None if partial is None else len(partial.body)
        self._previous_tail = (
            b"" if self._is_between_requests else (self._previous_tail + self._data[-3:])[-3:]
        )
        self._data, self._is_first_in_read = data, is_first
        self._began_in_read = self._is_between_requests
        super().data_received(data)

    def on_message_begin(self) -> None:
        """Resets the request state. Uvicorn's setup is deferred until ASGI is needed."""
        self.url, self.headers, self._is_between_requests = b"", [], False

    def on_header(self, name: bytes, value: bytes) -> None:
        """Collects a header."""
        self.headers.append((name.lower(), value.rstrip(b" \t")))

    def on_headers_complete(self) -> None:
        """Chooses between the fast path and the ASGI path."""
        headers = dict(self.headers)
        if self._is_short_request(headers):
            path, query = _split_url(self.url)
            self._short_request = Call(self.root_path + path, headers, query=query)
        else:
            self._start_asgi_request(headers)

    def on_body(self, body: bytes) -> None:
        """Collects a chunk of the body."""
        if self._short_request is None:
            super().on_body(body)
        else:
            self._short_request.body += body

    def on_message_complete(self) -> None:
        """Serves a fully received request, inline if possible."""
        request, self._is_between_requests = self._short_request, True
        if request is not None:
            self._is_first_in_read = False
            if self._is_last_in_read(request) and self._serve_parsed(request):
                self._short_request = None
                return
            self._start_asgi_request(request.headers)
        super().on_message_complete()

    def shutdown(self) -> None:
        """Closes the connection after the current request."""
        if self._suspended_request is not None:
            self._is_shutting_down = True
            return
        if self._short_request is not None:
            self._start_asgi_request(self._short_request.headers)
        super().shutdown()

    def _try_serve_inline(self, request: Call) -> bool:
        """Serves a request inline. Returns False if it needs the ASGI path."""
        self._last_active_at = self.loop.time()
        came = BUSY_LOOP.came(self._socket, perf_counter_ns())
        request.came = min(came, request.came or came)
        serve = FastPathMiddleware.at_once
        response = None if serve is None else fibers.start(serve, request)
        if response is None:
            self._extra_scope = request.more_scope
            return False
        if isinstance(response, tuple):
            self._send(response)
        else:
            self._suspended_request = request
            response.add_done_callback(self._finish_suspended)
        return True

    def _finish_suspended(self, outcome: asyncio.Future[Response | None]) -> None:
        self._suspended_request, self._last_active_at = None, self.loop.time()
        if self.transport.is_closing():
            return
        try:
            response = outcome.result()
            assert response is not None, "a request that has waited cannot start again"
        except BaseException:
            self.transport.close()
            raise
        self._send(response)
        self._resume()

    def _resume(self) -> None:
        if self._is_shutting_down:
            self.shutdown()
        elif self._held_data:
            data, self._held_data = self._held_data, b""
            self.flow.resume_reading()
            self.data_received(data)

    def _send(self, response: Response) -> None:
        self.transport.write(self.encode_response(*response))
        if self.timeout_keep_alive_task is None:
            self.timeout_keep_alive_handler()

    def _serve_parsed(self, request: Call) -> bool:
        """Serves a request whose headers were not cached. Returns False if it needs ASGI."""
        if not self._began_in_read:  # its bytes are gone, so it could not be parsed again
            return self._try_serve_inline(request)
        headers, length = request.headers, len(request.body)
        kind = request_kind(self.url, headers) if length <= MAX_GROUPED_BYTES else None
        head = _RequestHead(request.path, request.query, headers, length, kind)
        if kind is not None and kind.tier:
            self._wait_for_group(kind, request)
        elif not self._try_serve_inline(request):
            return False
        elif kind is not None:
            kind.tier = request.tier
        if headers.keys().isdisjoint(_UNIQUE_HEADERS):
            if len(_header_cache) >= _CACHE_SIZE:
                _header_cache.clear()
            _header_cache[self._data[: len(self._data) - length]] = head
        return True

    def _is_last_in_read(self, request: Call) -> bool:
        """Whether no pipelined request follows, whose response could overtake this one's."""
        if self._body_bytes_before_read is not None:
            return len(self._data) == len(request.body) - self._body_bytes_before_read
        # If the headers began in an earlier read, their end may be split between the two.
        window = self._previous_tail + self._data
        return window.find(_END_OF_HEADERS) + len(_END_OF_HEADERS) + len(request.body) == len(
            window
        )

    def _can_respond(self) -> bool:
        """Whether the connection is ready to send a response."""
        cycle = self.cycle
        return (cycle is None or cycle.response_complete) and not self.flow.write_paused

    def _is_short_request(self, headers: Mapping[bytes, bytes]) -> bool:
        length = headers.get(b"content-length", b"")
        return (
            FastPathMiddleware.at_once is not None
            and length.isdigit()
            and int(length) <= LONG
            and b"expect" not in headers
            and self._is_first_in_read
            and self._can_respond()
            and self.parser.get_method() == b"POST"
            and self.parser.should_keep_alive()
            # Without this header, only connections of HTTP/1.1 are kept.
            and (b"connection" not in headers or self.parser.get_http_version() == "1.1")
        )

    def _start_asgi_request(self, headers: Mapping[bytes, bytes]) -> None:
        """Hands a request to the ASGI path, with the data received so far."""
        url, received_headers, request = self.url, self.headers, self._short_request
        super().on_message_begin()
        self.url = url
        self.headers += received_headers
        self.expect_100_continue = headers.get(b"expect", b"").lower() == b"100-continue"
        super().on_headers_complete()
        self.scope.update(self._extra_scope)  # type: ignore[typeddict-item]
        self._short_request, self._extra_scope = None, ()
        if request is not None and request.body:
            super().on_body(request.body)

    def encode_preamble(self, status: int) -> bytes:
        """Returns the status line and Uvicorn's default headers."""
        return _encode_preamble(status, tuple(self.server_state.default_headers))

    def encode_response(self, status: int, headers: Headers, body: bytes) -> bytes:
        """Returns a whole response."""
        lines = [b"%b: %b\r\n" % header for header in headers]
        return b"".join((self.encode_preamble(status), *lines, b"\r\n", body))

    # Uvicorn starts and cancels a timer for each request. Here one timer looks at the time of the
    # last request, and starts again for what is left.

    def _unset_keepalive_if_required(self) -> None:
        self._last_active_at = self.loop.time()

    def on_response_complete(self) -> None:
        """Finishes a request that took the ASGI path."""
        timer = self.timeout_keep_alive_task
        super().on_response_complete()
        if timer is not None and timer is not self.timeout_keep_alive_task:
            timer.cancel()

    def timeout_keep_alive_handler(self) -> None:
        """Closes the connection if it has been idle for long enough."""
        is_idle = (
            self._short_request is None
            and self._suspended_request is None
            and (self.cycle is None or self.cycle.response_complete)
        )
        idle_since = self._last_active_at if is_idle else self.loop.time()
        remaining_s = idle_since + self.timeout_keep_alive - self.loop.time()
        if remaining_s <= 0:
            super().timeout_keep_alive_handler()
        else:
            self.timeout_keep_alive_task = self.loop.call_later(
                remaining_s, self.timeout_keep_alive_handler
            )

    def connection_lost(self, exc: Exception | None) -> None:
        """Cleans up after the connection closes."""
        super().connection_lost(exc)
        if self.timeout_keep_alive_task is not None:
            self.timeout_keep_alive_task.cancel()


@dataclass(frozen=True, slots=True)
class _RequestHead:
    """A parsed request line and headers."""

    path: str
    query: bytes
    headers: Mapping[bytes, bytes]
    length: int
    kind: RequestKind | None


_header_cache: dict[bytes, _RequestHead] = {}
_ready_requests = WeakKeyDictionary[object, ReadyRequests]()


@lru_cache(_CACHE_SIZE)
def _split_url(url: bytes) -> tuple[str, bytes]:
    """Splits a URL into its path and query string, as Uvicorn does."""
    parsed_url = httptools.parse_url(url)
    return unquote(parsed_url.path.decode("ascii")), parsed_url.query or b""


@lru_cache(64)
def _encode_preamble(status: int, headers: tuple[tuple[bytes, bytes], ...]) -> bytes:
    """Encodes the status line and Uvicorn's default response headers."""
    return b"".join((STATUS_LINE[status], *[b"%b: %b\r\n" % header for header in headers]))
