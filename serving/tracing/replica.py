"""Tracing wrappers that create spans for requests, feature reads, model calls and logging.

The wrappers are only installed if a collector is configured, so disabled tracing has no overhead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray
from opentelemetry.semconv.attributes.http_attributes import (
    HTTP_REQUEST_METHOD,
    HTTP_RESPONSE_STATUS_CODE,
    HTTP_ROUTE,
)
from opentelemetry.trace import Span, SpanKind, StatusCode

from tondo.features.errors import TondoError
from tondo.features.online.blocks import BlockReader, ServedBlock
from tondo.serving.inputs.call import Call, Response
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel, MatrixScorer
from tondo.serving.models.slots import ServiceLoader
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.serving.predictor import OnlineFeatures, PredictionLog
from tondo.serving.tracing.tracer import RequestTracer, is_traced
from tondo.serving.web.routes import match_route
from tondo.serving.web.shell import Message, PredictionApp, Receive, Scope, Send

ModelLoader = Callable[[DesiredModel], LoadedModel]
_PARENT_SCOPE_KEY = "tondo.parent"
"""The ASGI scope key for the trace context, which is None for unsampled requests."""


@dataclass(frozen=True, slots=True)
class TracedApp:
    """An ASGI application that creates a span for each sampled request."""

    app: PredictionApp
    traces: RequestTracer

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles an HTTP request or the ASGI lifespan protocol."""
        is_request = scope["type"] == "http"
        if is_request and _PARENT_SCOPE_KEY not in scope:
            scope[_PARENT_SCOPE_KEY] = self.traces.sampled(dict(scope["headers"]))
        parent = scope.get(_PARENT_SCOPE_KEY)
        if parent is None:
            await self.app(scope, receive, send)
            return
        method, route = scope["method"], _route_template(scope)
        attributes = {HTTP_REQUEST_METHOD: method, HTTP_ROUTE: route}
        name = f"{method} {route}".strip()
        with self.traces.span(name, attributes, parent, SpanKind.SERVER) as span:
            await self.app(scope, receive, _wrap_send(span, send))

    def at_once(self, call: Call) -> Response | None:
        """Serves a short request inline. Returns None if it must be traced on the ASGI path."""
        if (group := call.group) is None:
            return None if self._is_sampled(call) else self.app.at_once(call)
        group.requests = [each for each in group.requests if not self._is_sampled(each)]
        return self.app.at_once(call)

    def _is_sampled(self, call: Call) -> bool:
        if not call.more_scope:  # a request that its group left must not get a second chance
            call.more_scope = ((_PARENT_SCOPE_KEY, self.traces.sampled(call.headers)),)
        return call.more_scope[0][1] is not None


@dataclass(frozen=True, slots=True)
class TracedReader:
    """Wraps a feature reader to trace its reads."""

    reader: BlockReader
    traces: RequestTracer

    def read(self, rows: Sequence[dict[str, object]], q: Sequence[int]) -> ServedBlock:
        """Reads features, recording their states on a span if the request is traced."""
        if not is_traced():
            return self.reader.read(rows, q)
        with self.traces.span("features", {"tondo.rows": len(rows)}) as span:
            served_rows = self.reader.read(rows, q)
            span.set_attribute(
                "tondo.states", sorted({s for row in served_rows for s in row.states})
            )
            return served_rows

    def read_ready(self, rows: list[Any], query_time: int) -> ServedBlock | Collection[int]:
        """Reads for a group, which a traced request never joins."""
        return self.reader.read_ready(rows, query_time)


@dataclass(frozen=True, slots=True)
class TracedRuntime:
    """Wraps a model runtime to trace its predictions."""

    runtime: MatrixScorer
    traces: RequestTracer
    model: str

    def predict(self, matrix: NDArray[np.float32]) -> NDArray[np.float64]:
        """Scores a matrix, inside a span if the request is traced."""
        if not is_traced():
            return self.runtime.predict(matrix)
        with self.traces.span("model", {"tondo.model": self.model}):
            return self.runtime.predict(matrix)


@dataclass(frozen=True, slots=True)
class TracedLog:
    """Wraps the prediction log to trace its writes."""

    log: PredictionLog
    traces: RequestTracer

    def record(self, entry: PredictionEntry) -> None:
        """Logs a prediction, inside a span if the request is traced."""
        if not is_traced():
            self.log.record(entry)
            return
        with self.traces.span("log", {}):
            self.log.record(entry)


@dataclass(frozen=True, slots=True)
class ReplicaTracing:
    """Adds tracing to a replica's components."""

    traces: RequestTracer

    def app(self, app: PredictionApp) -> TracedApp:
        """Adds tracing to the HTTP application."""
        return TracedApp(app, self.traces)

    def log(self, log: PredictionLog) -> PredictionLog:
        """Adds tracing to the prediction log."""
        return TracedLog(log, self.traces)

    def models(self, load: ModelLoader) -> ModelLoader:
        """Wraps a model loader so that its models are traced."""

        def load_traced(desired_model: DesiredModel) -> LoadedModel:
            model = load(desired_model)
            name = f"{model.version.family}:{model.version.version}"
            recommender = model.recommender and replace(
                model.recommender,
                query_reader=TracedReader(model.recommender.query_reader, self.traces),
                pair_reader=TracedReader(model.recommender.pair_reader, self.traces),
            )
            return replace(
                model,
                recommender=recommender,
                reader=TracedReader(model.reader, self.traces),
                runtime=TracedRuntime(model.runtime, self.traces, name),
            )

        return load_traced

    def wrap_service_loader(self, load: ServiceLoader) -> ServiceLoader:
        """Wraps a feature service loader so that its services are traced."""

        def load_traced(data: dict[str, Any]) -> OnlineFeatures:
            service = load(data)
            return replace(service, reader=TracedReader(service.reader, self.traces))

        return load_traced


def _route_template(scope: Scope) -> str:
    """Returns the request's route template, or "" if no route matches."""
    try:
        return match_route(scope["method"], scope["path"])[0].path
    except TondoError:
        return ""


def _wrap_send(span: Span, send: Send) -> Send:
    """Wraps ``send`` to record the response status and request ID on the span."""

    async def traced_send(message: Message) -> None:
        if message["type"] == "http.response.start":
            status, headers = message["status"], dict(message["headers"])
            span.set_attribute(HTTP_RESPONSE_STATUS_CODE, status)
            span.set_attribute("tondo.request_id", headers.get(b"x-request-id", b"").decode())
            if status >= 500:
                span.set_status(StatusCode.ERROR)
        await send(message)

    return traced_send
