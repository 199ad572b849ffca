"""Mounts a replica under its tier's path prefix, and redirects other tiers' requests."""

from __future__ import annotations

from time import perf_counter_ns

import orjson

from tondo.features.errors import TondoError
from tondo.serving.capacity.dedicated_replicas import (
    SHARED_GROUP,
    ReplicaGroup,
    ReplicaPlacement,
    tier_path_prefix,
)
from tondo.serving.handler import RequestHandler
from tondo.serving.inputs.call import Call, Response
from tondo.serving.web.problem import PROBLEM_JSON
from tondo.serving.web.request_body import discard_body
from tondo.serving.web.routes import match_route
from tondo.serving.web.shell import FastPathApp, Receive, Scope, Send


class TierRouter:
    """An ASGI application mounted under a tier's path prefix, such as ``/t1``.

    Requests for other tiers' models receive a 308 redirect. Events are always redirected to the
    shared replicas, because HAProxy disables retries for them by path.
    """

    def __init__(
        self, app: FastPathApp, handler: RequestHandler, placement: ReplicaPlacement
    ) -> None:
        self._app = app
        self._handler = handler
        self._placement = placement
        self._path = tier_path_prefix(placement.mine)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serves a request, or redirects it to the responsible replica group."""
        if scope["type"] == "http":
            scope["path"] = scope["path"].removeprefix(self._path)
            call = Call(scope["path"], dict(scope["headers"]))
            group = self._target_group(scope["method"], call)
            if group != self._placement.mine:
                start_ns = perf_counter_ns()
                await discard_body(receive)
                await _redirect(scope, self._path, tier_path_prefix(group), send)
                route, _ = match_route(scope["method"], call.path)
                latency_us = (perf_counter_ns() - start_ns) / 1_000
                self._handler.metrics.answered(route.operation, 308, latency_us)
                return
        await self._app(scope, receive, send)

    def at_once(self, call: Call) -> Response | None:
        """Serves a short request inline if its model belongs to this tier."""
        call.path = call.path.removeprefix(self._path)
        group = self._target_group("POST", call)
        return self._app.at_once(call) if group == self._placement.mine else None

    def _target_group(self, method: str, call: Call) -> ReplicaGroup:
        """Returns the replica group for a request. Invalid requests are handled locally."""
        try:
            route, arguments = match_route(method, call.path)
            if route.is_open:
                return self._placement.mine
            self._handler.check_key(call)
        except TondoError:
            return self._placement.mine
        if route.operation == "events":
            return SHARED_GROUP
        model = self._handler.predictor.loaded.models.get(arguments.get("model", ""))
        return self._placement.mine if model is None else self._placement.group_for_tier(model.tier)


async def _redirect(scope: Scope, old_prefix: str, new_prefix: str, send: Send) -> None:
    path = scope.get("raw_path") or scope["path"].encode()
    location = new_prefix.encode() + path.removeprefix(old_prefix.encode())
    if scope["query_string"]:
        location += b"?" + scope["query_string"]
    detail = f"this resource is served at {location.decode('latin-1')}"
    body = orjson.dumps({"title": "Permanent Redirect", "status": 308, "detail": detail})
    headers = [
        (b"location", location),
        (b"content-type", PROBLEM_JSON),
        (b"content-length", b"%d" % len(body)),
    ]
    await send({"type": "http.response.start", "status": 308, "headers": headers})
    await send({"type": "http.response.body", "body": body})
