"""Request handling shared by all interfaces: authentication, admission, errors and metrics.

Each interface converts incoming requests to a ``Call``, and converts the reply or error to its own
protocol.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable, Mapping
from functools import lru_cache
from operator import attrgetter
from secrets import token_hex
from time import perf_counter_ns
from typing import Any

import orjson

from tondo.features.errors import DeadlinePassed, NotFound, TondoError, Unavailable
from tondo.features.system import fibers
from tondo.features.system.deadline import NO_DEADLINE, current_deadline, set_deadline
from tondo.serving.admission.admission import Admission, set_caller
from tondo.serving.callers import CALLER, CALLER_HEADER, RAY_CALLER, represented_caller
from tondo.serving.capacity.busy import IdleTimer
from tondo.serving.errors import Overloaded
from tondo.serving.groups.admitted import AdmittedGroup, report_failed_group
from tondo.serving.inputs.call import Call, RequestGroup, Response
from tondo.serving.logs import REQUEST_ID
from tondo.serving.models.desired import NotLoaded
from tondo.serving.predictor import Metrics, Predictor
from tondo.serving.refusals import RefusalBuffer, RejectedRequest, is_denial
from tondo.serving.web.access import (
    ApiKeyValidator,
    OpenAccess,
    require_api_key,
    require_local_host,
    resource_from_path,
)
from tondo.serving.web.problem import error_message_and_hint, error_status
from tondo.serving.web.request_body import CLIENT_GONE, IncomingBody

ErrorResponder = Callable[[Exception, Call], Response]
_ARRIVAL = attrgetter("came")
_CALLER_HEADER = CALLER_HEADER.encode()
_REQUEST_ID_PREFIX = token_hex(10)
_REQUEST_COUNTER = itertools.count()
_FAVICON_PATH = "/favicon.ico"
"""Excluded from the audit log, because browsers request it without an API key."""

_log = logging.getLogger("tondo.serving")


class RequestHandler:
    """Authenticates, admits and serves a replica's requests, and counts their outcomes.

    If set, ``refusals`` records rejected requests for the audit log. While ``is_stopping`` is True,
    new requests receive a 503 response. ``runs_functions`` is set once a feature calls user code.
    """

    def __init__(self, predictor: Predictor, keys: ApiKeyValidator, metrics: Metrics) -> None:
        self.predictor = predictor
        self.keys = keys
        self.metrics = metrics
        self.admission = Admission(predictor, predictor.clock)
        self.refusals: RefusalBuffer | None = None
        self.is_stopping = self.runs_functions = False
        self._cached_caller = lru_cache(1_024)(self._find_caller)  # a key never changes its name

    def handle_inline(self, call: Call, weight: int) -> Any:
        """Serves a short, fully received request inline. ``weight`` is from ``Admission.weigh``.

        Raises NotLoaded if the request needs a model first, unless it has already been suspended.
        """
        with RequestScope(self, call):
            if self.is_stopping:
                raise _shutdown_error()
            self.check_key(call)
            if self.runs_functions:
                set_caller(call.headers)
            request = self.admission.enter(call.path, call.headers, call.came)
            call.tier = request.tier
            with request.check_cost(weight):
                try:
                    return request.run_timed(self.predictor, call.answer)
                except NotLoaded:
                    if not fibers.has_waited():
                        raise
                # For example, the store timed out and the fallback model is not in memory.
                retry = asyncio.create_task(request.run_when_loaded(self.predictor, call.answer))
                return fibers.delegate(retry)

    def handle_group(self, call: Call, group: RequestGroup, to_response: ErrorResponder) -> None:
        """Answers or refuses what it can of a group of predictions, for which ``call`` stands."""
        weight = self.admission.weigh(call.arguments["model"], call.body)
        if (
            self.is_stopping
            or weight > len(call.body)
            or self.admission.is_costly(call.path, weight)
        ):
            return
        requests = sorted(group.requests, key=_ARRIVAL)
        for request in requests:
            request.id = _request_id(request.headers)

        def refuse(request: Call, error: Exception) -> None:
            request.path, request.operation = call.path, call.operation
            self.metrics.answered(call.operation.name, self.failed(request, error), 0)
            group.send(request, to_response(error, request))

        try:
            self.check_key(call)
            if self.runs_functions:
                set_caller(call.headers)
            # Once a request is admitted, those that came after it have even more time.
            for number, request in enumerate(requests):
                try:
                    admitted = self.admission.enter(call.path, request.headers, request.came)
                    admitted.check()
                except (Overloaded, DeadlinePassed) as error:
                    refuse(request, error)
                else:
                    call.tier, about = admitted.tier, (self.predictor, self.metrics, admitted)
                    AdmittedGroup(*about, call, group, refuse).predict(requests[number:])
                    break
        except Exception as error:  # alone, each gets its own error or fallback, or succeeds
            report_failed_group(self.metrics, call, error)
        finally:
            set_deadline(NO_DEADLINE)

    async def handle(self, call: Call) -> Any:
        """Serves a fully received request, waiting for its models to load if necessary."""
        with RequestScope(self, call):
            return await self.answer(call)

    async def answer(self, call: Call, body: IncomingBody | None = None) -> Any:
        """Serves a request whose ``body`` may still be uploading, and returns the response."""
        if self.is_stopping:
            raise _shutdown_error()
        if not call.operation.is_open:
            self.check_key(call)
        elif self.predictor.reads is not None:
            CALLER.set(RAY_CALLER)
        if call.operation.is_cheap:
            if body is not None:
                call.body = await body.read(call.headers)
            return await self.predictor.answered(call.answer)
        request = await self.admission.admit(call.path, call.headers, call.came)
        if body is not None:
            idle = IdleTimer()
            call.body = await body.read(call.headers)
            if not request.left() and idle.has_waited(since_ns=call.came):
                request.until = CLIENT_GONE
            request.check_cost(self.admission.weigh(call.arguments.get("model", ""), call.body))
        with request:
            reply = request.run_when_loaded(self.predictor, call.answer)
            return await (body.await_reply(reply, request) if body and request.is_long else reply)

    def check_key(self, call: Call) -> None:
        """Checks the request's API key, and notes its caller.

        Raises Unauthorized or Forbidden, and Unavailable if the keys' lease has ended.
        """
        if (lease := self.predictor.lease) is not None:
            lease.check(self.predictor.clock.now())
        if isinstance(self.keys, OpenAccess):
            require_local_host(call.headers.get(b"host", b""))
        authorization = call.headers.get(b"authorization", b"")
        require_api_key(self.keys, authorization, call.path)
        call.keys = self.keys
        if self.predictor.reads is not None:
            CALLER.set(self._cached_caller(authorization, call.headers.get(_CALLER_HEADER, b"")))

    def _find_caller(self, authorization: bytes, header: bytes) -> str:
        actor = self.keys.actor(authorization)
        return represented_caller(actor, header.decode("latin-1")) or actor

    def failed(self, call: Call, error: Exception, is_our_fault: bool = True) -> int:
        """Counts a failed request, and logs an unexpected error. Returns the status."""
        status, title = error_status(error)
        if self.refusals is not None and is_denial(error) and call.path != _FAVICON_PATH:
            actor = self.keys.actor(call.headers.get(b"authorization", b""))
            protocol = "gRPC" if call.operation.name.startswith("grpc_") else "HTTP"
            summary, (reason, _) = f"{protocol}: {title}", error_message_and_hint(error)
            self.refusals.add(RejectedRequest(actor, "serving", call.path, summary, reason))
        authorization = call.headers.get(b"authorization", b"")
        if (
            isinstance(error, NotFound)
            and self.keys.allows(authorization)
            and not self.keys.allows_path(authorization, "")
        ):
            # The original may have the names of models that are not for this key.
            error.hint = "Check the name, or ask its owner to run: tondo status"
        if not isinstance(error, TondoError):
            context = {"path": call.path, "status": status, **self._log_context(call)}
            _log.error("request failed", exc_info=error, extra=context)
        if status in (429, 503, 504):
            self.metrics.count("tondo_refused_total", reason=type(error).__name__)
        if is_our_fault and not call.operation.is_cheap:
            self.admission.failed(call.path, status, call.headers)
        return status

    def _log_context(self, call: Call) -> dict[str, object]:
        """Returns context for an error log: the model version and the request's field names."""
        name = resource_from_path(call.path).partition("/")[2]
        model = self.predictor.loaded.models.get(name)
        context = {"operation": call.operation.name.removeprefix("grpc_")}
        return context | {
            **({"model": f"{name}, version {model.version}"} if model else {}),
            **({"fields": fields} if (fields := request_field_names(call.body)) else {}),
        }


def _shutdown_error() -> Unavailable:
    return Unavailable("the platform is shutting down", "Retry after the platform has restarted.")


def request_field_names(body: object) -> list[str]:
    """Returns the field names in a JSON request and in its first row."""
    try:
        data = orjson.loads(body) if isinstance(body, bytes) else body
    except orjson.JSONDecodeError:
        return []
    if not isinstance(data, Mapping):
        return []
    first_row = data["rows"][0] if isinstance(data.get("rows"), list) and data["rows"] else data
    if not isinstance(first_row, Mapping):
        return []
    sections = ((name, first_row.get(name)) for name in ("entities", "request"))
    return [
        f"{name}.{field}"
        for name, section in sections
        if isinstance(section, Mapping)
        for field in section
    ]


class RequestScope:
    """A context manager that assigns a request id and records metrics on exit.

    The id is added to all later log lines in the same context.
    """

    __slots__ = ("_call", "_handler", "_start_ns")

    def __init__(self, handler: RequestHandler, call: Call) -> None:
        self._handler = handler
        self._call = call
        self._start_ns = perf_counter_ns()
        call.id = call.id or _request_id(call.headers)
        REQUEST_ID.set(call.id)

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        status = 200
        if error is not None:
            if isinstance(error, NotLoaded) or not isinstance(error, Exception):
                return  # the request is retried on the slow path, or was canceled
            is_server_error = current_deadline().until != CLIENT_GONE
            status = self._handler.failed(self._call, error, is_server_error)
        latency_us = (perf_counter_ns() - self._start_ns) / 1_000
        self._handler.metrics.answered(self._call.operation.name, status, latency_us)


def _request_id(headers: Mapping[bytes, bytes]) -> str:
    """Returns the client's ID, or 32 hex digits: a random per-process prefix and a counter.

    Random digits for every request would need a system call each time.
    """
    if own_id := headers.get(b"x-request-id"):
        return own_id[:128].decode("latin-1")
    return _REQUEST_ID_PREFIX + next(_REQUEST_COUNTER).to_bytes(6).hex()
