"""What providers accept is not refused: rare roles, bounds, efforts, and shapes of answers."""

from __future__ import annotations

from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.gateway_exchange import exchange, said
from tests.support.genai_gateway.gateway_world import (
    Got,
    chat,
    chat_chunks,
    chat_completion,
    unnamed,
)
from tondo.genai_gateway.conversation import Json

SCHEMAS = ("openai", "openai-responses", "anthropic", "gemini")


def asked(schema: str, path: str, body: Json) -> Json:
    """What a provider receives for a client's request."""
    (got,), (received,) = exchange(said(schema), path, body, schema=schema)
    assert got.status == 200, got.body
    sent: Json = received.json()
    return sent


@pytest.mark.parametrize("schema", SCHEMAS)
@pytest.mark.parametrize("path", ["chat/completions", "messages"])
def test_instructions_may_come_later(schema: str, path: str) -> None:
    """A system message within a conversation reaches every provider at its place."""
    turns = [("user", "one"), ("assistant", "two"), ("system", "three"), ("user", "four")]
    body = chat(max_tokens=9, messages=[{"role": r, "content": text} for r, text in turns])
    sent = orjson.dumps(asked(schema, path, body)).decode()
    places = [sent.index(text) for _, text in turns]
    assert places == sorted(places)


@pytest.mark.parametrize("schema", SCHEMAS)
@pytest.mark.parametrize("effort", ["none", "minimal", "low", "high", "xhigh", "max"])
def test_every_effort_is_understood(schema: str, effort: str) -> None:
    """Providers get the word that they know for it."""
    sent = asked(schema, "chat/completions", chat(reasoning_effort=effort))
    if schema == "openai":
        assert sent["reasoning_effort"] == effort
    elif schema == "openai-responses":
        assert sent["reasoning"]["effort"] == effort
    elif schema == "gemini":
        budget = sent["generationConfig"]["thinkingConfig"]["thinkingBudget"]
        assert (budget == 0) == (effort == "none")
    else:
        words = {"none": None, "minimal": "low"}
        assert sent.get("output_config", {}).get("effort") == words.get(effort, effort)


@pytest.mark.parametrize("effort", ["low", "xhigh", "max", "whatever comes next"])
def test_the_effort_of_messages_passes(effort: str) -> None:
    """An effort that the gateway does not know is the provider's to judge."""
    body = chat(max_tokens=9, output_config={"effort": effort})
    assert asked("anthropic", "messages", body)["output_config"] == {"effort": effort}
    assert asked("openai", "messages", body)["reasoning_effort"] == effort


def test_no_tokens_warm_the_cache() -> None:
    """With ``max_tokens: 0`` Claude reads a prompt into its cache, and writes nothing."""
    assert asked("anthropic", "messages", chat(max_tokens=0))["max_tokens"] == 0


def answered(answer: Any, path: str = "chat/completions", schema: str = "openai") -> Got:
    """What a client reads, from an answer or from the events of a stream."""
    body = chat(max_tokens=9, stream=isinstance(answer, list))
    (got,), _ = exchange(answer, path, body, schema=schema, retries={"rounds": 1})
    return got


THOUGHT = {"type": "thinking", "thinking": [{"type": "text", "text": "hm"}]}
MIXED = [THOUGHT, {"type": "text", "text": "Hello"}]


@pytest.mark.parametrize("stream", [False, True])
def test_answers_may_be_lists(stream: bool) -> None:
    """Some models mix their reasoning with the text in a list."""
    answer: Any = chat_completion(message={"content": MIXED})
    if stream:
        first, _, *end = chat_chunks(["x"])
        deltas = [{"index": 0, "delta": {"content": [part]}} for part in MIXED]
        answer = [first, *(unnamed({"choices": [delta]}) for delta in deltas), *end]
    got = answered(answer, "messages")
    assert got.status == 200, got.body
    assert got.body.index(b'"hm"') < got.body.index(b'"Hello"')


def test_parallel_calls_may_share_an_index() -> None:
    """A new id begins a new call, whatever its number."""
    deltas = [
        {"id": "a", "function": {"name": "f", "arguments": '{"n":1}'}},
        {"id": "b", "function": {"name": "f", "arguments": ""}},
        {"id": "b", "function": {"name": "f", "arguments": '{"n":'}},
        {"function": {"arguments": "2}"}},
    ]
    first, *_, end, usage, done = chat_chunks([], "tool_calls")
    chunks = [
        unnamed({"choices": [{"index": 0, "delta": {"tool_calls": [{"index": 0, **delta}]}}]})
        for delta in deltas
    ]
    got = answered([first, *chunks, end, usage, done])
    found: dict[int, list[str]] = {}
    for _, event in got.events():
        for choice in event["choices"] if isinstance(event, dict) else ():
            for call in choice["delta"].get("tool_calls", ()):
                words = found.setdefault(call["index"], [])
                words += [call.get("id") or "", call["function"]["arguments"]]
    assert {n: "".join(dict.fromkeys(words)) for n, words in found.items()} == {
        0: 'a{"n":1}',
        1: 'b{"n":2}',
    }
