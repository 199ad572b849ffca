"""Serves the requests that one turn of the event loop has read, by model and tier 1 first.

Nothing waits for more requests. But the longer the backlog is, the less each of them costs.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass
from typing import Any, Protocol

from tondo.serving.inputs.call import Call, RequestGroup
from tondo.serving.web.shell import FastPathMiddleware

MAX_GROUPED_BYTES = 2_048
"""A longer body has so many rows that it gains little."""
_MAX_GROUP = 64
_log = logging.getLogger("tondo.serving")


@dataclass(slots=True, eq=False)
class RequestKind:
    """Identifies the requests whose heads differ only in their length."""

    tier: int = 0


class WaitingConnection(Protocol):
    """A connection whose request is ready."""

    def send_prediction(self, response: dict[str, Any]) -> None:
        """Sends the response that the request got in its group."""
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
        self._waiting: dict[RequestKind, list[tuple[WaitingConnection, Call]]] = {}

    def add(self, kind: RequestKind, connection: WaitingConnection, request: Call) -> None:
        """Serves a request as soon as the loop has read the other sockets that are ready."""
        if not self._waiting:
            self._loop.call_soon(self._serve_all)
        self._waiting.setdefault(kind, []).append((connection, request))

    def _serve_all(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for kind in sorted(waiting, key=lambda each: each.tier) if len(waiting) > 1 else waiting:
            requests = waiting[kind]
            for start in range(0, len(requests), _MAX_GROUP):
                group = requests[start : start + _MAX_GROUP]
                try:
                    _serve_group(kind, group)
                except Exception:  # the other groups must still be served
                    _log.exception("request failed")
                    for connection, _ in group:
                        connection.abort()


def _serve_group(kind: RequestKind, requests: list[tuple[WaitingConnection, Call]]) -> None:
    if len(requests) > 1 and (serve := FastPathMiddleware.at_once) is not None:
        first, group = requests[0][1], RequestGroup([request.body for _, request in requests])
        came = min([request.came for _, request in requests])
        serve(
            call := Call(first.path, first.headers, first.body, first.query, came=came, group=group)
        )
        kind.tier = call.tier or kind.tier
        for number, response in group.responses.items():
            requests[number][0].send_prediction(response)
        requests = [each for number, each in enumerate(requests) if number not in group.responses]
    for connection, request in requests:
        connection.serve_alone(request)
        kind.tier = request.tier or kind.tier
