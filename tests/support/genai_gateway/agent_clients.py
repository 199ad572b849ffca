"""Agents that speak each of the gateway's APIs, and return what they got, as real ones do."""

from __future__ import annotations

import re
from typing import Any, NamedTuple, Protocol

import orjson
from anthropic.lib.streaming._messages import accumulate_event
from openai.lib.streaming._deltas import accumulate_delta

from tests.support.genai_gateway.gateway_world import Got
from tests.support.genai_gateway.strict_providers import Reply
from tondo.genai_gateway.conversation import Json

# Names that are valid in OpenAI's and Anthropic's APIs. Gemini refuses the first two.
_NAMES = ("3d-view", "-d-view", "_d-view", "look")
_SCHEMA = {"type": "object", "properties": {"n": {"type": "integer"}}}


class Content(NamedTuple):
    """What a user or a tool sends. ``value`` is a text, base64 data or a URL."""

    kind: str
    value: str


class Client(Protocol):
    """An agent. ``tools`` has the names of its tools, and ``kinds`` the content of its API."""

    path: str
    tools: tuple[str, ...]
    kinds: tuple[str, ...]
    result_kinds: tuple[str, ...]
    turns: list[Json]

    def body(self) -> Json:
        """The next request. Each tool's description is its position."""

    def ask(self, content: list[Content]) -> None:
        """Adds a user's turn."""

    def add_results(self, results: list[tuple[str, list[Content]]]) -> None:
        """Adds the results of tools, each with its call's ID."""

    def read(self, got: Got, stream: bool) -> Reply:
        """Adds the model's turn, and returns what it says."""


def _url(content: Content) -> str:
    media_type = "image/png" if content.kind == "image" else "application/pdf"
    return content.value if "url" in content.kind else f"data:{media_type};base64,{content.value}"


class ChatClient(Client):
    """A client of Chat Completions, whose tools return only text."""

    path, tools = "chat/completions", _NAMES
    kinds, result_kinds = ("text", "image", "image url", "pdf", "audio"), ("text",)

    def __init__(self) -> None:
        self.turns = []

    def body(self) -> Json:
        functions = [
            {"name": name, "description": str(n), "parameters": _SCHEMA}
            for n, name in enumerate(self.tools)
        ]
        tools = [{"type": "function", "function": function} for function in functions]
        return {"messages": self.turns, "tools": tools, "max_completion_tokens": 99}

    def _part(self, content: Content) -> Json:
        if content.kind == "text":
            return {"type": "text", "text": content.value}
        if content.kind == "audio":
            return {"type": "input_audio", "input_audio": {"data": content.value, "format": "wav"}}
        if content.kind == "pdf":
            return {"type": "file", "file": {"filename": "a . b.pdf", "file_data": _url(content)}}
        return {"type": "image_url", "image_url": {"url": _url(content), "detail": "low"}}

    def ask(self, content: list[Content]) -> None:
        self.turns.append({"role": "user", "content": list(map(self._part, content))})

    def add_results(self, results: list[tuple[str, list[Content]]]) -> None:
        for call_id, content in results:
            parts = list(map(self._part, content)) or ""
            self.turns.append({"role": "tool", "tool_call_id": call_id, "content": parts})

    def read(self, got: Got, stream: bool) -> Reply:
        message: Any = {} if stream else got.json()["choices"][0]["message"]
        for _, chunk in got.events()[:-1] if stream else ():
            accumulate_delta(message, chunk["choices"][0]["delta"])
        calls = message.get("tool_calls", [])
        for call in calls:
            call.pop("index", None)
        self.turns.append(message)
        return Reply(
            message.get("content") or "",
            [image["image_url"]["url"].partition(",")[2] for image in message.get("images", [])],
            [
                (c["id"], c["function"]["name"], orjson.loads(c["function"]["arguments"]))
                for c in calls
            ],
        )


class MessagesClient(Client):
    """A client of Anthropic's Messages, which allows longer names than the other APIs."""

    path, tools = "messages", (*_NAMES, "mcp__" + "x" * 64 + "a", "mcp__" + "x" * 64 + "b")
    result_kinds = ("text", "image", "image url", "pdf", "pdf url")
    kinds = (*result_kinds, "text file")

    def __init__(self) -> None:
        self.turns = []

    def body(self) -> Json:
        tools = [
            {"name": name, "description": str(n), "input_schema": _SCHEMA}
            for n, name in enumerate(self.tools)
        ]
        metadata = {"user_id": "a long name, as Claude Code sends it; " * 4}
        return {"messages": self.turns, "tools": tools, "max_tokens": 99, "metadata": metadata}

    def _block(self, content: Content) -> Json:
        kind, value = content
        if kind == "text":
            return {"type": "text", "text": value}
        source = {
            "image": {"type": "base64", "media_type": "image/png", "data": value},
            "pdf": {"type": "base64", "media_type": "application/pdf", "data": value},
            "text file": {"type": "text", "media_type": "text/plain", "data": value},
        }.get(kind, {"type": "url", "url": value})
        return {"type": "image" if "image" in kind else "document", "source": source}

    def ask(self, content: list[Content]) -> None:
        self.turns.append({"role": "user", "content": list(map(self._block, content))})

    def add_results(self, results: list[tuple[str, list[Content]]]) -> None:
        blocks = [
            {"type": "tool_result", "tool_use_id": call_id, "content": [*map(self._block, content)]}
            for call_id, content in results
        ]
        self.turns.append({"role": "user", "content": blocks})

    def read(self, got: Got, stream: bool) -> Reply:
        message: Any = None
        buffers: dict[int, bytes] = {}
        for _, event in got.events() if stream else ():
            message = accumulate_event(event=event, current_snapshot=message, json_bufs=buffers)
        blocks = (message.to_dict(exclude_none=True) if stream else got.json())["content"]
        self.turns.append({"role": "assistant", "content": blocks})
        text, link = "".join(b.get("text", "") for b in blocks), r"!\[.*?\]\(data:.*?,(.*?)\)"
        calls = [(b["id"], b["name"], b["input"]) for b in blocks if b["type"] == "tool_use"]
        return Reply(re.sub(link, "", text), re.findall(link, text), calls)


class ResponsesClient(Client):
    """A client of Responses."""

    path, tools = "responses", _NAMES
    kinds = result_kinds = ("text", "image", "image url", "pdf", "pdf url")

    def __init__(self) -> None:
        self.turns = []

    def body(self) -> Json:
        tools = [
            {"type": "function", "name": name, "description": str(n), "parameters": _SCHEMA}
            for n, name in enumerate(self.tools)
        ]
        return {"input": self.turns, "tools": tools}

    def _part(self, content: Content) -> Json:
        if content.kind == "text":
            return {"type": "input_text", "text": content.value}
        if "image" in content.kind:
            return {"type": "input_image", "image_url": _url(content), "detail": "auto"}
        return {
            "type": "input_file",
            "file_url" if "url" in content.kind else "file_data": _url(content),
        }

    def ask(self, content: list[Content]) -> None:
        self.turns.append({"role": "user", "content": list(map(self._part, content))})

    def add_results(self, results: list[tuple[str, list[Content]]]) -> None:
        for call_id, content in results:
            output = list(map(self._part, content)) or ""
            self.turns.append(
                {"type": "function_call_output", "call_id": call_id, "output": output}
            )

    def read(self, got: Got, stream: bool) -> Reply:
        events = [event for _, event in got.events()] if stream else []
        items = (events[-1]["response"] if stream else got.json())["output"]
        if stream:
            assert [e["item"] for e in events if e["type"] == "response.output_item.done"] == items
        self.turns += items
        return Reply(
            "".join(part["text"] for item in items for part in item.get("content", ())),
            [item["result"] for item in items if "result" in item],
            [(i["call_id"], i["name"], orjson.loads(i["arguments"])) for i in items if "name" in i],
        )


CLIENTS: dict[str, type[Client]] = {
    client.path: client for client in (ChatClient, MessagesClient, ResponsesClient)
}
