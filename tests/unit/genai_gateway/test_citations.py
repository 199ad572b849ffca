"""Web pages that an answer cites reach clients of every schema, at the right words."""

from __future__ import annotations

from typing import Any

import pytest
from anthropic.types import RawMessageStreamEvent
from openai.types.responses import ResponseStreamEvent
from pydantic import TypeAdapter

from tests.support.genai_gateway.gateway_exchange import asking, exchange
from tests.support.genai_gateway.gateway_world import Got, chat, unnamed
from tests.support.genai_gateway.sdk_answers import named
from tondo.genai_gateway.conversation import Json

PAGE = {"url": "https://p", "title": "A page"}
WORDS = ("It is ", "sunny", ".")
"""The second one cites the page."""


def said_by_openai() -> list[bytes]:
    """Text, then the place of the citation in it."""
    place = {"start_index": 6, "end_index": 11, **PAGE}
    deltas: list[Json] = [{"content": word} for word in WORDS]
    deltas.append({"annotations": [{"type": "url_citation", "url_citation": place}]})
    choices: list[Json] = [{"index": 0, "delta": delta} for delta in deltas]
    choices.append({"index": 0, "delta": {}, "finish_reason": "stop"})
    chunks = [{"id": "1", "model": "x", "created": 1, "choices": [choice]} for choice in choices]
    return [unnamed(chunk) for chunk in chunks]


def said_by_responses() -> list[bytes]:
    """The same in a response."""
    part = {"output_index": 0, "content_index": 0, "item_id": "i"}
    cited = {"type": "url_citation", "start_index": 6, "end_index": 11, **PAGE}
    events: list[Json] = [
        {"type": "response.created", "response": {"id": "r", "model": "x"}},
        {"type": "response.content_part.added", **part, "part": {"type": "output_text"}},
        *({"type": "response.output_text.delta", **part, "delta": word} for word in WORDS),
        {"type": "response.output_text.annotation.added", **part, "annotation": cited},
        {"type": "response.completed", "response": {"status": "completed"}},
    ]
    return [named(event) for event in events]


def said_by_anthropic() -> list[bytes]:
    """The same in three blocks, of which one cites the page."""
    source = {"type": "web_search_result_location", "cited_text": "s", "encrypted_index": "i"}
    message = {"id": "m", "model": "x", "usage": {}}
    events: list[Json] = [{"type": "message_start", "message": message}]
    for index, word in enumerate(WORDS):
        place = {"type": "content_block_delta", "index": index}
        block = {"type": "text", "text": ""}
        events.append({**place, "type": "content_block_start", "content_block": block})
        if index == 1:
            cited = {"type": "citations_delta", "citation": {**source, **PAGE}}
            events.append({**place, "delta": cited})
        events.append({**place, "delta": {"type": "text_delta", "text": word}})
        events.append({"type": "content_block_stop", "index": index})
    events.append({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {}})
    return [named(event) for event in events]


SAID = {
    "openai": said_by_openai,
    "openai-responses": said_by_responses,
    "anthropic": said_by_anthropic,
}


def streamed(schema: str, path: str) -> Got:
    """The stream that a client gets."""
    (got,), _ = exchange(SAID[schema](), path, asking(path, stream=True), schema=schema)
    return got


@pytest.mark.parametrize("schema", ["openai-responses", "anthropic"])
def test_chat_completions_say_which_words_cite(schema: str) -> None:
    """Positions count from the beginning of the message."""
    got = streamed(schema, "chat/completions")
    deltas = [data["choices"][0]["delta"] for _, data in got.events() if data != "[DONE]"]
    cited = [each["url_citation"] for d in deltas for each in d.get("annotations", ())]
    assert "".join(delta.get("content") or "" for delta in deltas) == "It is sunny."
    assert cited == [{"start_index": 6, "end_index": 11, **PAGE}]


@pytest.mark.parametrize("schema", ["openai", "anthropic"])
def test_responses_say_which_words_cite(schema: str) -> None:
    """In an event of its own, and again in the whole response."""
    got, client = streamed(schema, "responses"), TypeAdapter[Any](ResponseStreamEvent)
    events = [client.validate_python(data) for _, data in got.events()]
    added = [e for e in events if e.type == "response.output_text.annotation.added"]
    place = {"type": "url_citation", "start_index": 6, "end_index": 11, **PAGE}
    assert [event.annotation.model_dump() for event in added] == [place]
    (text,) = events[-1].response.output[0].content
    assert text.text == "It is sunny."
    assert [each.model_dump() for each in text.annotations] == [place]


@pytest.mark.parametrize("path", ["messages", "chat/completions"])
@pytest.mark.parametrize("cited", ["x", ["x"], [{"url": None}], {"enabled": True}, [{}], 1])
@pytest.mark.parametrize("schema", ["openai", "anthropic"])
def test_what_looks_like_a_citation_does_no_harm(schema: str, cited: Any, path: str) -> None:
    """Clients and providers may write what they like."""
    url = {"type": "url_citation", "url_citation": cited}
    message = {"content": "Hello", "annotations": [url, cited]}
    block = {"type": "text", "text": "Hello", "citations": cited}
    choices = [{"message": message, "finish_reason": "stop"}]
    answer = {"id": "m", "model": "x", "content": [block], "choices": choices}
    said = [{"type": "text", "text": "So", "citations": cited}]
    turns = [{"role": "assistant", "content": said}, {"role": "user", "content": "Hi"}]
    (got,), _ = exchange(answer, path, chat(max_tokens=9, messages=turns), schema=schema)
    assert got.status == 200


@pytest.mark.parametrize("schema", ["openai", "openai-responses"])
def test_messages_cite(schema: str) -> None:
    """In the block with the text."""
    got, client = streamed(schema, "messages"), TypeAdapter[Any](RawMessageStreamEvent)
    events = [client.validate_python(data) for _, data in got.events()]
    deltas = [(e.index, e.delta) for e in events if e.type == "content_block_delta"]
    cited = [(n, d.citation) for n, d in deltas if d.type == "citations_delta"]
    assert [(n, page.url, page.title) for n, page in cited] == [(0, "https://p", "A page")]
    assert "".join(d.text for _, d in deltas if d.type == "text_delta") == "It is sunny."
