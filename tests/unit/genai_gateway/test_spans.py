"""Spans: by the GenAI conventions, in the client's trace, at a collector, without a word."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from opentelemetry.semconv._incubating.attributes import gen_ai_attributes

from tests.servers.collector import Collector, otlp_collector, told
from tests.support.genai_gateway.gateway_exchange import answers, echo
from tests.support.genai_gateway.gateway_world import chat
from tondo.genai_gateway.config import ProviderConfig
from tondo.genai_gateway.records import spans
from tondo.genai_gateway.records.spans import SpanRecorder, open_tracer, otel_provider_name

TRACE = "0af7651916cd43dd8448eb211c80319c"
CONFIG = echo({"step": "secrets"})


@pytest.fixture
def collector() -> Iterator[Collector]:
    """An OTLP collector."""
    with otlp_collector() as started:
        yield started


def test_spans_reach_a_collector(collector: Collector) -> None:
    """A whole answer, a stream and a refusal: names, tokens, outcome, the client's own trace."""
    from opentelemetry.sdk.trace import Tracer

    tracer = open_tracer(collector.url)
    assert isinstance(tracer, Tracer)
    headers = {"traceparent": f"00-{TRACE}-b7ad6b7169203331-01"}
    bodies = (chat("quokka"), chat("quokka", stream=True), chat("AKIAIOSFODNN7EXAMPLE"))
    recorder = SpanRecorder(tracer, {"echo": "acme"})
    answers(CONFIG, *bodies, headers=headers, recorders=[recorder])
    tracer.span_processor.shutdown()
    sent = collector.spans
    assert [span.name for span in sent] == ["chat m"] * 3
    assert {span.trace_id.hex() for span in sent} == {TRACE}
    about = [told(span) for span in sent]
    assert [each["tondo.outcome"] for each in about] == ["answered", "answered", "refused"]
    assert about[0]["gen_ai.provider.name"] == "acme"
    assert [each["gen_ai.request.stream"] for each in about] == [False, True, False]
    assert about[0]["gen_ai.usage.input_tokens"] > 0
    assert about[2]["error.type"] == "Blocked"
    assert "quokka" not in str(sent)
    assert "AKIA" not in str(sent)


def test_names_are_those_of_the_conventions() -> None:
    """Attributes and public providers are called as OpenTelemetry calls them."""
    known = {value for name, value in vars(gen_ai_attributes).items() if name.startswith("GEN_AI_")}
    ours = {v for v in vars(spans).values() if isinstance(v, str) and v.startswith("gen_ai.")}
    assert len(ours) == 11
    assert ours <= known
    urls = {
        "https://api.openai.com/v1": "openai",
        "https://mine.openai.azure.com/openai/v1": "azure.ai.openai",
        "https://api.anthropic.com": "anthropic",
        "https://generativelanguage.googleapis.com": "gcp.gemini",
        "https://api.mistral.ai/v1": "mistral_ai",
        "https://box.ai/v1": "mine",
        "http://10.0.0.1/v1": "mine",
    }
    for url, name in urls.items():
        assert otel_provider_name(ProviderConfig("mine", "openai", url)) == name
