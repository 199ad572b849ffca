"""Implements the Anthropic-compatible Messages API."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import orjson

from tondo.genai_gateway.citations import parse_citations
from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    EMPTY_MAPPING,
    Answer,
    ChatRequest,
    Json,
    Media,
    Message,
    Opaque,
    OutputFormat,
    Part,
    Reasoning,
    Refusal,
    Text,
    Tool,
    ToolCall,
    ToolChoice,
    ToolResult,
    Usage,
)
from tondo.genai_gateway.errors import BadRequest, GatewayError
from tondo.genai_gateway.events import (
    ChoiceFinished,
    CitationEvent,
    Event,
    MediaGenerated,
    ReasoningDelta,
    RefusalDelta,
    StreamStarted,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    anthropic_stop_reason,
    media_link,
    parse_image_link,
)
from tondo.genai_gateway.problems import anthropic_error_body
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.sse import encode_named_event
from tondo.genai_gateway.surfaces.surface import StreamWriter, Surface, read_content, read_tool
from tondo.genai_gateway.usage_fields import format_anthropic_usage

_TOOL_CHOICE_MODES = {"auto": "auto", "any": "any", "none": "none", "tool": "one"}


class MessagesSurface(Surface):
    """Handles ``POST /v1/messages`` and parses ``/v1/messages/count_tokens`` requests."""

    schema = ANTHROPIC

    def read(self, body: Json, count: bool = False) -> ChatRequest:
        """Parses a request. With ``count``, ``max_tokens`` is optional. Raises BadRequest."""
        fields = FieldReader(body)
        model = fields.text("model")
        system_parts = parse_blocks(fields, "system")
        messages = tuple(map(_parse_message, fields.each("messages")))
        if not messages:
            raise BadRequest("messages must not be empty", "Send at least one message.", "messages")
        max_tokens = fields.integer("max_tokens", least=0)
        if max_tokens is None and not count:
            raise fields.missing("max_tokens")
        choice, allow_parallel = _parse_tool_choice(fields)
        metadata = dict(fields.mapping("metadata", {}))
        user = str(metadata.pop("user_id", None) or "")
        extra_metadata = {"metadata": metadata} if metadata else {}
        output, effort, extra_output = _parse_output_config(fields)
        budget, extra_thinking = _parse_thinking(fields)
        return ChatRequest(
            schema=ANTHROPIC,
            model=model,
            messages=(Message("system", system_parts), *messages) if system_parts else messages,
            tools=tuple(map(_parse_tool, fields.each("tools", []))),
            tool_choice=choice,
            parallel_tools=allow_parallel,
            max_tokens=max_tokens,
            temperature=fields.number("temperature", most=1.0),
            top_p=fields.number("top_p", most=1.0),
            top_k=fields.integer("top_k", least=0),
            stop=_parse_stop_sequences(fields),
            output=output,
            effort=effort,
            thinking_budget=budget,
            stream=bool(fields.flag("stream")),
            stream_usage=True,
            user=user,
            extra=fields.unread_fields() | extra_output | extra_thinking | extra_metadata,
            document=body,
        )

    def answer(self, answer: Answer, request: ChatRequest) -> Json:
        # Only translated responses get here, and Anthropic's schema supports a single choice.
        choice = answer.choices[0]
        has_tool_calls = any(isinstance(part, ToolCall) for part in choice.parts)
        return {
            "id": answer.id,
            "type": "message",
            "role": "assistant",
            "model": answer.model,
            "content": [block for part in choice.parts for block in _format_blocks(part)],
            "stop_reason": anthropic_stop_reason(choice.stop, has_tool_calls, choice.reason),
            "stop_sequence": choice.stop_sequence or None,
            "usage": format_anthropic_usage(answer.usage or Usage()),
        }

    def writer(self, request: ChatRequest) -> MessagesWriter:
        return MessagesWriter()

    def problem(self, error: GatewayError, request_id: str) -> Json:
        return anthropic_error_body(error, request_id)


def reject_removed_fields(body: Json) -> None:
    """Raises BadRequest if the body has a field that was removed in API version 2026-10-21."""
    for name in ("temperature", "top_p", "top_k"):
        if body.get(name) is not None:
            raise BadRequest(
                f"{name} was removed in anthropic-version 2026-10-21",
                f"Remove {name}, or send anthropic-version: 2023-06-01.",
                name,
            )


def _parse_message(fields: FieldReader) -> Message:
    role = fields.text("role")
    if role not in ("user", "assistant", "system"):
        raise fields.invalid_value_error("role", "user, assistant or system", role)
    parts = parse_blocks(fields, "content")
    if role == "assistant":
        parts = tuple((isinstance(p, Text) and parse_image_link(p.text)) or p for p in parts)
    return Message(role, parts, fields.unread_fields() or EMPTY_MAPPING)  # type: ignore[arg-type]


def parse_blocks(fields: FieldReader, name: str) -> tuple[Part, ...]:
    """Parses a field that holds a string or a list of content blocks. Raises BadRequest."""
    return read_content(fields, name, _parse_block, "blocks")


def _parse_block(fields: FieldReader) -> Part:
    kind = fields.text("type")
    if kind == "text":
        return Text(fields.text("text"), fields.unread_fields() or EMPTY_MAPPING)
    if kind in ("image", "document"):
        return _parse_media(kind, fields)
    if kind == "tool_use":
        arguments = orjson.dumps(fields.mapping("input")).decode()
        tool_use_id, name = fields.text("id"), fields.text("name")
        return ToolCall(tool_use_id, name, arguments, fields.unread_fields() or EMPTY_MAPPING)
    if kind == "tool_result":
        call_id, parts = fields.text("tool_use_id"), parse_blocks(fields, "content")
        is_error, extra = bool(fields.flag("is_error")), fields.unread_fields()
        if extra.get("status") == "failed":
            is_error = True
            del extra["status"]
        return ToolResult(call_id, parts, is_error, extra or EMPTY_MAPPING)
    if kind == "thinking":
        reasoning = Reasoning(fields.text("thinking"), fields.text("signature", ""))
        fields.done()
        return reasoning
    return Opaque(ANTHROPIC, fields.data)


def _parse_media(kind: Any, fields: FieldReader) -> Part:
    source = fields.inner("source")
    source_type = source.text("type")
    extra = fields.unread_fields() or EMPTY_MAPPING
    if source_type == "base64":
        media_type, encoded_data = source.text("media_type"), source.text("data")
        media = Media(kind, media_type=media_type, data=encoded_data, extra=extra)
    elif source_type == "url":
        media = Media(kind, url=source.text("url"), extra=extra)
    else:
        return Opaque(ANTHROPIC, fields.data)
    source.done()
    return media


def _parse_tool(fields: FieldReader) -> Tool | Opaque:
    if fields.text("type", "custom") != "custom":
        return Opaque(ANTHROPIC, fields.data)
    return read_tool(fields, "input_schema")


def _parse_tool_choice(fields: FieldReader) -> tuple[ToolChoice | None, bool | None]:
    """Parses ``tool_choice``. Returns the choice and whether parallel calls are allowed."""
    choice = fields.inner("tool_choice", {})
    if not choice.data:
        return None, None
    kind = choice.text("type")
    if kind not in _TOOL_CHOICE_MODES:
        raise choice.invalid_value_error("type", "auto, any, tool or none", kind)
    disable_parallel = choice.flag("disable_parallel_tool_use")
    name = choice.text("name") if kind == "tool" else ""
    choice.done()
    is_parallel = None if disable_parallel is None else not disable_parallel
    return ToolChoice(_TOOL_CHOICE_MODES[kind], name), is_parallel  # type: ignore[arg-type]


def _parse_output_config(fields: FieldReader) -> tuple[OutputFormat | None, str | None, Json]:
    """Parses ``output_config`` into the output format, reasoning effort and extra fields."""
    config = fields.inner("output_config", {})
    format_data = config.mapping("format", {}) or fields.mapping("output_format", {})
    effort = config.optional_text("effort")
    extra_output = config.unread_fields()
    output = None
    if format_data:
        format_fields = FieldReader(format_data, "output_config.format")
        if format_fields.any("type") != "json_schema":
            raise format_fields.invalid_value_error("type", "json_schema", format_data.get("type"))
        output = OutputFormat("schema", schema=format_fields.mapping("schema"), strict=True)
        format_fields.done()
    return output, effort, {"output_config": extra_output} if extra_output else {}


def _parse_thinking(fields: FieldReader) -> tuple[int | None, Json]:
    data = fields.mapping("thinking", {})
    is_enabled = data.get("type") == "enabled"
    budget = FieldReader(data, "thinking").integer("budget_tokens", least=1) if is_enabled else None
    is_parsed = not data or (budget and data.keys() == {"type", "budget_tokens"})
    return budget, {} if is_parsed else {"thinking": data}


def _parse_stop_sequences(fields: FieldReader) -> tuple[str, ...]:
    sequences = fields.items("stop_sequences", [])
    if not all(isinstance(sequence, str) for sequence in sequences):
        raise fields.invalid_value_error("stop_sequences", "a list of strings", sequences)
    return tuple(sequences)


def _format_blocks(part: Part) -> Iterator[Json]:
    if isinstance(part, Text):
        citations = [
            citation.citation() for citation in parse_citations(part.extra, len(part.text))
        ]
        yield {"type": "text", "text": part.text, **({"citations": citations} if citations else {})}
    elif isinstance(part, Refusal):
        yield {"type": "text", "text": part.text}
    elif isinstance(part, Media):
        yield {"type": "text", "text": media_link(part)}
    elif isinstance(part, Reasoning):
        yield {"type": "thinking", "thinking": part.text, "signature": part.signature}
    elif isinstance(part, ToolCall):
        call = {"id": part.id, "name": part.name, "input": _parse_tool_input(part.arguments)}
        yield {**part.extra, "type": "tool_use", **call}


def _parse_tool_input(arguments: str) -> Json:
    """Parses tool arguments, wrapping anything but a JSON object in an ``arguments`` key."""
    try:
        data = orjson.loads(arguments or "{}")
    except orjson.JSONDecodeError:
        data = None
    return data if isinstance(data, dict) else {"arguments": arguments}


class MessagesWriter(StreamWriter):
    """Encodes a streamed response as Anthropic server-sent events.

    A text block is closed when the next block starts. Tool call blocks stay open until generation
    finishes, because servers may interleave the arguments of several calls.
    """

    def __init__(self) -> None:
        self._usage = Usage()
        self._next = 0
        self._text_block: tuple[str, int] | None = None
        self._tools: dict[int, int] = {}
        self._has_tool_calls = False
        self._finished = ChoiceFinished("stop")

    def event(self, event: Event) -> bytes:
        if isinstance(event, TextDelta):
            return self._write_text("text", "text_delta", event.text)
        if isinstance(event, ToolDelta):
            delta = {"type": "input_json_delta", "partial_json": event.arguments}
            return _encode_delta(self._tools[event.index], delta)
        if isinstance(event, StreamStarted):
            return self._start_message(event)
        return self._write_other_event(event)

    def end(self) -> bytes:
        finish_event = self._finished
        delta = {
            "type": "message_delta",
            "delta": {
                "stop_reason": anthropic_stop_reason(
                    finish_event.stop, self._has_tool_calls, finish_event.reason
                ),
                "stop_sequence": finish_event.stop_sequence or None,
            },
            "usage": format_anthropic_usage(self._usage),
        }
        return (
            self._close_all_blocks()
            + _encode_event(delta)
            + _encode_event({"type": "message_stop"})
        )

    def problem(self, error: GatewayError, request_id: str) -> bytes:
        return encode_named_event("error", orjson.dumps(anthropic_error_body(error, request_id)))

    def _write_other_event(self, event: Event) -> bytes:
        if isinstance(event, RefusalDelta):
            return self._write_text("text", "text_delta", event.text)
        if isinstance(event, ReasoningDelta):
            return self._write_reasoning(event)
        if isinstance(event, MediaGenerated):
            # In a block of its own, the link is recognized when the client sends it back.
            stop_event = self._close_text_block()
            link = self._write_text("text", "text_delta", media_link(event.media))
            return stop_event + link + self._close_text_block()
        if isinstance(event, ToolStarted):
            return self._start_tool(event)
        if isinstance(event, CitationEvent):
            prefix, index = self._open_text_block("text")
            deltas = [{"type": "citations_delta", "citation": p.citation()} for p in event.pages]
            return prefix + b"".join(_encode_delta(index, delta) for delta in deltas)
        if isinstance(event, UsageReported):
            self._usage = event.usage
        elif isinstance(event, ChoiceFinished):
            self._finished = event
            return self._close_all_blocks()
        return b""

    def _start_message(self, event: StreamStarted) -> bytes:
        self._usage = event.usage or self._usage
        message: Json = {
            "id": event.id,
            "type": "message",
            "role": "assistant",
            "model": event.model,
            "content": [],
            "stop_reason": None,
            "stop_sequence": None,
            "usage": format_anthropic_usage(self._usage),
        }
        return _encode_event({"type": "message_start", "message": message})

    def _write_text(self, kind: str, delta_type: str, text: str) -> bytes:
        prefix, index = self._open_text_block(kind)
        if not text:
            return prefix
        name = "thinking" if kind == "thinking" else "text"
        return prefix + _encode_delta(index, {"type": delta_type, name: text})

    def _write_reasoning(self, event: ReasoningDelta) -> bytes:
        text = self._write_text("thinking", "thinking_delta", event.text)
        if not event.signature:
            return text
        _, index = self._open_text_block("thinking")
        signature_event = _encode_delta(
            index, {"type": "signature_delta", "signature": event.signature}
        )
        return text + signature_event + self._close_text_block()

    def _open_text_block(self, kind: str) -> tuple[bytes, int]:
        """Opens a text or thinking block if needed. Returns the bytes to send and its index."""
        if self._text_block is not None and self._text_block[0] == kind:
            return b"", self._text_block[1]
        stop_event = self._close_text_block()
        block: Json = {"type": "text", "text": ""}
        if kind == "thinking":
            block = {"type": "thinking", "thinking": "", "signature": ""}
        start_event, index = self._open_block(block)
        self._text_block = kind, index
        return stop_event + start_event, index

    def _start_tool(self, event: ToolStarted) -> bytes:
        stop_event, self._has_tool_calls = self._close_text_block(), True
        block = {**event.extra, "type": "tool_use", "id": event.id, "name": event.name, "input": {}}
        start_event, self._tools[event.index] = self._open_block(block)
        return stop_event + start_event

    def _open_block(self, block: Json) -> tuple[bytes, int]:
        index = self._next
        self._next += 1
        event = {"type": "content_block_start", "index": index, "content_block": block}
        return _encode_event(event), index

    def _close_text_block(self) -> bytes:
        if self._text_block is None:
            return b""
        index, self._text_block = self._text_block[1], None
        return _encode_event({"type": "content_block_stop", "index": index})

    def _close_all_blocks(self) -> bytes:
        stop_events = self._close_text_block()
        for index in self._tools.values():
            stop_events += _encode_event({"type": "content_block_stop", "index": index})
        self._tools = {}
        return stop_events


def _encode_delta(index: int, delta: Json) -> bytes:
    return _encode_event({"type": "content_block_delta", "index": index, "delta": delta})


def _encode_event(data: Json) -> bytes:
    return encode_named_event(str(data["type"]), orjson.dumps(data))
