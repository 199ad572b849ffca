"""Makes Uvicorn send response headers and body in one write, and records request arrival times.

By default, Uvicorn uses two writes. Each is a system call that wakes HAProxy, which then also
forwards two pieces. Headers are therefore buffered until the body is written, but for at most one
event loop iteration, so that a slow body does not delay them.
"""

from __future__ import annotations

import asyncio
import socket
from time import perf_counter_ns
from typing import Any

from uvicorn import config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from tondo.serving.capacity.busy import ARRIVAL_KEY, BUSY_LOOP


class CoalescingHttpProtocol(HttpToolsProtocol):
    """A Uvicorn protocol that sends response headers and body in a single write."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Sets up a new connection with a write-coalescing transport."""
        super().connection_made(CoalescingTransport(transport, self.loop))  # type: ignore[arg-type]
        connection = transport.get_extra_info("socket")
        # Uvloop's transport creates a new socket object for every access, which takes 15 µs.
        self._socket = socket.fromfd(connection.fileno(), connection.family, connection.type)

    def connection_lost(self, exc: Exception | None) -> None:
        """Cleans up after the connection closes."""
        self._socket.close()
        super().connection_lost(exc)

    def _should_upgrade(self) -> bool:
        """Ignores protocol upgrade requests, which HTTP permits."""
        return False

    def _unsupported_upgrade_warning(self) -> None:
        """Suppresses Uvicorn's warning about ignored upgrade requests."""

    def on_headers_complete(self) -> None:
        """Starts a request, and records its arrival time."""
        self.scope[ARRIVAL_KEY] = BUSY_LOOP.came(self._socket, perf_counter_ns())  # type: ignore[literal-required]
        super().on_headers_complete()


class CoalescingTransport:
    """A transport that buffers response headers until the next write."""

    __slots__ = ("_buffered_headers", "_loop", "_transport", "is_closing")

    def __init__(self, transport: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
        self._transport = transport
        self._loop, self.is_closing = loop, transport.is_closing
        self._buffered_headers = b""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def write(self, data: bytes) -> None:
        """Buffers response headers, or writes data together with any buffered headers."""
        if self._buffered_headers:
            data, self._buffered_headers = self._buffered_headers + data, b""
        elif data.endswith(b"\r\n\r\n") and data.startswith(b"HTTP/1.1 "):
            self._buffered_headers = data
            self._loop.call_soon(self.flush)
            return
        self._transport.write(data)

    def flush(self) -> None:
        """Writes any buffered response headers."""
        if self._buffered_headers:
            headers, self._buffered_headers = self._buffered_headers, b""
            self._transport.write(headers)

    def close(self) -> None:
        """Closes the connection once everything is written."""
        self.flush()
        self._transport.close()


def enable_write_coalescing() -> None:
    """Enables write coalescing for Uvicorn servers started later in this process."""
    config.HTTP_PROTOCOLS["auto"] = "tondo.serving.web.short_requests:ShortRequests"
