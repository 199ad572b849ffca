"""An answer without words: a provider's failure, unless the request allows it."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import asking, exchange, exchanged_with_two, said
from tests.support.genai_gateway.gateway_world import (
    chat,
    chat_chunks,
    chat_completion,
    message_events,
    run,
    unnamed,
)
from tests.support.genai_gateway.sdk_answers import named
from tondo.genai_gateway.conversation import Json

EMPTY = {
    "whole": (said("anthropic") | {"content": []}, "anthropic"),
    "streamed": (message_events([]), "anthropic"),
    "chat": (chat_completion(""), "openai"),
    "null": (chat_completion(message={"content": None}), "openai"),
    "chunks": (chat_chunks([]), "openai"),
}
empty = pytest.mark.parametrize(("answer", "schema"), EMPTY.values(), ids=EMPTY.keys())
CALL = {"id": "c", "type": "function", "function": {"name": "f", "arguments": "{}"}}
AFTER_A_TOOL = [
    {"role": "user", "content": "Go"},
    {"role": "assistant", "content": None, "tool_calls": [CALL]},
    {"role": "tool", "tool_call_id": "c", "content": "done"},
]


@empty
def test_an_empty_answer_is_an_error(answer: Any, schema: str) -> None:
    """The provider is asked again, and at last the client hears of it."""
    retries = {"rounds": 2, "backoff_s": 0.001}
    body = chat(stream=isinstance(answer, list))
    (got,), asked = exchange(answer, "chat/completions", body, schema=schema, retries=retries)
    assert (got.status, len(asked)) == (502, 2)
    assert "response is empty (after 2 attempts)" in got.json()["error"]["message"]


@pytest.mark.parametrize("stream", [False, True])
def test_the_next_target_answers_instead(stream: bool) -> None:
    """An empty answer costs another target's answer, not the client's patience."""
    silent, speaking = chat_completion(""), chat_completion("Hello")
    if stream:
        silent, speaking = chat_chunks([]), chat_chunks(["Hello"])  # type: ignore[assignment]
    # Whichever of the two is first, the other one has to answer.
    work = exchanged_with_two(silent, speaking, "chat/completions", chat(stream=stream))
    got, (_, asked) = run(work)
    assert (got.status, asked) == (200, 1)
    assert b"Hello" in got.body


@empty
@pytest.mark.parametrize(
    "allowed",
    [
        {"stop": ["x"]},
        {"messages": AFTER_A_TOOL},
        {"messages": [*AFTER_A_TOOL, {"role": "system", "content": "A reminder"}]},
        {"max_tokens": 0},
    ],
    ids=str,
)
def test_a_model_may_have_nothing_to_say(answer: Any, schema: str, allowed: Json) -> None:
    """A stop word may come first, and after a tool's result everything may be said."""
    body = chat(stream=isinstance(answer, list), **allowed)
    (got,), asked = exchange(answer, "chat/completions", body, schema=schema)
    assert (got.status, len(asked)) == (200, 1), got.body
    assert b'"error"' not in got.body


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(
    "content",
    [
        {"function_call": {"name": "f", "arguments": "{}"}},
        {"audio": {"id": "a", "data": "AAAA", "transcript": "Hello"}},
        {"images": [{"type": "image_url", "image_url": {"url": "https://p/1"}}]},
    ],
    ids=lambda content: next(iter(content)),
)
def test_content_that_the_gateway_does_not_read_is_content(content: Json, stream: bool) -> None:
    """Clients of the same schema get it as it came, although there is no text."""
    answer: Any = chat_completion(message={"content": None, **content})
    if stream:
        first, *end = chat_chunks([])
        answer = [first, unnamed({"choices": [{"index": 0, "delta": content}]}), *end]
    (got,), asked = exchange(answer, "chat/completions", chat(stream=stream))
    assert (got.status, len(asked)) == (200, 1), got.body
    assert next(iter(content)).encode() in got.body
    assert b'"error"' not in got.body


@pytest.mark.parametrize("stream", [False, True])
def test_warming_the_prompt_cache_is_one_call(stream: bool) -> None:
    """It generates nothing by design. Another API would generate, so it is refused there."""
    answer: Any = said("openai-responses") | {"output": []}
    if stream:
        answer = [named({"type": "response.completed", "response": answer})]
    body = asking("responses", stream=stream, prompt_cache_options={"prewarm": True})
    (got,), asked = exchange(answer, "responses", body, schema="openai-responses")
    assert (got.status, len(asked)) == (200, 1), got.body
    (got,), asked = exchange(answer, "responses", body, schema="gemini")
    assert (got.status, asked) == (400, [])


@pytest.mark.parametrize("reason", ["length", "content_filter"])
def test_a_reason_explains_an_empty_answer(reason: str) -> None:
    """Of reasoning that took all tokens, and of a filter, clients read in the answer."""
    (got,), _ = exchange(chat_completion("", finish=reason), "chat/completions", chat())
    assert got.json()["choices"][0]["finish_reason"] == reason
