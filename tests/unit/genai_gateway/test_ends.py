"""How an answer ended is what its provider says: nothing unknown passes for a good end."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import asking, exchange, said
from tests.support.genai_gateway.gateway_world import Got, chat, chat_chunks, message_events

PATHS = ("chat/completions", "completions", "messages", "responses")
SCHEMAS = ("openai", "anthropic", "gemini", "openai-responses")


def ended(got: Got, path: str) -> str:
    """The reason that a client of a surface reads."""
    data = got.json()
    if path == "messages":
        return str(data["stop_reason"])
    if path == "responses":
        assert data["status"] == "incomplete"
        return str(data["incomplete_details"]["reason"])
    return str(data["choices"][0]["finish_reason"])


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("schema", SCHEMAS)
@pytest.mark.parametrize("reason", ["insufficient_system_resource", "MALFORMED_FUNCTION_CALL"])
def test_an_unknown_end_is_told_and_not_kept(path: str, schema: str, reason: str) -> None:
    """The client reads the provider's word for it, and the next request asks the model again."""
    answer, bodies = said(schema, "Hal", reason), [asking(path)] * 2
    got, asked = exchange(answer, path, *bodies, schema=schema, cache_s=60)
    assert len(asked) == 2
    assert ended(got[-1], path) == reason


@pytest.mark.parametrize("path", ["chat/completions", "messages"])
@pytest.mark.parametrize(
    ("schema", "events"), [("openai", chat_chunks), ("anthropic", message_events)]
)
def test_an_unknown_end_of_a_stream_is_told(path: str, schema: str, events: Any) -> None:
    """The same for streams, whose end is an event of its own."""
    answer, bodies = events(["Hal"], "no_more_power"), [asking(path, stream=True)] * 2
    got, asked = exchange(answer, path, *bodies, schema=schema, cache_s=60)
    assert len(asked) == 2
    assert all(b'"no_more_power"' in each.body for each in got)


@pytest.mark.parametrize("named", ["max_tokens", "max_completion_tokens"])
def test_the_bound_of_an_answer_reaches_every_server(named: str) -> None:
    """OpenAI's own servers insist on the new name; of others the client knows which they want."""
    from tondo.genai_gateway.providers.openai import OpenAIAdapter
    from tondo.genai_gateway.surfaces.chat import ChatSurface
    from tondo.genai_gateway.surfaces.messages import MessagesSurface

    request = ChatSurface().read(chat(**{named: 7}))
    for url, wanted in {
        "http://127.0.0.1:11434/v1": named,
        "https://openai.proxy.example/v1": named,
        "https://api.openai.com/v1": "max_completion_tokens",
        "https://eu.api.openai.com/v1": "max_completion_tokens",
        "https://mine.openai.azure.com/openai/v1": "max_completion_tokens",
        "https://mine.cognitiveservices.azure.com/openai/v1": "max_completion_tokens",
        "https://notopenai.com/v1": named,
    }.items():
        body = OpenAIAdapter(url).chat(request, "x").body
        assert {name: n for name, n in body.items() if name.startswith("max_")} == {wanted: 7}
        body = OpenAIAdapter(url, "max_tokens").chat(request, "x").body
        assert {name: n for name, n in body.items() if name.startswith("max_")} == {"max_tokens": 7}
    said = MessagesSurface().read(chat(max_tokens=7))
    assert OpenAIAdapter("http://127.0.0.1:11434/v1").chat(said, "x").body["max_tokens"] == 7
