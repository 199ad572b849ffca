"""Bedrock's Converse: requests that AWS's own description of the service accepts, and answers."""

from __future__ import annotations

import os
from typing import Any

import orjson
import pytest
from botocore.loaders import Loader
from botocore.model import ServiceModel
from botocore.validate import ParamValidator

from tests.support.genai_gateway.aws_frames import frame, send_frames
from tests.support.genai_gateway.gateway_exchange import exchange
from tests.support.genai_gateway.gateway_world import Got, Received, Wire
from tondo.genai_gateway.conversation import Json

CHAT, MESSAGES = "chat/completions", "messages"
PNG = "iVBORw0KGgo="
WEATHER = {"type": "object", "properties": {"city": {"type": "string"}}}
BLOCKS: list[dict[str, Any]] = [
    {"reasoningContent": {"reasoningText": {"text": "Hm.", "signature": "seal"}}},
    {"text": "Let me look."},
    {"toolUse": {"toolUseId": "t1", "name": "weather", "input": {"city": "Paris"}}},
    {"toolUse": {"toolUseId": "t2", "name": "time", "input": {}}},
]
USAGE = {
    "inputTokens": 10,
    "outputTokens": 5,
    "totalTokens": 45,
    "cacheReadInputTokens": 20,
    "cacheWriteInputTokens": 10,
    "cacheDetails": [{"ttl": "1h", "inputTokens": 4}],
}


@pytest.fixture(autouse=True)
def key(monkeypatch: pytest.MonkeyPatch) -> None:
    """An API key, so that nobody looks for other credentials."""
    for name in list(os.environ):
        if name.startswith("AWS_"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("BEDROCK_KEY", "the-key")


def streamed() -> list[bytes]:
    """The same answer as a stream."""
    events: list[tuple[str, dict[str, Any]]] = [("messageStart", {"role": "assistant"})]
    deltas: list[list[dict[str, Any]]] = [
        [{"reasoningContent": {"text": "Hm."}}, {"reasoningContent": {"signature": "seal"}}],
        [{"text": "Let me "}, {"text": "look."}],
        [{"toolUse": {"input": '{"city": '}}, {"toolUse": {"input": '"Paris"}'}}],
        [{"toolUse": {"input": ""}}],
    ]
    for index, pieces in enumerate(deltas):
        place = {"contentBlockIndex": index}
        call = BLOCKS[index].get("toolUse")
        if call:
            start = {"toolUseId": call["toolUseId"], "name": call["name"]}
            events.append(("contentBlockStart", {**place, "start": {"toolUse": start}}))
        events += [("contentBlockDelta", {**place, "delta": piece}) for piece in pieces]
        events.append(("contentBlockStop", place))
    events += [("messageStop", {"stopReason": "tool_use"}), ("metadata", {"usage": USAGE})]
    return [
        frame({":message-type": "event", ":event-type": name}, orjson.dumps(data))
        for name, data in events
    ]


async def answer(received: Received, wire: Wire) -> None:
    """Answers with reasoning, text and two calls."""
    if received.path.endswith("/converse-stream"):
        await send_frames(wire, streamed())
        return
    message = {"role": "assistant", "content": BLOCKS}
    said = {"output": {"message": message}, "stopReason": "tool_use", "usage": USAGE}
    await wire.whole({**said, "metrics": {"latencyMs": 1}})


def converse(path: str, turn: dict[str, Any]) -> tuple[Got, list[Received]]:
    """The answer to a request, and what Bedrock received."""
    secret = {"auth": "aws", "secret": "env:BEDROCK_KEY"}
    given: Json = {"schema": "converse", "below": "/model", "provider": secret}
    (got,), received = exchange(answer, path, turn, **given)
    return got, received


def problems(received: Received) -> str:
    """What AWS's description of the service says against a request."""
    service = ServiceModel(Loader().load_service_model("bedrock-runtime", "service-2"))
    shape = service.operation_model("Converse").input_shape
    report = ParamValidator().validate({"modelId": "m", **received.json()}, shape)
    return str(report.generate_report())


@pytest.mark.parametrize("stream", [False, True])
def test_a_conversation_with_tools_goes_on(stream: bool) -> None:
    """Reasoning with its seal, calls and results return as Converse has them."""
    tools = [{"name": n, "input_schema": WEATHER} for n in ("weather", "time")]
    begun = {"model": "m", "max_tokens": 99, "tools": tools, "stream": stream}
    question = {"role": "user", "content": "How is Paris?"}
    got, _ = converse(MESSAGES, {**begun, "messages": [question]})
    assert got.status == 200, got.body
    content = folded(got) if stream else got.json()["content"]
    assert [block["type"] for block in content] == ["thinking", "text", "tool_use", "tool_use"]
    assert content[2]["input"] == {"city": "Paris"}
    results = [
        {"type": "tool_result", "tool_use_id": "t1", "content": "sunny"},
        {"type": "tool_result", "tool_use_id": "t2", "content": "no clock", "is_error": True},
    ]
    turns = [question, {"role": "assistant", "content": content}]
    _, (received,) = converse(
        MESSAGES, {**begun, "messages": [*turns, {"role": "user", "content": results}]}
    )
    assert problems(received) == ""
    assert received.json()["messages"] == [
        {"role": "user", "content": [{"text": "How is Paris?"}]},
        {"role": "assistant", "content": BLOCKS},
        {
            "role": "user",
            "content": [
                {"toolResult": {"toolUseId": "t1", "content": [{"text": "sunny"}]}},
                {
                    "toolResult": {
                        "toolUseId": "t2",
                        "content": [{"text": "no clock"}],
                        "status": "error",
                    }
                },
            ],
        },
    ]


def folded(got: Got) -> list[dict[str, Any]]:
    """The blocks of a streamed message."""
    blocks: list[dict[str, Any]] = []
    for _, event in got.events():
        if event["type"] == "content_block_start":
            blocks.append({**event["content_block"], "json": ""})
        elif event["type"] == "content_block_delta":
            for name, value in event["delta"].items():
                field = "json" if name == "partial_json" else name
                if name != "type":
                    blocks[-1][field] = blocks[-1].get(field, "") + value
    for block in blocks:
        written = block.pop("json")
        if block["type"] == "tool_use":
            block["input"] = orjson.loads(written)
    return blocks


def test_every_setting_has_its_place() -> None:
    """Images, documents, system text, limits, a schema for the answer, and a forced tool."""
    image = {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{PNG}"}}
    file = {"filename": "my_file.pdf", "file_data": f"data:application/pdf;base64,{PNG}"}
    function = {"name": "weather", "description": "Tells it.", "parameters": WEATHER}
    form = {"name": "answer", "schema": WEATHER}
    parts = [{"type": "text", "text": "See"}, image, {"type": "file", "file": file}]
    turn = {
        "model": "m",
        "messages": [{"role": "system", "content": "Be kind."}, {"role": "user", "content": parts}],
        "max_tokens": 9,
        "temperature": 0.5,
        "top_p": 0.9,
        "stop": ["END"],
        "reasoning_effort": "low",
        "response_format": {"type": "json_schema", "json_schema": form},
        "tools": [{"type": "function", "function": function}],
        "tool_choice": {"type": "function", "function": {"name": "weather"}},
        "seed": 7,
    }
    got, (received,) = converse(CHAT, turn)
    assert got.status == 200, got.body
    assert got.headers["x-tondo-ignored"] == "seed"
    assert problems(received) == ""
    sent = received.json()
    assert sent["system"] == [{"text": "Be kind."}]
    assert sent["messages"][0]["content"] == [
        {"text": "See"},
        {"image": {"format": "png", "source": {"bytes": PNG}}},
        {"document": {"format": "pdf", "source": {"bytes": PNG}, "name": "my file pdf"}},
    ]
    assert sent["inferenceConfig"] == {
        "maxTokens": 9,
        "temperature": 0.5,
        "topP": 0.9,
        "stopSequences": ["END"],
    }
    assert sent["toolConfig"]["toolChoice"] == {"tool": {"name": "weather"}}
    assert orjson.loads(sent["outputConfig"]["textFormat"]["structure"]["jsonSchema"]["schema"])


@pytest.mark.parametrize(("field", "value"), [("n", 2), ("logprobs", True), ("invented", 1)])
def test_what_converse_cannot_say_is_refused(field: str, value: Any) -> None:
    """By its name, before anything is sent."""
    tool = {"type": "function", "function": {"name": "weather"}}
    turn = {"model": "m", "messages": [{"role": "user", "content": "Hi"}], "tools": [tool]}
    got, received = converse(CHAT, {**turn, field: value})
    assert (got.status, received) == (400, [])
    assert field in got.json()["error"]["message"]


@pytest.mark.parametrize("may_have_tools", [False, True])
def test_earlier_calls_become_text_if_no_tool_may_be_called(may_have_tools: bool) -> None:
    """Converse cannot forbid calls, and rejects them in a request without tools."""
    call = {"id": "c", "type": "function", "function": {"name": "weather", "arguments": "{}"}}
    messages = [
        {"role": "user", "content": "Hi"},
        {"role": "assistant", "tool_calls": [call]},
        {"role": "tool", "tool_call_id": "c", "content": "sunny"},
    ]
    tools = [{"type": "function", "function": {"name": "weather"}}] * may_have_tools
    body = {"model": "m", "messages": messages, "tools": tools, "tool_choice": "none"}
    _, (received,) = converse(CHAT, body)
    assert not any(name in received.body for name in (b"toolConfig", b"toolUse", b"toolResult"))
    assert all(word in received.body for word in (b"weather", b"sunny"))


@pytest.mark.parametrize("stream", [False, True])
def test_the_usage_is_complete(stream: bool) -> None:
    """Tokens that were read from a cache or written to it count as input."""
    turn = {"model": "m", "messages": [{"role": "user", "content": "Hi"}], "stream": stream}
    got, _ = converse(CHAT, {**turn, "stream_options": {"include_usage": True}})
    if stream:
        usage = [data["usage"] for _, data in got.events() if "usage" in data][-1]
    else:
        usage = got.json()["usage"]
    assert (usage["prompt_tokens"], usage["completion_tokens"]) == (40, 5)
    assert usage["prompt_tokens_details"] == {"cached_tokens": 20, "cache_write_tokens": 10}
