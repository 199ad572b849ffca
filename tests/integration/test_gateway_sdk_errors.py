"""An upstream's refusals as the official SDKs raise them: class, code and ``Retry-After``, whatever
schema the upstream and the client speak.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import anthropic
import openai
import pytest

from tests.support.genai_gateway.gateway_exchange import refusing
from tests.support.genai_gateway.gateway_world import (
    KEY,
    ModelServer,
    Received,
    Wire,
    chat_chunks,
    message_events,
    one_server,
    one_server_each,
    open_test_gateway,
)
from tests.support.genai_gateway.served_gateway import served
from tests.support.training.model_doubles import FAST
from tondo.genai_gateway.http import GatewayApp

MODELS = ("openai", "anthropic")
KINDS = {400: "invalid_request_error", 429: "rate_limit_error", 500: "api_error"}


async def refuse(received: Received, wire: Wire) -> None:
    """Answers with the status that it is told, in the schema it is asked in; ``cut`` breaks off."""
    body = received.json()
    said = body["messages"][-1]["content"]
    said = said if isinstance(said, str) else said[0]["text"]
    if said == "cut":
        events = message_events if "messages" in received.path else chat_chunks
        await wire.stream(events(["Half"], None))
        return
    status = int(said)
    error = {"type": KINDS[status], "message": "so it is", "code": None}
    await wire.whole({"type": "error", "error": error}, status, retry_after="33")


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """A gateway before one such server of each schema, each asked once."""

    def build(models: list[ModelServer]) -> GatewayApp:
        servers = {s: (s, server.url) for s, server in zip(MODELS, models, strict=True)}
        retries = {"rounds": 1, "longest_wait_s": 1}
        return open_test_gateway(one_server_each(servers, retries=retries))

    with served(build, (refuse, refuse)) as (url, _):
        yield f"{url}/llm"


@pytest.fixture(scope="module")
def asks(address: str) -> Iterator[dict[str, Callable[..., Any]]]:
    """One call of each surface, by its name; each takes a model, words, and ``stream``."""
    one = openai.OpenAI(base_url=f"{address}/v1", api_key=KEY, max_retries=0)
    other = anthropic.Anthropic(base_url=address, api_key=KEY, max_retries=0)

    def said(words: str) -> Any:
        return [{"role": "user", "content": words}]

    with one, other:
        yield {
            "chat": lambda model, words, **more: one.chat.completions.create(
                model=model, messages=said(words), **more
            ),
            "responses": lambda model, words, **more: one.responses.create(
                model=model, input=words, **more
            ),
            "messages": lambda model, words, **more: other.messages.create(
                model=model, max_tokens=9, messages=said(words), **more
            ),
        }


@pytest.mark.sampled
@pytest.mark.parametrize("surface", ["chat", "responses", "messages"])
@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("stream", [False, True])
def test_refusals_have_their_class(
    asks: dict[str, Callable[..., Any]], surface: str, model: str, stream: bool
) -> None:
    """400, 429 and 500 raise what the client has for them, before a stream begins too."""
    sdk: Any = anthropic if surface == "messages" else openai
    with pytest.raises(sdk.BadRequestError, match="so it is"):
        asks[surface](model, "400", stream=stream)
    with pytest.raises(sdk.RateLimitError) as limited:
        asks[surface](model, "429", stream=stream)
    assert limited.value.response.headers["retry-after"] == "33"
    if sdk is openai:
        assert limited.value.code == "rate_limit_exceeded"
    with pytest.raises(sdk.InternalServerError):
        asks[surface](model, "500", stream=stream)


@pytest.mark.parametrize("surface", ["chat", "responses", "messages"])
@pytest.mark.parametrize("model", MODELS)
def test_a_stream_that_breaks_raises(
    asks: dict[str, Callable[..., Any]], surface: str, model: str
) -> None:
    """After its first words too: no client takes half an answer for a whole one."""
    sdk: Any = anthropic if surface == "messages" else openai
    seen: list[Any] = []

    with pytest.raises(sdk.APIError, match="before the response was complete"):
        seen.extend(asks[surface](model, "cut", stream=True))
    assert "Half" in str(seen)


# Status, error, and its class and code in OpenAI's SDK and its class in Anthropic's.
REPORTS: dict[str, tuple[int, Any, Any]] = {
    "too long": (
        400,
        {
            "message": "This model's maximum context length is 8192 tokens.",
            "type": "invalid_request_error",
            "param": "messages",
            "code": "context_length_exceeded",
        },
        ("BadRequestError", "context_length_exceeded", "BadRequestError"),
    ),
    "too long for Claude": (
        400,
        {"type": "invalid_request_error", "message": "prompt is too long: 210000 tokens > 200000"},
        ("BadRequestError", "context_length_exceeded", "BadRequestError"),
    ),
    "unknown model": (
        404,
        {"type": "not_found_error", "message": "model: x"},
        ("NotFoundError", "model_not_found", "NotFoundError"),
    ),
    "too large": (
        413,
        {"type": "request_too_large", "message": "over 32 MB"},
        ("APIStatusError", "request_too_large", "ContentTooLargeError"),
    ),
    "overloaded": (
        529,
        {"type": "overloaded_error", "message": "Overloaded"},
        ("InternalServerError", "overloaded", "OverloadedError"),
    ),
    "no money": (
        429,
        {"type": "insufficient_quota", "message": "spent", "code": "insufficient_quota"},
        ("RateLimitError", "insufficient_quota", "RateLimitError"),
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", REPORTS)
def test_an_error_keeps_its_meaning(name: str) -> None:
    """Each SDK raises its own class with the code that it has for a provider's error."""
    status, error, (openai_class, code, anthropic_class) = REPORTS[name]

    def build(models: list[ModelServer]) -> GatewayApp:
        schema = "openai" if "code" in error else "anthropic"
        return open_test_gateway(one_server(models[0].url, schema, **FAST))

    with served(build, (refusing(status, {"type": "error", "error": error}),)) as (url, models):
        hello: Any = [{"role": "user", "content": "x"}]
        one = openai.OpenAI(base_url=f"{url}/llm/v1", api_key=KEY, max_retries=0)
        other = anthropic.Anthropic(base_url=f"{url}/llm", api_key=KEY, max_retries=0)
        with one, pytest.raises(getattr(openai, openai_class)) as raised:
            one.chat.completions.create(model="m", messages=hello)
        assert (raised.value.status_code, raised.value.code) == (status, code)
        assert error["message"] in str(raised.value)
        with other, pytest.raises(anthropic.APIStatusError) as said:
            other.messages.create(model="m", max_tokens=5, messages=hello)
        assert (type(said.value).__name__, said.value.status_code) == (anthropic_class, status)
        body: Any = said.value.body
        assert body["error"]["type"] == ("rate_limit_error" if status == 429 else error["type"])
        assert len(models[0].requests) == (4 if status == 529 else 2)
