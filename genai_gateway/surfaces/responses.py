"""Implements the OpenAI-compatible Responses API.

The gateway does not store conversations, so it rejects stateful fields such as
``previous_response_id``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import orjson

from tondo.genai_gateway.citations import parse_citations
from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    OPENAI_RESPONSES,
    Answer,
    ChatRequest,
    Choice,
    Extra,
    Json,
    Media,
    Message,
    Opaque,
    OutputFormat,
    Part,
    Reasoning,
    Refusal,
    StopReason,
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
    NativeEvent,
    ReasoningDelta,
    RefusalDelta,
    StreamStarted,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    GENERATED_IMAGE_PREFIX,
    TOOL_MODES,
    format_tool_choice,
    media_link,
    parse_generated_image,
    parse_media,
)
from tondo.genai_gateway.problems import openai_error_body
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.sse import encode_named_event
from tondo.genai_gateway.surfaces.response_tools import (
    ClientTools,
    extract_tool_input,
    read_custom_tool_call,
    read_function_call,
    read_tools,
)
from tondo.genai_gateway.surfaces.surface import StreamWriter, Surface, read_content
from tondo.genai_gateway.usage_fields import RESPONSES_USAGE_PATHS, format_openai_usage

_STATEFUL_FIELDS = ("background", "conversation", "previous_response_id", "prompt")
_INCOMPLETE_REASONS: dict[StopReason, str] = {
    "length": "max_output_tokens",
    "pause": "max_output_tokens",
    "filter": "content_filter",
}
_IMAGE_TYPES = ("image/gif", "image/jpeg", "image/png", "image/webp")
_DELTA_EVENT_TYPES = {
    "text": "response.output_text.delta",
    "refusal": "response.refusal.delta",
    "tool": "response.function_call_arguments.delta",
    "reasoning": "response.reasoning_summary_text.delta",
}
_LOCATION_FIELDS: dict[str, Json] = {
    "text": {"content_index": 0, "logprobs": []},
    "refusal": {"content_index": 0},
    "tool": {},
    "image": {},
    "reasoning": {"summary_index": 0},
}


class ResponsesSurface(Surface):
    """Parses requests and formats responses for ``POST /v1/responses``."""

    schema = OPENAI_RESPONSES

    def read(self, body: Json) -> ChatRequest:
        fields = FieldReader(body)
        model = fields.text("model")
        _reject_stateful_fields(fields)
        instructions = fields.optional_text("instructions")
        messages = _parse_input(fields)
        if instructions:
            messages.insert(0, Message("system", (Text(instructions),)))
        text_config, reasoning = fields.inner("text", {}), fields.inner("reasoning", {})
        choice, extra_choice = _parse_tool_choice(fields.any("tool_choice"))
        effort, output = reasoning.optional_text("effort"), _parse_output_format(text_config)
        extra_settings = {
            "text": text_config.unread_fields(),
            "reasoning": reasoning.unread_fields(),
        }
        return ChatRequest(
            schema=OPENAI_RESPONSES,
            model=model,
            messages=tuple(messages),
            tools=tuple(read_tools(fields)),
            tool_choice=choice,
            parallel_tools=fields.flag("parallel_tool_calls"),
            max_tokens=fields.integer("max_output_tokens", least=0),
            temperature=fields.number("temperature"),
            top_p=fields.number("top_p", most=1.0),
            output=output,
            effort=effort,
            stream=bool(fields.flag("stream")),
            stream_usage=True,
            user=fields.text("user", ""),
            metadata=fields.mapping("metadata", {}),
            extra=fields.unread_fields()
            | extra_choice
            | {k: v for k, v in extra_settings.items() if v},
            document=body,
        )

    def answer(self, answer: Answer, request: ChatRequest) -> Json:
        # The schema supports only one choice.
        choice = answer.choices[0]
        tools = ClientTools(request.document)
        output = [tools.item(item) for item in _output_items(choice, answer.id)]
        output[-1:] = [_as_last_item(item, choice.stop) for item in output[-1:]]
        base_response = _initial_response(answer.id, answer.model, answer.created_s, request)
        return {**base_response, **_final_fields(choice.stop, choice.reason, output, answer.usage)}

    def writer(self, request: ChatRequest) -> ResponsesWriter:
        return ResponsesWriter(request)


def _reject_stateful_fields(fields: FieldReader) -> None:
    for name in _STATEFUL_FIELDS:
        if fields.any(name):
            raise BadRequest(
                f"{name} requires stored conversations, which the gateway does not support",
                "Send the whole conversation in input.",
                name,
            )


def _parse_input(fields: FieldReader) -> list[Message]:
    items = fields.any("input")
    if isinstance(items, str):
        return [Message("user", (Text(items),))]
    if not items:
        raise fields.missing("input")
    if not isinstance(items, list):
        raise fields.invalid_value_error("input", "a string or a list", items)
    messages: list[Message] = []
    for n, data in enumerate(items):
        message = _parse_item(FieldReader(data, f"input[{n}]"))
        last_message = messages[-1] if messages else None
        # The assistant's text, reasoning and tool calls are separate items, but one turn.
        if (
            last_message is not None
            and last_message.role == message.role == "assistant"
            and not last_message.extra
        ):
            messages[-1] = Message("assistant", last_message.parts + message.parts, message.extra)
        else:
            messages.append(message)
    return messages


def _parse_item(fields: FieldReader) -> Message:
    kind = fields.text("type", "message")
    if kind == "message":
        return _parse_message(fields)
    if kind == "function_call":
        call = read_function_call(fields)
        return Message("assistant", (replace(call, extra=_extra_fields(fields)),))
    if kind == "custom_tool_call":
        return Message("assistant", (read_custom_tool_call(fields),))
    if kind in ("function_call_output", "custom_tool_call_output"):
        call_id, parts = fields.text("call_id"), _parse_content(fields, "output")
        return Message("tool", (ToolResult(call_id, parts, extra=_extra_fields(fields)),))
    if kind == "reasoning":
        return Message("assistant", (_parse_reasoning(fields.data),))
    part = parse_generated_image(fields.data) or Opaque(OPENAI_RESPONSES, fields.data)
    return Message("assistant", (part,))


def _parse_message(fields: FieldReader) -> Message:
    role = fields.text("role")
    if role not in ("system", "developer", "user", "assistant"):
        raise fields.invalid_value_error("role", "system, developer, user or assistant", role)
    return Message(role, _parse_content(fields, "content"), _extra_fields(fields))  # type: ignore[arg-type]


def _extra_fields(fields: FieldReader) -> Extra:
    """Returns an input item's unparsed fields, excluding ``id`` and ``status``."""
    fields.any("id"), fields.any("status")
    return fields.unread_fields() or EMPTY_MAPPING


def _parse_content(fields: FieldReader, name: str) -> tuple[Part, ...]:
    if fields.data.get(name) is None:
        raise fields.invalid_value_error(name, "a string or a list of parts", None)
    return read_content(fields, name, _parse_part)


def _parse_part(fields: FieldReader) -> Part:
    kind = fields.text("type")
    if kind in ("input_text", "output_text", "text"):
        text = fields.text("text")
        # Discard output-only fields that clients echo from earlier responses.
        fields.any("annotations"), fields.any("logprobs")
        return Text(text, fields.unread_fields() or EMPTY_MAPPING)
    if kind == "refusal":
        refusal = Refusal(fields.text("refusal"))
        fields.done()
        return refusal
    if kind == "input_image" and isinstance(fields.data.get("image_url"), str):
        return parse_media("image", fields.text("image_url"), fields.unread_fields())
    if kind == "input_file" and isinstance(fields.data.get("file_data"), str):
        return parse_media("document", fields.text("file_data"), fields.unread_fields())
    return Opaque(OPENAI_RESPONSES, fields.data)


def _parse_reasoning(data: Json) -> Part:
    """Parses a reasoning item created by OpenAI or by ``_reasoning_item``."""
    encrypted_content = data.get("encrypted_content")
    if not encrypted_content:
        # Prefer the full reasoning to its summary.
        name = "content" if data.get("content") else "summary"
        parts = FieldReader(data, "reasoning").items(name, [])
        return Reasoning("".join(FieldReader(part, name).text("text", "") for part in parts))
    if isinstance(encrypted_content, str) and encrypted_content.startswith("{"):
        try:
            payload = orjson.loads(encrypted_content)
            return Reasoning(str(payload["text"]), str(payload["signature"]))
        except orjson.JSONDecodeError, KeyError:
            pass
    return Opaque(OPENAI_RESPONSES, data)


def _parse_tool_choice(value: Any) -> tuple[ToolChoice | None, Json]:
    if value is None:
        return None, {}
    if isinstance(value, str) and value in TOOL_MODES:
        return ToolChoice(TOOL_MODES[value]), {}
    if (
        isinstance(value, dict)
        and value.keys() == {"type", "name"}
        and value["type"] in ("function", "custom")
    ):
        return ToolChoice("one", FieldReader(value, "tool_choice").text("name")), {}
    if isinstance(value, dict):
        return None, {"tool_choice": value}
    raise FieldReader({}).invalid_value_error(
        "tool_choice", "auto, none, required or an object", value
    )


def _parse_output_format(text_config: FieldReader) -> OutputFormat | None:
    data = FieldReader(text_config.mapping("format", {"type": "text"}), "text.format")
    kind = data.text("type")
    if kind == "text":
        return None
    if kind == "json_object":
        return OutputFormat("json")
    if kind == "json_schema":
        name, schema, strict = data.text("name"), data.mapping("schema"), data.flag("strict")
        output = OutputFormat("schema", name, schema, strict, data.text("description", ""))
        data.done()
        return output
    raise data.invalid_value_error("type", "text, json_object or json_schema", kind)


def _initial_response(response_id: str, model: str, created_s: int, request: ChatRequest) -> Json:
    """Builds an ``in_progress`` response with the request's settings and no output."""
    return {
        "id": response_id,
        "object": "response",
        "created_at": created_s,
        "status": "in_progress",
        "error": None,
        "incomplete_details": None,
        "instructions": None,
        "max_output_tokens": request.max_tokens,
        "metadata": dict(request.metadata),
        "model": model,
        "output": [],
        "parallel_tool_calls": request.parallel_tools is not False,
        "previous_response_id": None,
        "reasoning": {"effort": request.effort, "summary": None},
        "store": False,
        "temperature": request.temperature,
        "text": {"format": _text_format(request)},
        "tool_choice": format_tool_choice(request.tool_choice) or "auto",
        "tools": [_format_tool(tool) for tool in request.tools],
        "top_p": request.top_p,
        "truncation": "disabled",
        "usage": None,
    }


def _final_fields(
    stop_reason: StopReason, raw_reason: str, output: Sequence[Json], usage: Usage | None
) -> Json:
    """Returns the status, output and usage fields of a finished response."""
    raw_reason = (
        (raw_reason or "error")
        if stop_reason == "other"
        else _INCOMPLETE_REASONS.get(stop_reason, "")
    )
    return {
        "status": "incomplete" if raw_reason else "completed",
        "incomplete_details": {"reason": raw_reason} if raw_reason else None,
        "output": list(output),
        "usage": format_openai_usage(usage, RESPONSES_USAGE_PATHS) if usage is not None else None,
    }


def _as_last_item(item: Json, stop_reason: StopReason) -> Json:
    """Marks the item that was being written if a limit or a filter ended the response."""
    is_cut_off = stop_reason in _INCOMPLETE_REASONS and item["type"] not in (
        "reasoning",
        "image_generation_call",
    )
    return {**item, "status": "incomplete"} if is_cut_off else item


def _output_items(choice: Choice, response_id: str) -> list[Json]:
    """Converts a choice to reasoning, message and tool call output items."""
    items: list[Json] = []
    for part in choice.parts:
        n = len(items)
        if isinstance(part, Media) and not _is_inline_image(part):
            part = Text(media_link(part))
        if isinstance(part, Media):
            items.append(_image_item(f"{response_id}_{n}", part))
        elif isinstance(part, (Text, Refusal)):
            content = _content_part(part)
            if items and items[-1]["type"] == "message":
                items[-1]["content"].append(content)
            else:
                items.append(_message_item(f"msg_{response_id}_{n}", [content]))
        elif isinstance(part, ToolCall):
            item = _call_item(f"fc_{response_id}_{n}", part.id, part.name, part.arguments)
            items.append({**part.extra, **item})
        elif isinstance(part, Reasoning):
            items.append(_reasoning_item(f"rs_{response_id}_{n}", part.text, part.signature))
    return items


def _content_part(part: Part) -> Json:
    """Formats text or a refusal as a message content part."""
    if isinstance(part, Refusal):
        return {"type": "refusal", "refusal": part.text}
    text, extra = (part.text, part.extra) if isinstance(part, Text) else ("", EMPTY_MAPPING)
    annotations = [citation.annotation() for citation in parse_citations(extra, len(text))]
    return {"type": "output_text", "text": text, "annotations": annotations, "logprobs": []}


def _message_item(item_id: str, content: list[Json], status: str = "completed") -> Json:
    """Builds an assistant ``message`` output item."""
    return {
        "id": item_id,
        "type": "message",
        "role": "assistant",
        "status": status,
        "content": content,
    }


def _call_item(
    item_id: str, call_id: str, name: str, arguments: str, status: str = "completed"
) -> Json:
    """Builds a ``function_call`` output item."""
    return {
        "id": item_id,
        "type": "function_call",
        "call_id": call_id,
        "name": name,
        "arguments": arguments,
        "status": status,
    }


def _is_inline_image(media: Media) -> bool:
    return bool(media.data) and media.media_type in _IMAGE_TYPES


def _image_item(suffix: str, image: Media) -> Json:
    """Builds an ``image_generation_call`` output item."""
    return {
        "id": GENERATED_IMAGE_PREFIX + suffix,
        "type": "image_generation_call",
        "status": "completed",
        "output_format": image.media_type.removeprefix("image/"),
        "result": image.data,
    }


def _reasoning_item(item_id: str, text: str, signature: str) -> Json:
    """Builds a ``reasoning`` output item, with any signature in ``encrypted_content``."""
    item: Json = {
        "id": item_id,
        "type": "reasoning",
        "summary": [{"type": "summary_text", "text": text}] if text else [],
    }
    if signature:
        encrypted_content = orjson.dumps({"text": text, "signature": signature}).decode()
        item["encrypted_content"] = encrypted_content
    return item


def _text_format(request: ChatRequest) -> Json:
    output = request.output
    if output is None:
        return {"type": "text"}
    if output.kind == "json":
        return {"type": "json_object"}
    return {
        "type": "json_schema",
        "name": output.name,
        "schema": dict(output.schema),
        "strict": output.strict,
    }


def _format_tool(tool: Tool | Opaque) -> Json:
    if isinstance(tool, Opaque):
        return tool.data
    return {
        "type": "function",
        "name": tool.name,
        "description": tool.description or None,
        "parameters": dict(tool.parameters),
        "strict": tool.strict,
    }


@dataclass(slots=True)
class _OutputItem:
    """An output item that is being written; ``kind`` is text, refusal, tool, reasoning or image.

    ``location`` holds the fields that identify this item in events.
    """

    kind: str
    index: int
    id: str
    location: Json
    call_id: str = ""
    name: str = ""
    signature: str = ""
    extra: Extra = EMPTY_MAPPING
    words: list[str] = field(default_factory=list)
    pages: list[Json] = field(default_factory=list)

    @property
    def text(self) -> str:
        return "".join(self.words)

    def data(self, status: str = "completed") -> Json:
        """Returns the item as JSON, with the content received so far."""
        if self.kind == "tool":
            item = _call_item(self.id, self.call_id, self.name, self.text, status)
            return {**self.extra, **item}
        if self.kind == "reasoning":
            return _reasoning_item(self.id, self.text, self.signature)
        return _message_item(self.id, [self.part()] if status == "completed" else [], status)

    def part(self) -> Json:
        """Returns the item's text as a message content part or a reasoning summary part."""
        if self.kind == "reasoning":
            return {"type": "summary_text", "text": self.text}
        if self.kind == "refusal":
            return _content_part(Refusal(self.text))
        return _content_part(Text(self.text, {"annotations": self.pages}))


class ResponsesWriter(StreamWriter):
    """Encodes a streamed response as Responses API events.

    A text item is closed when the next item starts. Tool calls stay open until generation finishes,
    because servers may interleave the arguments of several calls.
    """

    def __init__(self, request: ChatRequest) -> None:
        self._request = request
        self._tools = ClientTools(request.document)
        self._head: Json = {}
        self._number = 0
        self._items: list[_OutputItem] = []
        self._text_item: _OutputItem | None = None
        self._calls: dict[int, _OutputItem] = {}
        self._completed_items: dict[int, Json] = {}
        self._usage: Usage | None = None
        self._finished = ChoiceFinished("stop")

    def event(self, event: Event) -> bytes:
        if isinstance(event, TextDelta):
            return b"".join(self._write_text("text", event.text))
        if isinstance(event, ToolDelta):
            return self._write_delta(self._calls[event.index], event.arguments)
        if isinstance(event, NativeEvent):
            # Continue from the provider's sequence number.
            self._number = orjson.loads(event.data).get("sequence_number", -1) + 1
            return b""
        return b"".join(self._write_other_event(event))

    def end(self) -> bytes:
        closing_events = b"".join(self._close_all_items())
        output, finish_event = (
            [self._completed_items[n] for n in sorted(self._completed_items)],
            self._finished,
        )
        final_response = {
            **self._head,
            **_final_fields(finish_event.stop, finish_event.reason, output, self._usage),
        }
        name = f"response.{final_response['status']}"
        return closing_events + self._event(name, {"response": final_response})

    def problem(self, error: GatewayError, request_id: str) -> bytes:
        body = openai_error_body(error, request_id)["error"]
        data = {"code": body["code"], "message": body["message"], "param": body["param"]}
        return self._event("error", {**data, "error": body})

    def _write_other_event(self, event: Event) -> Iterator[bytes]:
        if isinstance(event, StreamStarted):
            yield from self._start_response(event)
        elif isinstance(event, RefusalDelta):
            yield from self._write_text("refusal", event.text)
        elif isinstance(event, ReasoningDelta):
            yield from self._write_text("reasoning", event.text)
            if event.signature and self._text_item is not None:
                self._text_item.signature += event.signature
                yield from self._close_text_item()
        elif isinstance(event, ToolStarted):
            yield from self._close_text_item()
            call = self._calls[event.index] = self._create_item("tool")
            call.call_id, call.name, call.extra = event.id, event.name, event.extra
            yield self._item_added_event(call)
        elif isinstance(event, MediaGenerated):
            yield from self._write_media(event.media)
        elif isinstance(event, CitationEvent):
            yield from self._write_citations(event)
        elif isinstance(event, UsageReported):
            self._usage = event.usage
        elif isinstance(event, ChoiceFinished):
            self._finished = event
            yield from self._close_all_items()

    def _start_response(self, event: StreamStarted) -> Iterator[bytes]:
        base_response = _initial_response(event.id, event.model, event.created_s, self._request)
        self._head = base_response
        yield self._event("response.created", {"response": base_response})
        yield self._event("response.in_progress", {"response": base_response})

    def _write_text(self, kind: str, text: str) -> Iterator[bytes]:
        if self._text_item is None or self._text_item.kind != kind:
            yield from self._close_text_item()
            self._text_item = self._create_item(kind)
            yield self._item_added_event(self._text_item)
            yield self._encode_part_event("added", self._text_item)
        if text:
            yield self._write_delta(self._text_item, text)

    def _write_media(self, media: Media) -> Iterator[bytes]:
        if not _is_inline_image(media):
            yield from self._write_text("text", media_link(media))
            return
        yield from self._close_text_item()
        index = self._create_item("image").index
        item = self._completed_items[index] = _image_item(f"{self._head.get('id')}_{index}", media)
        started = {**item, "status": "in_progress", "result": None}
        yield self._event("response.output_item.added", {"output_index": index, "item": started})
        yield self._event("response.output_item.done", {"output_index": index, "item": item})

    def _write_citations(self, event: CitationEvent) -> Iterator[bytes]:
        """Adds citations to the open text item, with offsets relative to that item."""
        yield from self._write_text("text", "")
        item = self._text_item
        assert item is not None
        offset = sum(
            len(prior_item.text)
            for prior_item in self._items[: item.index]
            if prior_item.kind == "text"
        )
        for index, citation in enumerate(event.pages, len(item.pages)):
            annotation = citation.after(-offset).annotation()
            item.pages.append(annotation)
            data: Json = {"item_id": item.id, "output_index": item.index, "content_index": 0}
            data |= {"annotation_index": index, "annotation": annotation}
            yield self._event("response.output_text.annotation.added", data)

    def _create_item(self, kind: str) -> _OutputItem:
        prefix = {"tool": "fc", "reasoning": "rs"}.get(kind, "msg")
        index = len(self._items)
        item_id = f"{prefix}_{self._head.get('id', '')}_{index}"
        item = _OutputItem(
            kind,
            index,
            item_id,
            {"item_id": item_id, "output_index": index, **_LOCATION_FIELDS[kind]},
        )
        self._items.append(item)
        return item

    def _item_added_event(self, item: _OutputItem) -> bytes:
        data = {"output_index": item.index, "item": self._tools.item(item.data("in_progress"))}
        return self._event("response.output_item.added", data)

    def _write_delta(self, item: _OutputItem, text: str) -> bytes:
        item.words.append(text)
        if item.kind == "tool" and self._tools.is_custom_tool(item.name):
            # The text cannot be extracted from partial JSON, so it is sent when the call ends.
            return b""
        return self._event(_DELTA_EVENT_TYPES[item.kind], {**item.location, "delta": text})

    def _encode_part_event(self, stage: str, item: _OutputItem) -> bytes:
        location = {name: value for name, value in item.location.items() if name != "logprobs"}
        kind = "reasoning_summary" if item.kind == "reasoning" else "content"
        return self._event(f"response.{kind}_part.{stage}", {**location, "part": item.part()})

    def _close_text_item(self) -> Iterator[bytes]:
        item, self._text_item = self._text_item, None
        if item is None:
            return
        content_field = "refusal" if item.kind == "refusal" else "text"
        name = _DELTA_EVENT_TYPES[item.kind].removesuffix("delta") + "done"
        yield self._event(name, {**item.location, content_field: item.text})
        yield self._encode_part_event("done", item)
        yield self._finish_item(item)

    def _close_all_items(self) -> Iterator[bytes]:
        yield from self._close_text_item()
        for call in self._calls.values():
            if self._tools.is_custom_tool(call.name):
                text, name = extract_tool_input(call.text), "response.custom_tool_call_input"
                yield self._event(f"{name}.delta", {**call.location, "delta": text})
                yield self._event(f"{name}.done", {**call.location, "input": text})
            else:
                data = {**call.location, "name": call.name, "arguments": call.text}
                yield self._event("response.function_call_arguments.done", data)
            yield self._finish_item(call)
        self._calls = {}

    def _finish_item(self, item: _OutputItem) -> bytes:
        finished_item = self._tools.item(item.data())
        if item is self._items[-1]:
            finished_item = _as_last_item(finished_item, self._finished.stop)
        self._completed_items[item.index] = finished_item
        data = {"output_index": item.index, "item": self._completed_items[item.index]}
        return self._event("response.output_item.done", data)

    def _event(self, name: str, data: Json) -> bytes:
        payload = {"type": name, "sequence_number": self._number, **data}
        self._number += 1
        return encode_named_event(name, orjson.dumps(payload))
