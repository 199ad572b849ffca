"""Completions: passed on as they are, and a chat only where the provider has nothing else."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import exchange
from tests.support.genai_gateway.gateway_world import (
    Received,
    Wire,
    chat_chunks,
    chat_completion,
    unnamed,
)
from tondo.genai_gateway.conversation import Json

ASKED: Json = {"model": "m", "prompt": "The capital of France is", "max_tokens": 5}
HEAD = {"id": "cmpl-1", "object": "text_completion", "created": 1, "model": "base"}
LOGPROBS = {"tokens": [" Paris", "."], "token_logprobs": [-0.1, -0.2]}
USAGE = {"prompt_tokens": 5, "completion_tokens": 2, "total_tokens": 7}


def completion(*texts: str) -> Json:
    """What a server of completions answers."""
    choices = [
        {"index": n, "text": text, "finish_reason": "stop", "logprobs": LOGPROBS}
        for n, text in enumerate(texts)
    ]
    return {**HEAD, "choices": choices, "usage": USAGE}


def pieces(*texts: str) -> list[bytes]:
    """The same as a stream."""
    ends = [None] * (len(texts) - 1) + ["stop"]
    chunks = [
        {**HEAD, "choices": [{"index": 0, "text": text, "finish_reason": end}]}
        for text, end in zip(texts, ends, strict=True)
    ]
    return [*map(unnamed, chunks), b"data: [DONE]\n\n"]


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"suffix": "."},
        {"logprobs": 0},
        {"echo": True},
        {"n": 2},
        {"prompt": ["a", "b"]},
        {"prompt": [1, 2, 3]},
        {"prompt": [[1, 2], [3]]},
        {"llama_field": {"x": 1}},
    ],
    ids=str,
)
def test_a_completion_reaches_the_model_as_it_is(more: Json) -> None:
    """Every field arrives, and the answer comes back with what the provider added."""
    texts = completion(*[" Paris."] * (2 if "n" in more or len(more.get("prompt", "")) == 2 else 1))
    (got,), (received,) = exchange(texts, "completions", ASKED | more, policy="none")
    assert received.path == "/completions"
    assert received.json() == ASKED | more | {"model": "upstream-model"}
    assert got.json() == texts


def test_a_streamed_completion() -> None:
    """Its chunks arrive as they were sent, up to the last one."""
    (got,), (received,) = exchange(
        pieces(" Par", "is."), "completions", ASKED | {"stream": True, "logprobs": 1}
    )
    assert received.json()["stream_options"] == {"include_usage": True}
    assert got.body == b"".join(pieces(" Par", "is."))


def test_an_empty_completion_is_one() -> None:
    """A prompt may already be complete, as between two pieces of code."""
    (got,), asked = exchange(completion(""), "completions", ASKED | {"suffix": ")"})
    assert (got.status, len(asked), got.json()["choices"][0]["text"]) == (200, 1, "")


@pytest.mark.parametrize("stream", [False, True])
def test_a_policy_applies_to_completions(stream: bool) -> None:
    """Personal data is hidden from the model and restored in its text, also between chunks."""
    seen: list[Any] = []

    async def repeat(received: Received, wire: Wire) -> None:
        prompt = received.json()["prompt"]
        seen.append(prompt)
        half = len(prompt) // 2
        await (
            wire.stream(pieces(prompt[:half], prompt[half:]))
            if stream
            else wire.whole(completion(prompt))
        )

    policies = {"p": {"steps": [{"step": "pii"}]}}
    body = ASKED | {"prompt": "Write to ann@example.com today", "stream": stream}
    (got,), _ = exchange(repeat, "completions", body, config={"policies": policies}, policy="p")
    assert "ann@example.com" not in seen[0]
    events = [event for _, event in got.events() if event != "[DONE]"] if stream else [got.json()]
    text = "".join(event["choices"][0]["text"] for event in events)
    assert text == "Write to ann@example.com today"


async def only_chats(received: Received, wire: Wire) -> None:
    """A server without completions, as of many newer models."""
    if received.path != "/chat/completions":
        error = {"message": "This is a chat model and not supported here"}
        await wire.whole({"error": error}, status=404)
    elif received.json().get("stream"):
        await wire.stream(chat_chunks(["Paris"]))
    else:
        await wire.whole(chat_completion("Paris"))


@pytest.mark.parametrize("stream", [False, True])
def test_a_model_that_only_chats_is_asked_in_a_chat(stream: bool) -> None:
    """The client still gets a completion."""
    (got,), asked = exchange(only_chats, "completions", ASKED | {"stream": stream})
    assert [each.path for each in asked] == ["/completions", "/chat/completions"]
    events = [event for _, event in got.events() if event != "[DONE]"] if stream else [got.json()]
    assert "".join(event["choices"][0]["text"] for event in events) == "Paris"


@pytest.mark.parametrize("schema", ["openai", "anthropic", "gemini", "openai-responses"])
@pytest.mark.parametrize(
    "more", [{"suffix": "."}, {"logprobs": 0}, {"echo": True}, {"prompt": ["a", "b"]}], ids=str
)
def test_a_chat_cannot_stand_for_every_completion(schema: str, more: Json) -> None:
    """What only a completion has is refused by a provider that only chats."""
    (got,), _ = exchange(only_chats, "completions", ASKED | more, schema=schema)
    assert got.status in (400, 404)
