"""A replica's HTTP application, and the fast path that bypasses Ray Serve.

Serve creates a task, a context and two metric samples per request, which costs about half of a
prediction's CPU time. Once enabled, the ``FastPathMiddleware`` middleware routes predictions around
that work. Serve still handles health checks and draining, so a replica leaves HAProxy's rotation
before it exits.

Short requests also bypass ASGI, whose overhead would exceed the prediction time. The connection
passes them directly to ``at_once`` (see short_requests.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from functools import partial
from typing import Any, Protocol

import orjson

from tondo.features.errors import NotFound, TondoError
from tondo.features.system.deadline import NO_DEADLINE, current_deadline, set_deadline
from tondo.serving.admission.admission import DIRECT_HEADER, LONG
from tondo.serving.capacity.busy import ARRIVAL_KEY, BUSY_LOOP
from tondo.serving.errors import Overloaded
from tondo.serving.handler import RequestHandler, RequestScope
from tondo.serving.inputs.arrow import ARROW_MEDIA_TYPE
from tondo.serving.inputs.call import Call, Reply, Response
from tondo.serving.logs import REQUEST_ID
from tondo.serving.models.desired import NotLoaded
from tondo.serving.predictor import Metrics, Predictor
from tondo.serving.web.access import ApiKeyValidator
from tondo.serving.web.answers import OPERATIONS
from tondo.serving.web.lines import PREDICT_LINES_OPERATION, NdjsonStreamHandler
from tondo.serving.web.problem import PROBLEM_JSON, build_problem_details, error_headers
from tondo.serving.web.request_body import CLIENT_GONE, BodyBudget, IncomingBody
from tondo.serving.web.routes import match_route

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_NDJSON_MEDIA_TYPES = (b"application/x-ndjson", b"application/ndjson", b"application/jsonl")
_SLO_EXCLUDED_HEADER = (b"x-tondo-slo", b"excluded")
"""Tells HAProxy not to count a response: a client fault, or one the replica counts."""
MAX_CONCURRENT_PUSHES = 32
MAX_PUSHED_BYTES = 32 * 1024 * 1024


class EventSink(Protocol):
    """The interface for appending events that were received over HTTP."""

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Appends the events in a request body and returns their positions once durable.

        ``lines`` is true if the body is NDJSON. Raises NotFound or BadInput if the events are
        rejected, and Unavailable if the outcome is unknown.
        """
        ...


class BoundedEventSink:
    """An EventSink that limits the number and total size of in-flight requests.

    Events are forwarded without parsing or validation, to avoid delaying predictions. Rejected
    requests append nothing. ``sink`` is None if the service has no event log.
    """

    def __init__(self, sink: EventSink | None) -> None:
        self._sink = sink
        self._in_flight_requests = self._in_flight_bytes = 0

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Forwards events to the sink. Raises Overloaded if too many are in flight."""
        if self._sink is None:
            message = "this service does not accept events"
            raise NotFound(message, "Send them to the platform, which tondo up starts.")
        if (
            self._in_flight_requests >= MAX_CONCURRENT_PUSHES
            or self._in_flight_bytes + len(body) > MAX_PUSHED_BYTES
        ):
            raise Overloaded(
                f"{self._in_flight_requests} event requests are already in flight",
                "Try again shortly. No events were appended.",
            )
        self._in_flight_requests += 1
        self._in_flight_bytes += len(body)
        try:
            return await self._sink.push(source, body, lines)
        finally:
            self._in_flight_requests -= 1
            self._in_flight_bytes -= len(body)


class FastPathApp(Protocol):
    """An ASGI application that can also serve short requests inline."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        ...

    def at_once(self, call: Call) -> Response | None:
        """Serves a short request inline, or returns None if it needs the ASGI path."""
        ...


class PredictionApp:
    """The ASGI application that adapts HTTP requests to the shared ``RequestHandler``."""

    def __init__(
        self,
        predictor: Predictor,
        keys: ApiKeyValidator,
        metrics: Metrics,
        events: EventSink | None = None,
    ) -> None:
        self.handler = RequestHandler(predictor, keys, metrics)
        self.admission = self.handler.admission
        self._streams = NdjsonStreamHandler(self.handler)
        self._events = BoundedEventSink(events)
        self._body_budget = BodyBudget()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection: a request, or the lifespan protocol."""
        if scope["type"] == "http":
            await self._respond(scope, receive, send)
        elif scope["type"] == "lifespan":
            await _handle_lifespan(receive, send)

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        call = Call(scope["path"], dict(scope["headers"]), query=scope["query_string"])
        call.came = scope.get(ARRIVAL_KEY, 0)
        body = IncomingBody(self._body_budget, receive)
        try:
            with RequestScope(self.handler, call), body:
                route, call.arguments = match_route(scope["method"], call.path)
                call.operation = OPERATIONS[route.operation]
                if route.operation == "predict" and call.kind in _NDJSON_MEDIA_TYPES:
                    call.operation, body.is_read = PREDICT_LINES_OPERATION, True
                    call.headers = {**call.headers, DIRECT_HEADER: b""}
                    await self._streams.serve(call, receive, partial(_send_excluded_from_slo, send))
                    return
                reply = await self.handler.answer(call, body)
                if route.operation == "events":
                    reply = await self._push_events(call)
            response = _build_http_response(200, reply, call.id)
        except Exception as error:
            await body.drop()
            response = self.error_response(error, call)
        status, headers, content = response
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": content})

    def at_once(self, call: Call) -> Response | None:
        """Serves a short POST request inline, or returns None if it would have to wait."""
        try:
            route, call.arguments = match_route("POST", call.path)
        except TondoError:
            return None
        call.operation = OPERATIONS[route.operation]
        is_plain = call.kind not in _NDJSON_MEDIA_TYPES and b"content-encoding" not in call.headers
        if call.operation.is_cheap or not is_plain:
            return None
        if call.group is not None:
            if route.operation == "predict" and call.kind != ARROW_MEDIA_TYPE and not call.query:
                self.handler.handle_group(call, call.group, self.error_response)
            return None
        # Costly requests take turns with the loop's other work. Cheap ones must stay here: the ASGI
        # path doubles their cost, just when a backlog has built up.
        weight = self.admission.weigh(call.arguments.get("model", ""), call.body)
        if weight > LONG or (BUSY_LOOP.is_stuck and self.admission.is_costly(call.path, weight)):
            return None
        try:
            return _build_http_response(200, self.handler.handle_inline(call, weight), call.id)
        except NotLoaded:
            return None
        except Exception as error:
            return self.error_response(error, call)
        finally:
            # Do not leak the ID and deadline to later work on this connection.
            REQUEST_ID.set("")
            set_deadline(NO_DEADLINE)

    def error_response(self, error: Exception, call: Call) -> Response:
        """Converts an error to a response in the problem details format."""
        status, body = build_problem_details(error, call.id)
        headers = error_headers(error)
        if DIRECT_HEADER in call.headers or (status == 504 and not self._caused_timeout(call)):
            headers = (*headers, _SLO_EXCLUDED_HEADER)
        return _build_http_response(status, Reply(body, PROBLEM_JSON, headers), call.id)

    def _caused_timeout(self, call: Call) -> bool:
        """Whether a timeout was the service's fault."""
        if call.operation.is_cheap or current_deadline().until == CLIENT_GONE:
            return False
        return self.admission.is_at_fault(call.path, 504, call.headers)

    async def _push_events(self, call: Call) -> Reply:
        positions = await self._events.push(
            call.arguments["source"], call.body, call.kind in _NDJSON_MEDIA_TYPES
        )
        return Reply(orjson.dumps(positions))


class FastPathMiddleware:
    """ASGI middleware that routes requests directly to a handler, bypassing Ray Serve.

    Requests go to Serve until a handler is set. ``at_once`` is the handler's optional inline path.
    """

    handler: App | None = None
    at_once: Callable[[Call], Response | None] | None = None

    def __init__(self, app: App) -> None:
        self._app = app

    @classmethod
    def open(cls, handler: App) -> None:
        """Routes this process's requests directly to ``handler``."""
        cls.handler = handler
        cls.at_once = getattr(handler, "at_once", None)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Passes Serve's own paths (``/-/…``) to Serve, and everything else to the handler."""
        handler = FastPathMiddleware.handler
        if handler is None or scope["type"] != "http" or scope["path"].startswith("/-/"):
            await self._app(scope, receive, send)
        else:
            await handler(scope, receive, send)


def ingress_middlewares() -> list[object]:
    """Returns the middleware that Serve installs through its HTTP proxy callback."""
    from starlette.middleware import Middleware

    return [Middleware(FastPathMiddleware)]


def _build_http_response(status: int, reply: Reply, request_id: str) -> Response:
    headers = [
        (b"content-type", reply.kind),
        (b"content-length", b"%d" % len(reply.body)),
        (b"x-request-id", request_id.encode("latin-1")),
        *reply.headers,
    ]
    return status, headers, reply.body


async def _send_excluded_from_slo(send: Send, message: Message) -> None:
    """Sends an NDJSON stream message, excluding the response from the proxy's SLO counts.

    A stream has status 200 even if it fails later.
    """
    if message["type"] == "http.response.start":
        message["headers"] = [*message["headers"], _SLO_EXCLUDED_HEADER]
    await send(message)


async def _handle_lifespan(receive: Receive, send: Send) -> None:
    while True:
        message = await receive()
        await send({"type": message["type"] + ".complete"})
        if message["type"] == "lifespan.shutdown":
            return
