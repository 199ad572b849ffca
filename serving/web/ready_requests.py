"""Serves the requests that one turn of the event loop has read, by model and tier 1 first.

Nothing waits for more requests. But the longer the backlog is, the less each of them costs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from contextvars import Context
from dataclasses import dataclass
from functools import lru_cache
from typing import Protocol

from tondo.serving.admission.admission import TIMEOUT
from tondo.serving.callers import CALLER_HEADER
from tondo.serving.inputs.call import Call, Headers, Response
from tondo.serving.web.shell import FastPathMiddleware

MAX_GROUPED_BYTES = 2_048
"""A longer body has so many rows that it gains little."""
_MAX_GROUP = _MAX_ACCEPTS = 64
_DECIDING_HEADERS = (
    b"authorization",
    b"content-encoding",
    b"content-type",
    b"host",
    TIMEOUT,
    CALLER_HEADER.encode(),
)
"""All headers that are read once for a whole group."""
_PREDICTION = (
    b"%bcontent-type: application/json\r\ncontent-length: %d\r\nx-request-id: %b\r\n\r\n%b"
)
_log = logging.getLogger("tondo.serving")


@dataclass(slots=True, eq=False)
class RequestKind:
    """Identifies requests that can share a group. ``tier`` is 0 until one was admitted inline."""

    tier: int = 0
    was_ready: bool = False
    """Whether the last group left no request. If so, a single request is tried as a group."""


def request_kind(url: bytes, headers: Mapping[bytes, bytes]) -> RequestKind:
    """Returns the kind that all requests with this URL and equivalent headers have."""
    return _shared_kind(url, *map(headers.get, _DECIDING_HEADERS))


@lru_cache(16_384)
def _shared_kind(*parts: bytes | None) -> RequestKind:
    return RequestKind()


class WaitingConnection(Protocol):
    """A connection whose request is ready."""

    def encode_preamble(self, status: int) -> bytes:
        """Returns the status line and the headers that all of the server's responses have."""
        ...

    def encode_response(self, status: int, headers: Headers, body: bytes) -> bytes:
        """Returns a whole response."""
        ...

    def finish(self, response: bytes, now: float) -> None:
        """Sends the response that the request got in its group, at the loop's time ``now``."""
        ...

    def serve_alone(self, request: Call) -> None:
        """Serves the request without a group."""
        ...

    def abort(self) -> None:
        """Closes the connection without a response."""
        ...


class ReadyRequests:
    """The requests of one server that have been read, but not yet served."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: dict[RequestKind, list[tuple[Call, WaitingConnection]]] = {}
        self.has_accepted = False
        """Set by each new connection."""

    def add(self, kind: RequestKind, connection: WaitingConnection, request: Call) -> None:
        """Serves a request as soon as the loop has read the other sockets that are ready."""
        if not self._waiting:
            self._loop.call_soon(self._serve_all)
        self._waiting.setdefault(kind, []).append((request, connection))

    def _serve_all(self, accepts: int = 0) -> None:
        # The loop accepts one connection per turn. If every turn also served the whole backlog,
        # a burst of new connections would wait for seconds.
        if self.has_accepted and accepts < _MAX_ACCEPTS:
            self.has_accepted = False
            self._loop.call_soon(self._serve_all, accepts + 1)
            return
        waiting, self._waiting = self._waiting, {}
        for kind in sorted(waiting, key=lambda each: each.tier) if len(waiting) > 1 else waiting:
            requests = waiting[kind]
            for start in range(0, len(requests), _MAX_GROUP):
                group = _WaitingGroup(self._loop, kind, dict(requests[start : start + _MAX_GROUP]))
                try:
                    group.serve()
                except Exception:  # the other groups must still be served
                    _log.exception("request failed")
                    group.abort()


class _WaitingGroup:
    """A ``RequestGroup``. Its connections may go on with their next requests in any of its calls.

    So they are called in a context of their own, without the group's deadline and caller.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        kind: RequestKind,
        connections: dict[Call, WaitingConnection],
    ) -> None:
        self._loop, self._kind, self._connections = loop, kind, connections
        self._claimed: set[Call] = set()
        self._is_serving = False
        self.requests = [*connections]

    def serve(self) -> None:
        kind, first, serve = self._kind, self.requests[0], FastPathMiddleware.at_once
        if (len(self.requests) > 1 or kind.was_ready) and serve is not None:
            self._is_serving = True
            serve(call := Call(first.path, first.headers, first.body, first.query, group=self))
            self._is_serving = False
            kind.tier, kind.was_ready = (
                call.tier or kind.tier,
                self._claimed.issuperset(self._connections),
            )
        self._serve_unclaimed()

    def abort(self) -> None:
        for request in self._connections.keys() - self._claimed:
            self._connections.pop(request).abort()

    def claim(self, requests: Iterable[Call]) -> None:
        self._claimed.update(requests)

    def send_predictions(self, bodies: Mapping[Call, bytes]) -> None:
        # All are encoded first: each write wakes the proxy, which then finds more to read.
        preamble, responses = b"", []
        for request, body in bodies.items():
            connection = self._connections.pop(request)
            preamble = preamble or connection.encode_preamble(200)
            parts = preamble, len(body), request.id.encode("latin-1"), body
            responses.append((connection, _PREDICTION % parts))
        Context().run(_finish, responses, self._loop.time())

    def send(self, request: Call, response: Response) -> None:
        connection = self._connections.pop(request)
        responses = [(connection, connection.encode_response(*response))]
        Context().run(_finish, responses, self._loop.time())

    def leave(self, requests: Iterable[Call]) -> None:
        self._claimed.difference_update(requests)
        if not self._is_serving:
            self._loop.call_soon(self._serve_unclaimed, context=Context())

    def _serve_unclaimed(self) -> None:
        for request in [each for each in self._connections if each not in self._claimed]:
            self._connections[request].serve_alone(request)
            del self._connections[request]
            self._kind.tier = request.tier or self._kind.tier


def _finish(responses: list[tuple[WaitingConnection, bytes]], now: float) -> None:
    for connection, response in responses:
        connection.finish(response, now)
