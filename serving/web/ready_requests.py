"""Serves the requests that one turn of the event loop has read, by model and tier 1 first.

Nothing waits for more requests. But the longer the backlog is, the less each of them costs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Protocol

from tondo.serving.admission.admission import TIMEOUT
from tondo.serving.callers import CALLER_HEADER
from tondo.serving.inputs.call import Call, Headers, RequestGroup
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
    """Whether the last group was answered whole. If so, a single request is tried as a group."""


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
                group = dict(requests[start : start + _MAX_GROUP])
                try:
                    _serve_group(kind, group, self._loop.time())
                except Exception:  # the other groups must still be served
                    _log.exception("request failed")
                    for connection in group.values():
                        connection.abort()


def _serve_group(kind: RequestKind, waiting: dict[Call, WaitingConnection], now: float) -> None:
    if (len(waiting) > 1 or kind.was_ready) and (serve := FastPathMiddleware.at_once) is not None:
        group = RequestGroup([*waiting])
        first = group.requests[0]
        serve(call := Call(first.path, first.headers, first.body, first.query, group=group))
        kind.tier, kind.was_ready = call.tier or kind.tier, len(group.predictions) == len(waiting)
        # All are encoded first: each write wakes the proxy, which then finds more to read.
        preamble, responses = waiting[first].encode_preamble(200), {}
        for request, body in group.predictions.items():
            parts = preamble, len(body), request.id.encode("latin-1"), body
            responses[request] = _PREDICTION % parts
        for request, refusal in group.refusals.items():
            responses[request] = waiting[request].encode_response(*refusal)
        for request, response in responses.items():
            waiting[request].finish(response, now)
            del waiting[request]
    for request, connection in waiting.items():
        connection.serve_alone(request)
        kind.tier = request.tier or kind.tier
