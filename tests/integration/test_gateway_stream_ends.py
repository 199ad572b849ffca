"""The ends of streams: what a server does after its last word, and ends that never come."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import exchange, exchanged
from tests.support.genai_gateway.gateway_world import (
    Got,
    Received,
    Wire,
    chat,
    chat_chunks,
    message_events,
    run,
    unnamed,
)
from tests.support.training.model_doubles import FAST, IMPATIENT, words_of
from tondo.genai_gateway.conversation import Json


def gemini(text: str, finish: str | None = None) -> bytes:
    """One event of Gemini's schema."""
    content = {"role": "model", "parts": [{"text": text}]}
    return unnamed({"candidates": [{"content": content, "finishReason": finish, "index": 0}]})


RESPONSE: Json = {"id": "r", "object": "response", "model": "x", "created_at": 1, "output": []}
CUT: dict[str, list[bytes]] = {
    "openai": chat_chunks(["Hel", "lo"], finish=None),
    "anthropic": message_events(["Hel", "lo"], stop=None),
    "gemini": [gemini("Hel"), gemini("lo")],
    "openai-responses": [
        unnamed({"type": "response.created", "response": {**RESPONSE, "status": "in_progress"}}),
        unnamed({"type": "response.output_text.delta", "output_index": 0, "delta": "Hel"}),
        unnamed({"type": "response.output_text.delta", "output_index": 0, "delta": "lo"}),
    ],
}
"""A stream without its end, in the words of every schema."""


def streamed(schema: str, behave: Any, **route: Any) -> Got:
    """A stream from one server of a schema."""
    body = chat(stream=True)
    (got,), _ = exchange(behave, "chat/completions", body, schema=schema, **{**FAST, **route})
    return got


@pytest.mark.parametrize("how", ["end", "reset", "stall"])
def test_a_stream_without_its_end_is_no_answer(how: str) -> None:
    """Whatever the schema: closed properly, reset or silent, the client is told of an error."""

    async def cut(schema: str) -> tuple[list[Got], list[Received]]:
        async def behave(_: Received, wire: Wire) -> None:
            await wire.head()
            for each in CUT[schema]:
                await wire.chunk(each)
            if how == "end":
                await wire.chunk(b"")
            elif how == "reset":
                wire.reset()
            else:
                await wire.client_left()

        route = IMPATIENT if how == "stall" else FAST
        return await exchanged(
            behave, "chat/completions", chat(stream=True), schema=schema, **route
        )

    async def work() -> list[tuple[list[Got], list[Received]]]:
        return await asyncio.gather(*map(cut, CUT))

    for schema, ((got,), _) in zip(CUT, run(work(), steady=how == "stall"), strict=True):
        assert got.status == 200, schema
        assert b"Hel" in got.body, schema
        assert "error" in got.events()[-1][1], schema
        assert b"[DONE]" not in got.body


@pytest.mark.parametrize("how", ["reset", "open", "garbage"])
def test_an_answer_with_its_end_is_whole(how: str) -> None:
    """A server that says why it stopped has answered, whatever becomes of its connection."""
    *words, _, _ = chat_chunks(["Hel", "lo"])

    async def behave(_: Received, wire: Wire) -> None:
        await wire.head()
        for each in words:
            await wire.chunk(each)
        if how == "garbage":
            await wire.send(b"no chunk")
        if how == "reset":
            await wire.writer.drain()
            wire.writer.close()
        else:
            await wire.client_left()

    got = streamed("openai", behave, timeouts={"between_tokens_s": 20})
    assert words_of(got) == "Hello"
    assert got.events()[-1][1] == "[DONE]"


def test_a_stream_without_its_beginning() -> None:
    """A server may begin with its words: the client's stream has a head all the same."""
    completed = {"type": "response.completed", "response": {**RESPONSE, "status": "completed"}}
    answer = [*CUT["openai-responses"][1:], unnamed(completed)]
    got = streamed("openai-responses", answer)
    assert words_of(got) == "Hello"
    assert all(data["id"] for _, data in got.events() if data != "[DONE]")


def test_items_that_only_responses_have() -> None:
    """Sealed thoughts and searches stand in the client's stream: it must send them back."""
    thought = {"type": "reasoning", "id": "rs", "summary": [], "encrypted_content": "sealed"}
    search = {"type": "web_search_call", "id": "ws", "status": "completed"}
    events = [
        unnamed(
            {"type": "response.reasoning_summary_text.delta", "delta": "hm", "output_index": 0}
        ),
        unnamed({"type": "response.output_item.done", "item": thought, "output_index": 0}),
        unnamed({"type": "response.output_item.done", "item": search, "output_index": 1}),
    ]
    created, *words = CUT["openai-responses"]
    end = unnamed({"type": "response.completed", "response": {**RESPONSE, "status": "completed"}})
    answer, body = [created, *events, *words, end], {"model": "m", "input": "", "stream": True}
    (got,), _ = exchange(answer, "responses", body, schema="openai-responses")
    done = [data["item"] for _, data in got.events() if "output_item.done" in data["type"]]
    assert done[:2] == [thought, search]
