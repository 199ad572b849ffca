"""Policies act on streams in their provider's own schema, however a text is cut into pieces."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.gateway_exchange import PATHS, exchange
from tests.support.genai_gateway.gateway_world import Got, unnamed
from tests.support.genai_gateway.sdk_answers import with_fields
from tondo.genai_gateway.conversation import Json

SAID = "To ANONYMIZED_EMAIL_0 with AKIAIOSFODNN7EXAMPLE, thanks ANONYMIZED_EMAIL_0"
SHOWN = "To jane@example.com with [AWS_KEY REMOVED], thanks jane@example.com"
SIZES = [1, 2, 3, 7, 20, 500]


def pieces(text: str, size: int) -> list[str]:
    """The text in pieces of a size."""
    return [text[n : n + size] for n in range(0, len(text), size)]


def chat_stream(size: int) -> list[Json]:
    """Reasoning, text, two tool calls, and one as they were before there were several."""

    def chunk(delta: Json, finish: str | None = None) -> Json:
        return {"id": "1", "choices": [{"index": 0, "delta": delta, "finish_reason": finish}]}

    def call(n: int, arguments: str, **more: str) -> Json:
        function = {"arguments": arguments, **({"name": "f"} if more else {})}
        return {"tool_calls": [{"index": n, "function": function, **more}]}

    events = [chunk({"reasoning_content": piece}) for piece in pieces(SAID, size)]
    events += [chunk({"content": piece}) for piece in pieces(SAID, size)]
    for n in (0, 1):
        events.append(chunk(call(n, "", id=f"c{n}", type="function")))
        events += [chunk(call(n, piece)) for piece in pieces(f'{{"x":"{SAID}"}}', size)]
    legacy = [{"name": "f", "arguments": ""}]
    legacy += [{"arguments": piece} for piece in pieces(f'{{"x":"{SAID}"}}', size)]
    events += [chunk({"function_call": function}) for function in legacy]
    return [*events, chunk({}, "tool_calls")]


def message_stream(size: int) -> list[Json]:
    """Two blocks of thinking, text, a tool call, and a block of a kind that nobody knows."""
    kinds = {
        "thinking": ("thinking_delta", "thinking", SAID),
        "text": ("text_delta", "text", SAID),
        "tool_use": ("input_json_delta", "partial_json", f'{{"x":"{SAID}"}}'),
        "report": ("report_delta", "body", SAID),
    }
    message = {"id": "m", "model": "c", "content": [], "usage": {"input_tokens": 1}}
    events: list[Json] = [{"type": "message_start", "message": message}]
    for index, kind in enumerate(["thinking", "thinking", "text", "tool_use", "report"]):
        delta, field, text = kinds[kind]
        block = {"type": kind, "id": "t", "name": "f", "input": {}, field: ""}
        events.append({"type": "content_block_start", "index": index, "content_block": block})
        place = {"type": "content_block_delta", "index": index}
        events += [{**place, "delta": {"type": delta, field: p}} for p in pieces(text, size)]
        if kind == "thinking":
            signed = {"type": "signature_delta", "signature": f"s{index}"}
            events.append({**place, "delta": signed})
        events.append({"type": "content_block_stop", "index": index})
    end = {"type": "message_delta", "delta": {"stop_reason": "tool_use"}}
    return [*events, end, {"type": "message_stop"}]


def response_stream(size: int) -> list[Json]:
    """Text and a function call, whose whole texts are repeated at their ends."""
    events: list[Json] = [{"type": "response.created", "response": {"id": "r", "model": "m"}}]
    call = {"type": "function_call", "call_id": "c", "name": "f", "arguments": ""}
    events.append({"type": "response.output_item.added", "output_index": 1, "item": call})
    texts = {"output_text": (0, SAID), "function_call_arguments": (1, f'{{"x":"{SAID}"}}')}
    for kind, (index, text) in texts.items():
        place = {"output_index": index, "content_index": 0}
        name = f"response.{kind}"
        events += [{"type": f"{name}.delta", **place, "delta": p} for p in pieces(text, size)]
        field = "text" if kind == "output_text" else "arguments"
        events.append({"type": f"{name}.done", **place, field: text})
    events.append({"type": "response.completed", "response": {"id": "r", "status": "completed"}})
    return [{**event, "sequence_number": n} for n, event in enumerate(events)]


STREAMS: dict[str, Any] = {
    "openai": chat_stream,
    "anthropic": message_stream,
    "openai-responses": response_stream,
}


def read_chat(events: list[Json]) -> dict[str, str]:
    """The texts of a client that speaks chat completions."""
    said: dict[str, str] = defaultdict(str)
    for event in events:
        delta = event["choices"][0]["delta"]
        for name in ("reasoning_content", "content"):
            said[name] += delta.get(name) or ""
        for call in delta.get("tool_calls", ()):
            said[f"call {call['index']}"] += call["function"]["arguments"]
        said["function"] += delta.get("function_call", {}).get("arguments", "")
    return said


def read_messages(events: list[Json]) -> dict[str, str]:
    """The same for messages; nothing may follow a signature or the end of a block."""
    said: dict[str, str] = defaultdict(str)
    ended: set[int] = set()
    for event in events:
        if event["type"] == "content_block_delta":
            assert event["index"] not in ended
            kind, text = event["delta"].values()
            if kind != "signature_delta":
                said[f"{kind} {event['index']}"] += text
        if event["type"] == "content_block_stop" or "signature" in str(event.get("delta")):
            ended.add(event["index"])
    return said


def read_responses(events: list[Json]) -> dict[str, str]:
    """The same for responses, whose whole texts must equal their pieces, and their numbers rise."""
    said: dict[str, str] = defaultdict(str)
    for event in events:
        name, _, end = event["type"].rpartition(".")
        if end == "delta":
            said[name] += event["delta"]
        elif end == "done":
            assert said[name] == event.get("text", event.get("arguments"))
    assert [event["sequence_number"] for event in events] == list(range(len(events)))
    return said


READERS: dict[str, Any] = {
    "openai": read_chat,
    "anthropic": read_messages,
    "openai-responses": read_responses,
}


def streamed(schema: str, events: list[Json], *steps: Json) -> Got:
    """What a client gets of these events through a policy that hides addresses."""
    sent = [unnamed(event) for event in events]
    answer = [*sent, b"data: [DONE]\n\n"] if schema == "openai" else sent
    turn = [{"role": "user", "content": "I am jane@example.com"}]
    limit = {"max_tokens": 99}
    body: Json = {"input": turn} if "responses" in schema else {"messages": turn, **limit}
    policies = {"policies": {"p": {"steps": [{"step": "pii"}, *steps]}}}
    given: Json = {"schema": schema, "config": policies, "policy": "p"}
    body |= {"model": "m", "stream": True}
    (got,), (asked,) = exchange(answer, PATHS[schema], body, **given)
    assert b"jane" not in asked.body
    return got


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("schema", STREAMS)
def test_texts_do_not_depend_on_their_pieces(schema: str, size: int) -> None:
    """Hidden values come back, and secrets of the model do not pass, in every channel."""
    secrets = {"step": "secrets", "action": "replace", "on": ["output"]}
    got = streamed(schema, STREAMS[schema](size), secrets)
    events = [data for _, data in got.events() if data != "[DONE]"]
    said = READERS[schema](events)
    texts = {text if text[0] != "{" else orjson.loads(text)["x"] for text in said.values()}
    assert texts == {SHOWN}, said


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("schema", STREAMS)
def test_what_is_refused_does_not_end_well(schema: str, size: int) -> None:
    """A stream with a refused secret shows none of it, and ends in an error."""
    secrets = {"step": "secrets", "action": "refuse", "on": ["output"]}
    got = streamed(schema, STREAMS[schema](size), secrets)
    assert b"AKIAI" not in got.body.replace(b'"', b"")
    assert b"blocked AWS_KEY" in got.body
    for mark in (
        b"[DONE]",
        b"message_stop",
        b"response.completed",
        b'"finish_reason":"tool_calls"',
    ):
        assert mark not in got.body


def read_lists(events: list[Json]) -> dict[str, str]:
    """The reasoning and the text of a client that knows lists; reasoning must not follow text."""
    said = {"thinking": "", "text": ""}
    for event in events:
        content = event["choices"][0]["delta"].get("content") or []
        for part in [{"type": "text", "text": content}] if isinstance(content, str) else content:
            if part["type"] == "text":
                said["text"] += part["text"]
            else:
                assert not said["text"]
                said["thinking"] += "".join(thought["text"] for thought in part["thinking"])
    return said


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("listed", [True, False])
@pytest.mark.parametrize("text", [SAID, "Done now.", ""])
def test_reasoning_in_lists_ends_where_the_text_begins(size: int, listed: bool, text: str) -> None:
    """Some models write lists while they think, and then strings, or lists again."""

    def chunk(content: Any, finish: str | None = None) -> Json:
        choice = {"index": 0, "delta": {"content": content}, "finish_reason": finish}
        return {"id": "1", "choices": [choice]}

    thoughts = [[{"type": "text", "text": piece}] for piece in pieces(SAID, size)]
    events = [chunk([{"type": "thinking", "thinking": thought}]) for thought in thoughts]
    for piece in pieces(text, size):
        events.append(chunk([{"type": "text", "text": piece}] if listed else piece))
    secrets = {"step": "secrets", "action": "replace", "on": ["output"]}
    got = streamed("openai", [*events, chunk("", "stop")], secrets)
    shown = read_lists([data for _, data in got.events() if data != "[DONE]"])
    assert shown == {"thinking": SHOWN, "text": SHOWN if text == SAID else text}


@pytest.mark.parametrize("schema", STREAMS)
@pytest.mark.parametrize("name", ["odd", "citations", "status", "metadata", "ANONYMIZED_EMAIL_0"])
def test_placeholders_come_back_in_fields_that_nobody_knows(schema: str, name: str) -> None:
    """In every object of every event, as a value, as a part of one, and as a name."""
    hidden = "ANONYMIZED_EMAIL_0"
    for told in (hidden, f"to {hidden}", {"format": "x", "data": hidden}, [{hidden: hidden}]):
        got = streamed(schema, with_fields(STREAMS[schema](500), {name: told}))
        assert got.status == 200
        assert b"ANONYMIZED" not in got.body
        assert b"jane@example.com" in got.body
