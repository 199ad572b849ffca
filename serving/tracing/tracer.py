"""Sends the spans of sampled requests to an OpenTelemetry collector."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from random import random

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.sdk.resources import SERVICE_NAME, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON
from opentelemetry.trace import Span, SpanKind
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tondo.serving.logs import TRACEPARENT

_TRACE_HEADERS = ("traceparent", "tracestate")
_MAX_HEADER_LENGTH = 512
"""Trace headers are truncated to this length to avoid propagator warnings."""
_EXPORT_INTERVAL_MS = 1_000
_W3C_PROPAGATOR = TraceContextTextMapPropagator()


class RequestTracer:
    """Samples requests and creates their spans.

    The sampled flag in a caller's ``traceparent`` is honored. Other requests are sampled with
    probability ``rate``.
    """

    def __init__(self, exporter: SpanExporter, rate: float) -> None:
        # The sampling is decided before a span is made, since even one that is dropped costs time.
        resource = Resource.create({SERVICE_NAME: "tondo"})
        self._provider = TracerProvider(sampler=ALWAYS_ON, resource=resource)
        self._provider.add_span_processor(
            BatchSpanProcessor(exporter, schedule_delay_millis=_EXPORT_INTERVAL_MS)
        )
        self._tracer = self._provider.get_tracer("tondo")
        self._sample_rate = rate

    def sampled(self, headers: Mapping[bytes, bytes]) -> Context | None:
        """Returns a request's trace context, or None if the request is not sampled."""
        if b"traceparent" in headers:
            carrier = {
                name: headers.get(name.encode(), b"").decode("latin-1") for name in _TRACE_HEADERS
            }
            parent = _extract_context(
                {name: value[:_MAX_HEADER_LENGTH] for name, value in carrier.items()}
            )
            context = trace.get_current_span(parent).get_span_context()
            if context.is_valid:
                return parent if context.trace_flags.sampled else None
        return Context() if random() < self._sample_rate else None

    @contextmanager
    def span(
        self,
        name: str,
        attributes: Mapping[str, str | int],
        parent: Context | str | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        start: int | None = None,
    ) -> Iterator[Span]:
        """Starts a child of the current span, or of a ``parent`` from another process.

        ``attributes`` is attached to the span. ``start`` is in UTC µs and defaults to now.
        """
        context = _extract_context({"traceparent": parent}) if isinstance(parent, str) else parent
        start_ns = None if start is None else start * 1_000
        with self._tracer.start_as_current_span(
            name, context, kind, attributes, start_time=start_ns
        ) as span:
            token = TRACEPARENT.set(_current_traceparent())
            try:
                yield span
            finally:
                TRACEPARENT.reset(token)

    def close(self) -> None:
        """Sends the remaining spans."""
        self._provider.shutdown()


def is_traced() -> bool:
    """Whether the current request is being traced."""
    return trace.get_current_span().is_recording()


def create_tracer(url: str, rate: float) -> RequestTracer:
    """Creates a tracer that exports to a collector (OTLP over HTTP).

    The exporter reads other settings, such as ``OTEL_EXPORTER_OTLP_HEADERS``, from the environment.
    """
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter

    return RequestTracer(OTLPSpanExporter(endpoint=url), rate)


def _extract_context(carrier: Mapping[str, str]) -> Context:
    return _W3C_PROPAGATOR.extract(carrier, Context())


def _current_traceparent() -> str:
    carrier: dict[str, str] = {}
    _W3C_PROPAGATOR.inject(carrier)
    return carrier["traceparent"]
