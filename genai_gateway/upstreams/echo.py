"""An in-process test provider that echoes its input."""

from __future__ import annotations

import hashlib

import orjson

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import (
    Answer,
    ChatRequest,
    Choice,
    EmbeddingAnswer,
    EmbeddingRequest,
    Part,
    StopReason,
    Text,
    Tool,
    ToolCall,
    ToolResult,
    Usage,
)
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.events import Event, Stream, TextDelta, ToolDelta, response_to_events
from tondo.genai_gateway.money.tokens import estimate_input_tokens, part_text
from tondo.genai_gateway.upstreams.backend import Backend, PreparedChat

RESPONSE_PREFIX = "This is the echo model; it understands nothing. You said: "


class EchoBackend(Backend):
    """A deterministic backend that echoes the request's last message.

    It calls a tool only if ``tool_choice`` requires one. Embeddings are not supported.
    """

    def __init__(self, clock: Clock, delay_s: float = 0.0) -> None:
        self._clock = clock
        self._delay_s = delay_s

    def prepare_chat(self, request: ChatRequest, model: str) -> EchoChat:
        return EchoChat(request, model, self._clock, self._delay_s)

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        raise CannotTranslate(
            "the echo model does not support embeddings", "Use an embedding model.", "model"
        )


class EchoChat(PreparedChat):
    """A request to the echo model. ``delay_s`` is the delay per word."""

    def __init__(self, request: ChatRequest, model: str, clock: Clock, delay_s: float) -> None:
        self._request = request
        self._model = model
        self._clock = clock
        self._delay_s = delay_s

    async def answer(self) -> Answer:
        request = self._request
        part, is_tool_call = _build_response_part(request)
        words = part.text.split(" ") if isinstance(part, Text) else [""]
        limit = len(words) if request.max_tokens is None else request.max_tokens
        if limit < len(words):
            part = Text(" ".join(words[:limit]))
        stop_reason: StopReason = (
            "tools" if is_tool_call else "length" if limit < len(words) else "stop"
        )
        return Answer(
            id=f"echo-{_digest(_last_message_text(request))}",
            model=self._model,
            created_s=self._clock.now() // SECOND,
            choices=(Choice((part,), stop_reason),) * request.choices,
            usage=Usage(estimate_input_tokens(request), min(len(words), limit or len(words))),
        )

    async def events(self) -> Stream:
        for event in response_to_events(await self.answer()):
            for chunk in _split_event(event):
                if self._delay_s:
                    await self._clock.wait(self._delay_s)
                yield [chunk]


def _build_response_part(request: ChatRequest) -> tuple[Part, bool]:
    """Returns the response part and whether it is a tool call."""
    tool = _forced_tool(request)
    text = _last_message_text(request)
    if tool is not None:
        arguments = orjson.dumps({"echo": text}).decode()
        return ToolCall(f"call_{_digest(text)}", tool.name, arguments), True
    if request.output is not None:
        return Text(orjson.dumps({"echo": text}).decode()), False
    return Text(RESPONSE_PREFIX + text), False


def _forced_tool(request: ChatRequest) -> Tool | None:
    choice = request.tool_choice
    if choice is None or choice.mode not in ("any", "one"):
        return None
    tools = [tool for tool in request.tools if isinstance(tool, Tool)]
    matches = [tool for tool in tools if choice.mode == "any" or tool.name == choice.name]
    return matches[0] if matches else None


def _last_message_text(request: ChatRequest) -> str:
    parts = request.messages[-1].parts
    flat_parts = [
        p for part in parts for p in (part.parts if isinstance(part, ToolResult) else (part,))
    ]
    return " ".join(part_text(part) for part in flat_parts if part_text(part))


def _split_event(event: Event) -> list[Event]:
    if isinstance(event, TextDelta):
        words = event.text.split(" ")
        chunks = [words[0], *(f" {word}" for word in words[1:])]
        return [TextDelta(word, event.choice) for word in chunks]
    if isinstance(event, ToolDelta):
        text = event.arguments
        offsets = range(0, len(text), 8)
        return [ToolDelta(event.index, text[n : n + 8], event.choice) for n in offsets]
    return [event]


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
