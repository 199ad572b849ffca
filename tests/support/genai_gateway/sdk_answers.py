"""Answers with every type that the official SDKs know, whole and streamed."""

from __future__ import annotations

from typing import Any

import orjson
from anthropic.types import ContentBlock, Message, RawContentBlockDelta
from openai.types.chat import ChatCompletion, ChatCompletionChunk
from openai.types.responses import Response, ResponseOutputItem, ResponseStreamEvent

from tests.support.genai_gateway.sdk_examples import examples, model
from tondo.genai_gateway.conversation import Json

INVENTED = {"some": ["thing", {"new": True}], "n": 1.5}


def with_fields(value: Any, fields: Json) -> Any:
    """A document with these fields in every object."""
    if isinstance(value, list):
        return [with_fields(item, fields) for item in value]
    if not isinstance(value, dict):
        return value
    return {**{name: with_fields(item, fields) for name, item in value.items()}, **fields}


def message() -> Json:
    """A message with every block that Anthropic's SDK knows."""
    return model(Message) | {"content": list(examples(ContentBlock)), "type": "message"}


def completion() -> Json:
    """A chat completion with every field that OpenAI's SDK knows."""
    return model(ChatCompletion)


def response() -> Json:
    """A response with every item that OpenAI's SDK knows."""
    done = {"status": "completed", "error": None, "incomplete_details": None}
    return model(Response) | {"output": list(examples(ResponseOutputItem)), **done}


WHOLE = {"openai": completion, "anthropic": message, "openai-responses": response}


def named(event: Json) -> bytes:
    """A server-sent event with its type as its name."""
    return b"event: %s\ndata: %s\n\n" % (event["type"].encode(), orjson.dumps(event))


def message_stream() -> list[bytes]:
    """A stream with every block and every delta that Anthropic's SDK knows, and unknown ones."""
    blocks = list(examples(ContentBlock))
    start = model(Message) | {"content": []}
    events: list[Json] = [{"type": "message_start", "message": start}, {"type": "ping"}]
    for index, block in enumerate(blocks):
        events.append({"type": "content_block_start", "index": index, "content_block": block})
        if block["type"] == "text":
            deltas = (d for d in examples(RawContentBlockDelta) if d["type"] != "input_json_delta")
            events += [{"type": "content_block_delta", "index": index, "delta": d} for d in deltas]
        events.append({"type": "content_block_stop", "index": index})
    end = {"stop_reason": "end_turn", "invented": INVENTED}
    usage = {"output_tokens": 5, "invented": 1}
    events += [
        {"type": "invented_event", "data": INVENTED},
        {"type": "message_delta", "delta": end, "usage": usage},
        {"type": "message_stop"},
    ]
    return [named(event) for event in events]


def response_stream() -> list[bytes]:
    """A stream with every event that the Responses API has, and an unknown one."""
    last = ("response.completed", "response.failed", "response.incomplete", "error")
    known = [event for event in examples(ResponseStreamEvent) if event["type"] not in last]
    added = {"type": "response.output_item.added", "output_index": 3}
    call = {"type": "function_call", "call_id": "c", "name": "f", "arguments": ""}
    events = [{**added, "item": call}, *known, {"type": "invented", "data": INVENTED}]
    return [named(e) for e in (*events, {"type": last[0], "response": response()})]


def completion_stream() -> list[bytes]:
    """Chunks with every field that OpenAI's SDK knows."""
    chunk = model(ChatCompletionChunk)
    events = [chunk, {**chunk, "choices": []}]
    chunks = [b"data: " + orjson.dumps(event) + b"\n\n" for event in events]
    return [*chunks, b"data: [DONE]\n\n"]


STREAMS = {
    "openai": completion_stream,
    "anthropic": message_stream,
    "openai-responses": response_stream,
}
