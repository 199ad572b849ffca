"""A minimal HTTP/1.1 client for model servers, with connection pooling.

Each request uses 40 µs of CPU time, compared with 105 µs for aiohttp, which would slow the gateway
by about a sixth. The client does not follow redirects and ignores proxy environment variables. IP
addresses are checked after resolution to prevent DNS rebinding. Only this module and
``addresses.py`` use sockets.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from functools import lru_cache
from urllib.parse import SplitResult, urlsplit

import httptools

from tondo.genai_gateway.errors import UpstreamFailed
from tondo.genai_gateway.operating_system import KEEP_ALIVE_OPTIONS
from tondo.genai_gateway.upstreams.addresses import resolve_host

MAX_RESPONSE_BYTES = 64 * 1024 * 1024
# Shorter than the default first-token timeout, so that an unreachable target is not mistaken for
# a slow one. Requests that time out are billed, but connection failures are not.
_CONNECT_TIMEOUT_S = 5.0
_IDLE_S = 30.0
_HIGH_WATER_BYTES = 1024 * 1024

_Origin = tuple[str, str, int]


class HttpUpstream:
    """An HTTP client with connection pooling. Set ``private`` to allow private networks."""

    def __init__(self, private: bool = False) -> None:
        self._allow_private = private
        self._idle_connections: dict[_Origin, list[_Connection]] = {}
        self._ssl_context: ssl.SSLContext | None = None
        self._closed = False

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> HttpResponse:
        """Sends a POST request and waits for the response headers. Raises UpstreamFailed."""
        # Requests that are ready together are then sent together. A write between any two would
        # wake other processes and empty the CPU's caches, which costs a tenth of the throughput.
        await asyncio.sleep(0)
        parts, origin = _split_url(url)
        connection = self._pop_idle_connection(origin) or await self._connect(origin)
        try:
            connection.send(_encode_request_head(parts, headers, len(body)) + body)
            await connection.head
        except BaseException:
            connection.abort()
            raise
        return HttpResponse(connection)

    async def close(self) -> None:
        """Closes idle connections. Active connections close when their responses finish."""
        self._closed = True
        for connections in self._idle_connections.values():
            for connection in connections:
                connection.abort()
        self._idle_connections = {}

    def _pop_idle_connection(self, origin: _Origin) -> _Connection | None:
        """Takes the most recently used open connection from the pool, or returns None."""
        pool = self._idle_connections.get(origin)
        while pool:
            connection = pool.pop()
            if connection.is_usable():
                return connection
            connection.abort()
        return None

    async def _connect(self, origin: _Origin) -> _Connection:
        scheme, host, port = origin
        loop = asyncio.get_running_loop()
        context = self._get_ssl_context() if scheme == "https" else None
        name = host if context else None
        failure: Exception = OSError("no IP address found for the host")
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                for address in await resolve_host(host, port, self._allow_private):
                    try:
                        _, connection = await loop.create_connection(
                            lambda: _Connection(self._return_to_pool, origin),
                            address,
                            port,
                            ssl=context,
                            server_hostname=name,
                        )
                        return connection
                    except OSError as error:
                        failure = error
        except TimeoutError:
            raise UpstreamFailed(
                f"connecting to the upstream timed out after {_CONNECT_TIMEOUT_S:g} s"
            ) from None
        reason = getattr(failure, "strerror", None) or type(failure).__name__
        raise UpstreamFailed(f"no connection to the upstream: {reason}")

    def _get_ssl_context(self) -> ssl.SSLContext:
        if self._ssl_context is None:
            self._ssl_context = ssl.create_default_context()
        return self._ssl_context

    def _return_to_pool(self, connection: _Connection) -> None:
        if self._closed:
            connection.abort()
            return
        pool = self._idle_connections.setdefault(connection.origin, [])
        # The first one has been idle longest. Dropping it shrinks the pool after a burst.
        if pool and not pool[0].is_usable():
            pool.pop(0).abort()
        pool.append(connection)


class HttpResponse:
    """An HTTP response whose body is read on demand."""

    def __init__(self, connection: _Connection) -> None:
        self._connection = connection
        self.status = connection.status
        self.headers: Mapping[str, str] = connection.headers

    async def read(self) -> bytes:
        """Reads the full body. Raises UpstreamFailed if it is truncated or too large."""
        parts: list[bytes] = []
        size = 0
        async for part in self.chunks():
            size += len(part)
            if size > MAX_RESPONSE_BYTES:
                self.close()
                raise UpstreamFailed(
                    f"the upstream's response exceeds {MAX_RESPONSE_BYTES:,} bytes"
                )
            parts.append(part)
        return b"".join(parts)

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yields body chunks as they arrive. Raises UpstreamFailed if the body is truncated."""
        while (chunk := await self._connection.chunk()) is not None:
            yield chunk

    def close(self) -> None:
        """Returns the connection to the pool, or closes it if it cannot be reused."""
        self._connection.release()


class _Connection(asyncio.Protocol):
    """An HTTP/1.1 connection that handles one request at a time."""

    def __init__(self, return_to_pool: Callable[[_Connection], None], origin: _Origin) -> None:
        self.origin = origin
        self._return_to_pool = return_to_pool
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._idle_since = self._loop.time()
        self._reset()

    def _reset(self) -> None:
        self.head: asyncio.Future[None] = self._loop.create_future()
        self.status = 0
        self.headers: dict[str, str] = {}
        self._parser = httptools.HttpResponseParser(self)
        self._body: list[bytes] = []
        self._size = 0
        self._is_complete = False
        self._keep = False
        self._released = False
        self._failure: UpstreamFailed | None = None
        self._waiter: asyncio.Future[None] | None = None

    def send(self, request: bytes) -> None:
        """Sends a request."""
        self._reset()
        assert self._transport is not None
        self._transport.write(request)

    def is_usable(self) -> bool:
        """Returns whether the connection is open and within its idle timeout."""
        return self._is_open() and self._loop.time() - self._idle_since < _IDLE_S

    async def chunk(self) -> bytes | None:
        """Returns the next body chunk, or None at the end. Raises UpstreamFailed if truncated."""
        while not self._body:
            if self._is_complete:
                self.release()
                return None
            if self._failure is not None:
                raise self._failure
            self._waiter = self._loop.create_future()
            await self._waiter
        data = b"".join(self._body) if len(self._body) > 1 else self._body[0]
        self._body, self._size = [], 0
        if self._transport is not None:
            self._transport.resume_reading()
        return data

    def release(self) -> None:
        """Returns the connection to the pool if its response is complete, else closes it."""
        if self._released:
            return
        self._released = True
        if self._is_complete and self._keep and self._is_open():
            self._idle_since = self._loop.time()
            self._return_to_pool(self)
        else:
            self.abort()

    def abort(self) -> None:
        """Closes the connection immediately."""
        self._released = True
        if self.head.done() and not self.head.cancelled():
            self.head.exception()
        if self._transport is not None:
            self._transport.abort()

    def _is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Stores the transport and enables TCP keepalive to detect dead hosts."""
        self._transport = transport  # type: ignore[assignment]
        sock = transport.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in KEEP_ALIVE_OPTIONS:
            sock.setsockopt(socket.IPPROTO_TCP, option, value)

    def data_received(self, data: bytes) -> None:
        """Parses incoming bytes. Closes the connection if no request is in flight."""
        if self._is_complete or (self._released and self.head.done()):
            self.abort()
            return
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError, ValueError:
            self._fail("the upstream's response is not valid HTTP")
            self.abort()

    def connection_lost(self, error: Exception | None) -> None:
        """Completes a close-delimited response, and fails any other unfinished response."""
        if self._is_complete:
            return
        has_framing = "content-length" in self.headers or "transfer-encoding" in self.headers
        if self.head.done() and not has_framing and error is None:
            self.on_message_complete()
        elif not self.head.done():
            self._fail("the upstream closed the connection")
        else:
            self._fail("the upstream closed the connection before the end of its response")

    def on_header(self, name: bytes, value: bytes) -> None:
        """Stores a response header. Called by the HTTP parser."""
        self.headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        """Stores the status code and wakes the caller, unless this is a 1xx response."""
        self.status = self._parser.get_status_code()
        if self.status >= 200 and not self.head.done():
            self.head.set_result(None)

    def on_body(self, data: bytes) -> None:
        """Buffers a body chunk, and pauses reading if the buffer exceeds the high-water mark."""
        self._body.append(data)
        self._size += len(data)
        if self._size > _HIGH_WATER_BYTES and self._transport is not None:
            self._transport.pause_reading()
        self._wake_reader()

    def on_message_complete(self) -> None:
        """Marks the response as complete, unless it is an interim (1xx) response."""
        if self.status >= 200:
            self._is_complete = True
            self._keep = self._parser.should_keep_alive()
            self._wake_reader()
        else:
            self.headers = {}

    def _fail(self, message: str) -> None:
        self._failure = UpstreamFailed(message)
        if not self.head.done():
            self.head.set_exception(self._failure)
        self._wake_reader()

    def _wake_reader(self) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)


@lru_cache(maxsize=1_024)
def _split_url(url: str) -> tuple[SplitResult, _Origin]:
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return parts, (parts.scheme, parts.hostname or "", port)


def _encode_request_head(parts: SplitResult, headers: Mapping[str, str], length: int) -> bytes:
    path = parts.path or "/"
    lines = [f"POST {path}?{parts.query} HTTP/1.1" if parts.query else f"POST {path} HTTP/1.1"]
    lines.append(f"host: {parts.netloc}")
    lines += [f"{name}: {value}" for name, value in headers.items()]
    lines += ["accept-encoding: identity", "user-agent: tondo", f"content-length: {length}", "", ""]
    return "\r\n".join(lines).encode("latin-1")
