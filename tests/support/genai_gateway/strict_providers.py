"""Stand-ins that enforce each provider's documented rules, and report what a request means.

They share no code with the gateway. A broken rule raises AssertionError.
"""

from __future__ import annotations

import re
import types
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import botocore.session
import orjson
from anthropic.types.message_create_params import MessageCreateParamsBase
from botocore.validate import validate_parameters
from openai.types.chat.completion_create_params import CompletionCreateParamsBase
from openai.types.responses.response_create_params import ResponseCreateParamsBase
from typing_extensions import is_typeddict  # typing's misses the SDKs' TypedDicts

from tests.support.genai_gateway.aws_frames import frame
from tests.support.genai_gateway.gateway_world import unnamed
from tests.support.genai_gateway.sdk_answers import named
from tondo.genai_gateway.conversation import Json

NAME = "[A-Za-z0-9_-]{1,64}"
_HINTS: dict[Any, Json] = {}
_BEDROCK = botocore.session.get_session().get_service_model("bedrock-runtime")


@dataclass
class Round:
    """A model's turn, and everything up to its next one.

    Only words such as ``w12`` count as text. A call is its tool's description and its arguments.
    ``results`` has the words of each call's result, by the call's position.
    """

    said: list[str] = field(default_factory=list)
    calls: list[tuple[str, Json]] = field(default_factory=list)
    results: dict[int, list[str]] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)
    media: set[str] = field(default_factory=set)


@dataclass
class Reply:
    """A model's answer. A call is an ID, a tool's name and arguments; an image is base64 PNG."""

    text: str = ""
    images: list[str] = field(default_factory=list)
    calls: list[tuple[str, str, Json]] = field(default_factory=list)


def words(text: str) -> list[str]:
    """The numbered words in a text."""
    return re.findall(r"\bw\d+\b", text)


class Transcript:
    """Collects what a request means, and checks the rules that all providers share."""

    def __init__(self, tools: list[tuple[str, str]], names: str, ids: str, unique: bool) -> None:
        assert all(re.fullmatch(names, name) for name, _ in tools), tools
        self.tools = dict(tools)
        assert len(self.tools) == len(tools), "tool names must be unique"
        self.rounds = [Round()]
        self._ids, self._unique, self._seen = ids, unique, set[str]()
        self._open: list[tuple[str, int]] = []
        self._is_model = False

    def _speak(self, role: str) -> Round:
        is_model = role in ("assistant", "model")
        if role != "tool" and not (is_model and self._is_model):
            assert not self._open, "the results of all calls must come first"
        if is_model and not self._is_model:
            self.rounds.append(Round())
        self._is_model = is_model
        return self.rounds[-1]

    def text(self, role: str, text: str) -> None:
        """Adds a text."""
        assert text, "text must not be empty"
        assert "base64," not in text, "a model cannot see an image in a text"
        turn = self._speak(role)
        (turn.said if self._is_model else turn.asked).extend(words(text))

    def media(self, role: str, data: str) -> None:
        """Adds base64 data, a data URL or another URL."""
        self._speak(role).media.add(data.rpartition(",")[2])

    def call(self, call_id: str, name: str, arguments: Json) -> None:
        """Adds a tool call."""
        assert re.fullmatch(self._ids, call_id), call_id
        assert not (self._unique and call_id in self._seen), "IDs must be unique"
        self._seen.add(call_id)
        turn = self._speak("assistant")
        self._open.append((call_id, len(turn.calls)))
        turn.calls.append((self.tools[name], arguments))

    def result(self, call_id: str, text: str) -> None:
        """Adds a tool's result."""
        call = next((each for each in self._open if each[0] == call_id), None)
        assert call, f"no call has the ID {call_id}"
        self._open.remove(call)
        self._speak("tool").results[call[1]] = words(text)


def conforms(value: Any, kind: Any) -> bool:
    """Whether a value has only the fields and literals of an official client's type."""
    origin, args = get_origin(kind), get_args(kind)
    if origin in (Union, types.UnionType):
        return any(conforms(value, member) for member in args)
    if origin is Literal:
        return value in args
    if is_typeddict(kind):
        hints = _HINTS.get(kind) or _HINTS.setdefault(kind, get_type_hints(kind))
        return isinstance(value, dict) and all(
            name in hints and conforms(each, hints[name]) for name, each in value.items()
        )
    if origin in (list, Iterable):
        return isinstance(value, list) and all(conforms(each, args[0]) for each in value)
    return (
        isinstance(value, kind)
        if kind in (str, int, bool, type(None))
        else origin is dict or kind in (float, object)
    )


def _check_type(body: Json, kind: Any) -> None:
    assert conforms({name: value for name, value in body.items() if name != "stream"}, kind), body


def _blocks(content: Any, kind: str = "text") -> list[Json]:
    return [{"type": kind, "text": content}] if isinstance(content, str) else content or []


def _text(blocks: list[Json]) -> str:
    return " ".join(block.get("text", "") for block in blocks)


def _read_chat(body: Json, ids: str, is_strict: bool = True) -> Transcript:
    tools = [(t["function"]["name"], t["function"]["description"]) for t in body["tools"]]
    talk = Transcript(tools, NAME, ids, unique=False)
    for message in body["messages"]:
        role, blocks = message["role"], _blocks(message.get("content"))
        if role == "tool":
            assert all(block["type"] == "text" for block in blocks), "tools return only text"
            talk.result(message["tool_call_id"], _text(blocks))
            continue
        assert blocks or message.get("tool_calls") or (message.get("images") and not is_strict)
        for block in blocks + message.get("images", []):
            inner = block[block["type"]]
            if isinstance(inner, dict):
                assert role == "user" or not is_strict, "only users send media"
                talk.media(role, inner.get("url") or inner.get("data") or inner["file_data"])
            elif inner:
                talk.text(role, inner)
        for call in message.get("tool_calls") or ():
            function = call["function"]
            talk.call(call["id"], function["name"], orjson.loads(function["arguments"]))
    return talk


def _read_openai(body: Json) -> Transcript:
    _check_type(body, CompletionCreateParamsBase)
    assert "max_tokens" not in body, "reasoning models take max_completion_tokens"
    assert len(body.get("user", "")) <= 64
    return _read_chat(body, ".{1,40}")


def _read_responses(body: Json) -> Transcript:
    _check_type(body, ResponseCreateParamsBase)
    assert len(body.get("user", "")) <= 64
    tools = [(tool["name"], tool["description"]) for tool in body["tools"]]
    talk = Transcript(tools, NAME, ".{1,64}", unique=True)
    for item in body["input"]:
        kind, role = item.get("type", "message"), item.get("role", "tool")
        blocks = _blocks(item.get("content") or item.get("output"))
        if kind == "function_call":
            talk.call(item["call_id"], item["name"], orjson.loads(item["arguments"]))
        elif kind == "function_call_output":
            talk.result(item["call_id"], _text(blocks))
        elif kind == "image_generation_call":
            assert item["id"].startswith("ig_own"), "no item has this ID"
            talk.media("assistant", item["result"])
        for block in blocks:
            if "text" not in block:
                assert role != "assistant"
                talk.media(
                    role, block.get("image_url") or block.get("file_url") or block["file_data"]
                )
            elif kind == "message":
                talk.text(role, block["text"])
    return talk


def _read_anthropic(body: Json) -> Transcript:
    _check_type(body, MessageCreateParamsBase)
    tools = [(tool["name"], tool["description"]) for tool in body["tools"]]
    talk = Transcript(tools, "[A-Za-z0-9_-]{1,128}", "[A-Za-z0-9_-]+", unique=True)

    def add(role: str, block: Json) -> None:
        if block["type"] == "tool_use":
            talk.call(block["id"], block["name"], block["input"])
        elif block["type"] == "tool_result":
            inner = _blocks(block.get("content"))
            talk.result(block["tool_use_id"], _text(inner))
            for each in inner:
                if "source" in each:
                    add("tool", each)
        elif block["type"] == "text":
            assert block["text"].strip(), "text must not be blank"
            talk.text(role, block["text"])
        elif block["source"]["type"] == "text":
            talk.text(role, block["source"]["data"])
        else:
            assert role != "assistant", "only users and tools send media"
            talk.media(role, block["source"].get("data") or block["source"]["url"])

    for message in body["messages"]:
        assert message["content"], "content must not be empty"
        for block in _blocks(message["content"]):
            add(message["role"], block)
    return talk


def _check_turns(turns: list[Json], model: str, content: str) -> None:
    assert [turn["role"] for turn in turns] == [("user", model)[n % 2] for n in range(len(turns))]
    assert all(turn[content] for turn in turns), "a turn must not be empty"


def _read_gemini(body: Json) -> Transcript:
    tools = [(f["name"], f["description"]) for f in body["tools"][0]["functionDeclarations"]]
    talk = Transcript(tools, "[A-Za-z_][A-Za-z0-9_.:-]{0,127}", ".+", unique=False)
    _check_turns(body["contents"], "model", "parts")
    names: list[str] = []
    for turn in body["contents"]:
        for part in turn["parts"]:
            if call := part.get("functionCall"):
                assert part["thoughtSignature"]
                names.append(call["name"])
                talk.call(call["id"], call["name"], call["args"])
            elif result := part.get("functionResponse"):
                assert result["name"] == names.pop(0), "results are in the order of their calls"
                talk.result(result["id"], " ".join(result["response"].values()))
            elif blob := part.get("inlineData") or part.get("fileData"):
                assert re.fullmatch("(audio|image)/.+|application/pdf", blob["mimeType"])
                assert turn["role"] == "user" or part["thoughtSignature"]
                talk.media(turn["role"], blob.get("data") or blob["fileUri"])
            else:
                talk.text(turn["role"], part["text"])
    return talk


def _read_converse(body: Json) -> Transcript:
    validate_parameters({"modelId": "m", **body}, _BEDROCK.shape_for("ConverseRequest"))
    specs = [tool["toolSpec"] for tool in body["toolConfig"]["tools"]]
    tools = [(spec["name"], spec["description"]) for spec in specs]
    talk = Transcript(tools, NAME, "[A-Za-z0-9_.:-]{1,64}", unique=True)
    _check_turns(body["messages"], "assistant", "content")
    documents: list[str] = []

    def add(role: str, block: Json) -> None:
        ((kind, inner),) = block.items()
        if kind == "toolUse":
            talk.call(inner["toolUseId"], inner["name"], inner["input"])
        elif kind == "toolResult":
            talk.result(inner["toolUseId"], _text(inner["content"]))
            for each in inner["content"]:
                if "text" not in each:
                    add("tool", each)
        elif kind == "text":
            assert inner.strip(), "text must not be blank"
            talk.text(role, inner)
        else:
            assert role != "assistant", "only users and tools send media"
            shape: Any = _BEDROCK.shape_for(f"{kind.title()}Format")
            assert inner["format"] in shape.enum
            documents.extend([inner["name"]] if kind == "document" else [])
            talk.media(role, inner["source"]["bytes"])

    for message in body["messages"]:
        kinds = {kind for block in message["content"] for kind in block}
        assert "text" in kinds or "document" not in kinds, "a document needs a text"
        for block in message["content"]:
            add(message["role"], block)
    assert len(set(documents)) == len(documents), "documents need different names"
    assert all(re.fullmatch(r"[\w()\[\]-]+( [\w()\[\]-]+)*", name) for name in documents)
    return talk


def _json(value: Json) -> str:
    return orjson.dumps(value).decode()


def _halves(text: str) -> tuple[str, str]:
    return text[: len(text) // 2], text[len(text) // 2 :]


def _write_chat(reply: Reply) -> tuple[Json, Iterator[bytes]]:
    urls = [{"url": f"data:image/png;base64,{data}"} for data in reply.images]
    images = [{"index": n, "type": "image_url", "image_url": url} for n, url in enumerate(urls)]
    calls: list[Json] = [
        {"id": call_id, "type": "function", "function": {"name": name, "arguments": _json(value)}}
        for call_id, name, value in reply.calls
    ]
    message: Json = {"role": "assistant", "content": reply.text or None}
    message |= {name: value for name, value in (("images", images), ("tool_calls", calls)) if value}
    head, reason = {"id": "1", "model": "m", "created": 1}, "tool_calls" if calls else "stop"
    deltas: list[Json] = [
        {"role": "assistant"},
        *({"content": t} for t in _halves(reply.text) if t),
    ]
    deltas += [{"images": [image]} for image in images]
    for index, call in enumerate(calls):
        first, second = _halves(call["function"]["arguments"])
        start = {**call, "index": index, "function": call["function"] | {"arguments": first}}
        rest = {"index": index, "function": {"arguments": second}}
        deltas += [{"tool_calls": [start]}, {"tool_calls": [rest]}]
    choices = [*({"delta": delta} for delta in deltas), {"delta": {}, "finish_reason": reason}]
    chunks = (
        head | {"object": "chat.completion.chunk", "choices": [c | {"index": 0}]} for c in choices
    )
    choice = {"index": 0, "message": message, "finish_reason": reason}
    return head | {"choices": [choice]}, map(unnamed, chunks)


def _write_responses(reply: Reply) -> tuple[Json, Iterator[bytes]]:
    text = {"type": "output_text", "text": reply.text, "annotations": []}
    items: list[Json] = [{"type": "message", "role": "assistant", "content": [text]}] * bool(
        reply.text
    )
    items += [{"type": "image_generation_call", "id": "ig_own", "result": i} for i in reply.images]
    items += [
        {"type": "function_call", "call_id": call_id, "name": name, "arguments": _json(value)}
        for call_id, name, value in reply.calls
    ]
    whole = {"id": "1", "model": "m", "status": "completed", "output": items}
    events: list[Json] = [{"type": "response.created", "response": whole | {"output": []}}]
    for index, item in enumerate(items):
        kind = "output_text" if item["type"] == "message" else "function_call_arguments"
        pieces = _halves(reply.text if item["type"] == "message" else item.get("arguments", ""))
        steps: list[Json] = [
            {"type": "response.output_item.added", "item": item | {"arguments": "", "content": []}},
            *({"type": f"response.{kind}.delta", "delta": piece} for piece in pieces if piece),
            {"type": "response.output_item.done", "item": item},
        ]
        events += [step | {"output_index": index} for step in steps]
    return whole, map(named, [*events, {"type": "response.completed", "response": whole}])


def _write_anthropic(reply: Reply) -> tuple[Json, Iterator[bytes]]:
    blocks: list[Json] = [{"type": "text", "text": reply.text}] * bool(reply.text)
    blocks += [{"type": "tool_use", "id": i, "name": n, "input": a} for i, n, a in reply.calls]
    usage, end = {"input_tokens": 1, "output_tokens": 1}, {"stop_reason": "end_turn"}
    head: Json = {"id": "1", "type": "message", "role": "assistant", "model": "m", "usage": usage}
    events: list[Json] = [{"type": "message_start", "message": head | {"content": []}}]
    for index, block in enumerate(blocks):
        if block["type"] == "text":
            start, deltas = (
                block | {"text": ""},
                [{"type": "text_delta", "text": t} for t in _halves(reply.text)],
            )
        else:
            start, pieces = block | {"input": {}}, _halves(_json(block["input"]))
            deltas = [{"type": "input_json_delta", "partial_json": piece} for piece in pieces]
        events.append({"type": "content_block_start", "index": index, "content_block": start})
        events += [{"type": "content_block_delta", "index": index, "delta": d} for d in deltas]
        events.append({"type": "content_block_stop", "index": index})
    events += [{"type": "message_delta", "delta": end, "usage": usage}, {"type": "message_stop"}]
    return head | end | {"content": blocks}, map(named, events)


def _write_gemini(reply: Reply) -> tuple[Json, Iterator[bytes]]:
    parts: list[Json] = [{"text": reply.text}] * bool(reply.text)
    parts += [{"inlineData": {"mimeType": "image/png", "data": data}} for data in reply.images]
    parts += [{"functionCall": {"name": name, "args": value}} for _, name, value in reply.calls]
    pieces: list[Json] = [*({"content": {"parts": [p]}} for p in parts), {"finishReason": "STOP"}]
    whole = {"candidates": [{"content": {"parts": parts}, "finishReason": "STOP"}]}
    return whole, (unnamed({"candidates": [piece]}) for piece in pieces)


def _write_converse(reply: Reply) -> tuple[Json, Iterator[bytes]]:
    blocks: list[tuple[Json, Json, list[Json]]] = []
    if reply.text:
        blocks.append(({"text": reply.text}, {}, [{"text": t} for t in _halves(reply.text)]))
    for data in reply.images:
        pieces = (b64encode(piece).decode() for piece in (b64decode(data)[:7], b64decode(data)[7:]))
        deltas: list[Json] = [{"image": {"source": {"bytes": piece}}} for piece in pieces]
        image = {"format": "png", "source": {"bytes": data}}
        blocks.append(({"image": image}, {"image": {"format": "png"}}, deltas))
    for call_id, name, value in reply.calls:
        call: Json = {"toolUseId": call_id, "name": name}
        deltas = [{"toolUse": {"input": piece}} for piece in _halves(_json(value))]
        blocks.append(({"toolUse": call | {"input": value}}, {"toolUse": call}, deltas))
    events: list[tuple[str, Json]] = [("messageStart", {})]
    for n, (_, start, deltas) in enumerate(blocks):
        index: Json = {"contentBlockIndex": n}
        events += [("contentBlockStart", index | {"start": start})] * bool(start)
        events += [("contentBlockDelta", index | {"delta": delta}) for delta in deltas]
        events.append(("contentBlockStop", index))
    end: Json = {"stopReason": "end_turn"}
    frames = (
        frame({":message-type": "event", ":event-type": name}, orjson.dumps(data))
        for name, data in (*events, ("messageStop", end))
    )
    return end | {"output": {"message": {"content": [block for block, _, _ in blocks]}}}, frames


@dataclass(frozen=True)
class Provider:
    """A stand-in. ``write`` returns a reply both whole and streamed.

    ``call_id`` has the places ``turn`` and ``n``. ``lacks`` names the input that it cannot take.
    """

    schema: str
    read: Callable[[Json], Transcript]
    write: Callable[[Reply], tuple[Json, Iterator[bytes]]]
    call_id: str
    draws: bool = False
    lacks: tuple[str, ...] = ()


PROVIDERS = {
    "gpt-5": Provider("openai", _read_openai, _write_chat, "call_{turn}_{n}", lacks=("pdf url",)),
    "mistral-large": Provider(
        "openai",
        lambda body: _read_chat(body, "[A-Za-z0-9]{9}"),
        _write_chat,
        "abcdefg{turn}{n}",
        lacks=("pdf url",),
    ),
    # It numbers its calls anew in each turn, and their IDs differ only after 70 characters.
    "lenient": Provider(
        "openai",
        lambda body: _read_chat(body, ".+", is_strict=False),
        _write_chat,
        f"functions.{'x' * 60}:{{n}}",
        draws=True,
        lacks=("pdf url",),
    ),
    "responses": Provider(
        "openai-responses",
        _read_responses,
        _write_responses,
        "call_{turn}_{n}",
        draws=True,
        lacks=("audio",),
    ),
    "claude": Provider(
        "anthropic", _read_anthropic, _write_anthropic, "toolu_{turn}_{n}", lacks=("audio",)
    ),
    "gemini": Provider("gemini", _read_gemini, _write_gemini, "", draws=True),
    "nova": Provider(
        "converse",
        _read_converse,
        _write_converse,
        "tooluse.{turn}:{n}",
        draws=True,
        lacks=("image url", "pdf url"),
    ),
}
"""The stand-ins, by the names of their models."""
