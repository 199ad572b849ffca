"""Emits OpenTelemetry spans that follow the GenAI semantic conventions.

Spans never include prompts or responses. The attribute names are defined here because the
conventions are not stable yet.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlsplit

from opentelemetry import trace
from opentelemetry.trace import SpanKind, StatusCode, Tracer
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from tondo.genai_gateway.config import ProviderConfig
from tondo.genai_gateway.records.record import ANSWERED, ExchangeRecord, Recorder

_NS_PER_US = 1_000
OPERATION_NAME = "gen_ai.operation.name"
PROVIDER_NAME = "gen_ai.provider.name"
REQUEST_MODEL = "gen_ai.request.model"
RESPONSE_MODEL = "gen_ai.response.model"
INPUT_TOKENS = "gen_ai.usage.input_tokens"
OUTPUT_TOKENS = "gen_ai.usage.output_tokens"
CACHED_TOKENS = "gen_ai.usage.cache_read.input_tokens"
CACHE_WRITTEN_TOKENS = "gen_ai.usage.cache_creation.input_tokens"
REASONING_TOKENS = "gen_ai.usage.reasoning.output_tokens"
REQUEST_STREAM = "gen_ai.request.stream"
TIME_TO_FIRST_CHUNK = "gen_ai.response.time_to_first_chunk"
_OPERATIONS_BY_SURFACE = {
    "completions": "text_completion",
    "embeddings": "embeddings",
    "count": "count_tokens",
}
_PROPAGATOR = TraceContextTextMapPropagator()
# Maps API domains to OpenTelemetry provider names.
_PROVIDERS_BY_HOST = {
    "openai.azure.com": "azure.ai.openai",
    "services.ai.azure.com": "azure.ai.inference",
    "openai.com": "openai",
    "anthropic.com": "anthropic",
    "generativelanguage.googleapis.com": "gcp.gemini",
    "aiplatform.googleapis.com": "gcp.vertex_ai",
    "amazonaws.com": "aws.bedrock",
    "x.ai": "x_ai",
    "deepseek.com": "deepseek",
    "groq.com": "groq",
    "mistral.ai": "mistral_ai",
    "perplexity.ai": "perplexity",
    "cohere.com": "cohere",
    "cohere.ai": "cohere",
}


class SpanRecorder(Recorder):
    """Creates a span after each request completes, so that tracing does not slow streaming.

    ``providers`` maps configured provider names to their OpenTelemetry names.
    """

    def __init__(
        self, tracer: Tracer | None = None, providers: Mapping[str, str] | None = None
    ) -> None:
        self._tracer = tracer or trace.get_tracer("tondo.llm")
        self._providers = providers or {}

    def record(self, record: ExchangeRecord) -> None:
        operation = _OPERATIONS_BY_SURFACE.get(record.surface, "chat")
        span = self._tracer.start_span(
            f"{operation} {record.model}",
            context=_PROPAGATOR.extract({"traceparent": record.trace}) if record.trace else None,
            kind=SpanKind.CLIENT,
            start_time=record.at * _NS_PER_US,
        )
        if span.is_recording():
            provider, _, model = record.served.partition("/")
            span.set_attributes(
                {
                    OPERATION_NAME: operation,
                    PROVIDER_NAME: self._providers.get(provider, provider),
                    REQUEST_MODEL: record.model,
                    RESPONSE_MODEL: model,
                    INPUT_TOKENS: record.usage.input,
                    OUTPUT_TOKENS: record.usage.output,
                    CACHED_TOKENS: record.usage.cached,
                    CACHE_WRITTEN_TOKENS: record.usage.cache_written,
                    REASONING_TOKENS: record.usage.reasoning,
                    REQUEST_STREAM: record.stream,
                    TIME_TO_FIRST_CHUNK: _first_token_ms(record) / 1_000,
                    "tondo.request_id": record.id,
                    "tondo.project": record.project,
                    "tondo.outcome": record.outcome,
                    "tondo.policy": (record.scanned or {}).get("policy", ""),
                    "tondo.cost_nano_usd": record.cost_nano_usd,
                    "tondo.attempts": record.attempts,
                    "tondo.cache": record.cache,
                    "tondo.prompt": record.prompt,
                    "tondo.time_to_first_token_ms": _first_token_ms(record),
                }
            )
            if record.outcome != ANSWERED:
                span.set_attribute("error.type", record.error)
                span.set_status(StatusCode.ERROR, record.outcome)
        span.end(record.finished * _NS_PER_US)


def open_tracer(url: str) -> Tracer:
    """Creates a tracer that exports batches of spans to an OTLP/HTTP collector.

    The exporter reads other settings, such as ``OTEL_EXPORTER_OTLP_HEADERS``, from the environment.
    """
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import SERVICE_NAME, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    provider = TracerProvider(resource=Resource.create({SERVICE_NAME: "tondo-llm"}))
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(endpoint=url)))
    return provider.get_tracer("tondo.llm")


def _first_token_ms(record: ExchangeRecord) -> float:
    return max(record.first_token - record.at, 0) / _NS_PER_US


def otel_provider_name(provider: ProviderConfig) -> str:
    """Returns a provider's OpenTelemetry name, falling back to its configured name."""
    host = f".{urlsplit(provider.base_url).hostname or ''}"
    names = (name for domain, name in _PROVIDERS_BY_HOST.items() if host.endswith(f".{domain}"))
    return next(names, provider.name)
