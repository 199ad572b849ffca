"""Implements the OpenAI-compatible Chat Completions API."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Iterator
from typing import Any, TypeGuard

import orjson

from tondo.genai_gateway.citations import WebCitation, parse_citations
from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    EMPTY_MAPPING,
    OPENAI_CHAT,
    Answer,
    ChatRequest,
    Choice,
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
from tondo.genai_gateway.errors import BadRequest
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
    UnknownEvent,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    TOOL_MODES,
    data_url,
    media_link,
    openai_finish_reason,
    parse_media,
    split_data_url,
)
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.sse import encode_data_event
from tondo.genai_gateway.surfaces.surface import StreamWriter, Surface, read_content
from tondo.genai_gateway.usage_fields import format_openai_usage

MAX_CHOICES = 128
_CHUNK_SUFFIX = b"]}\n\n"
# The message field for signed reasoning. Other gateways use the same name.
THINKING_BLOCKS = "thinking_blocks"


class ChatSurface(Surface):
    """Parses requests and formats responses for ``POST /v1/chat/completions``."""

    schema = OPENAI_CHAT

    def read(self, body: Json) -> ChatRequest:
        fields = FieldReader(body)
        model = fields.text("model")
        messages = tuple(map(_parse_message, fields.each("messages")))
        if not messages:
            raise BadRequest("messages must not be empty", "Send at least one message.", "messages")
        options = fields.inner("stream_options", {})
        choice, extra_choice = _parse_tool_choice(fields.any("tool_choice"))
        output, extra_output = _parse_response_format(fields)
        stream_usage = bool(options.flag("include_usage"))
        extra_options = (
            {"stream_options": options.unread_fields()} if options.unread_fields() else {}
        )
        return ChatRequest(
            schema=OPENAI_CHAT,
            model=model,
            messages=messages,
            tools=tuple(map(_parse_tool, fields.each("tools", []))),
            tool_choice=choice,
            parallel_tools=fields.flag("parallel_tool_calls"),
            max_tokens=_parse_max_tokens(fields),
            temperature=fields.number("temperature"),
            top_p=fields.number("top_p", most=1.0),
            stop=parse_stop_sequences(fields),
            seed=fields.integer("seed"),
            choices=fields.integer("n", least=1, most=MAX_CHOICES) or 1,
            output=output,
            effort=fields.optional_text("reasoning_effort"),
            stream=bool(fields.flag("stream")),
            stream_usage=stream_usage,
            user=fields.text("user", ""),
            metadata=fields.mapping("metadata", {}),
            extra=fields.unread_fields() | extra_choice | extra_output | extra_options,
            document=body,
        )

    def answer(self, answer: Answer, request: ChatRequest) -> Json:
        data: Json = {
            "id": answer.id,
            "object": "chat.completion",
            "created": answer.created_s,
            "model": answer.model,
            "choices": [_format_choice(n, choice) for n, choice in enumerate(answer.choices)],
        }
        if answer.usage is not None:
            data["usage"] = format_openai_usage(answer.usage)
        return data

    def writer(self, request: ChatRequest) -> ChatWriter:
        return ChatWriter(request.stream_usage)


def _parse_message(fields: FieldReader) -> Message:
    role = fields.text("role")
    if role == "tool":
        call_id = fields.text("tool_call_id")
        parts: tuple[Part, ...] = (ToolResult(call_id, _parse_content(fields)),)
    elif role == "assistant":
        parts = (*_read_thinking_blocks(fields), *_parse_content(fields), *_parse_refusal(fields))
        parts += tuple(
            _parse_image(image.inner("image_url"), {}) for image in fields.each("images", [])
        )
        parts += tuple(map(_parse_tool_call, fields.each("tool_calls", [])))
    elif role in ("system", "developer", "user"):
        parts = _parse_content(fields)
    elif role == "function":
        # The legacy tool result format, which only OpenAI-compatible servers support.
        role, parts = (
            "tool",
            (Opaque(OPENAI_CHAT, {"type": "role function", **fields.unread_fields()}),),
        )
        return Message("tool", parts)
    else:
        raise fields.invalid_value_error("role", "system, developer, user, assistant or tool", role)
    return Message(role, parts, fields.unread_fields() or EMPTY_MAPPING)  # type: ignore[arg-type]


def _parse_content(fields: FieldReader) -> tuple[Part, ...]:
    return read_content(fields, "content", _parse_part)


def _parse_part(fields: FieldReader) -> Part:
    kind = fields.text("type")
    if kind == "text":
        return Text(fields.text("text"), fields.unread_fields() or EMPTY_MAPPING)
    if kind == "refusal":
        refusal = Refusal(fields.text("refusal"))
        fields.done()
        return refusal
    if kind == "image_url":
        return _parse_image(fields.inner("image_url"), fields.unread_fields())
    if kind == "input_audio":
        audio = fields.inner("input_audio")
        media_type, audio_data = f"audio/{audio.text('format')}", audio.text("data")
        audio.done()
        return Media(
            "audio",
            media_type=media_type,
            data=audio_data,
            extra=fields.unread_fields() or EMPTY_MAPPING,
        )
    return (_parse_file(fields.data) if kind == "file" else None) or Opaque(
        OPENAI_CHAT, fields.data
    )


def _parse_file(data: Json) -> Media | None:
    """Parses an inline file. Returns None for stored files and text files.

    These stay opaque so that secret scanning reads them like any other field.
    """
    file = data.get("file")
    if (
        not isinstance(file, dict)
        or (url_parts := split_data_url(str(file.get("file_data")))) is None
    ):
        return None
    if url_parts[0].startswith("text/"):
        return None
    extra = {name: value for name, value in file.items() if name != "file_data"}
    return Media(
        "document", media_type=url_parts[0], data=url_parts[1], extra=extra or EMPTY_MAPPING
    )


def _parse_image(fields: FieldReader, part_extra: Json) -> Media:
    url, detail = fields.text("url"), fields.any("detail")
    details = {"detail": detail, "image_url": fields.unread_fields() or None}
    extra = {
        name: value for name, value in details.items() if value is not None
    } | part_extra or EMPTY_MAPPING
    return parse_media("image", url, extra)


def _read_thinking_blocks(fields: FieldReader) -> list[Part]:
    """Parses signed reasoning that the gateway returned to the client in an earlier turn."""
    blocks = fields.each(THINKING_BLOCKS, [])
    if blocks:
        fields.any("reasoning_content")
    return [_read_thinking_block(block) for block in blocks]


def _read_thinking_block(fields: FieldReader) -> Part:
    if fields.text("type") == "thinking":
        return Reasoning(fields.text("thinking"), fields.text("signature", ""))
    return Opaque(ANTHROPIC, fields.data)


def _parse_refusal(fields: FieldReader) -> list[Part]:
    text = fields.optional_text("refusal")
    return [Refusal(text)] if text else []


def _parse_tool_call(fields: FieldReader) -> Part:
    if fields.text("type", "function") != "function":
        return Opaque(OPENAI_CHAT, fields.data)
    function = fields.inner("function")
    name, arguments = function.text("name"), function.text("arguments")
    function.done()
    return ToolCall(fields.text("id"), name, arguments, fields.unread_fields() or EMPTY_MAPPING)


def _parse_tool(fields: FieldReader) -> Tool | Opaque:
    if fields.text("type") != "function":
        return Opaque(OPENAI_CHAT, fields.data)
    function = fields.inner("function")
    return Tool(
        function.text("name"),
        function.text("description", ""),
        function.mapping("parameters", {}),
        function.flag("strict"),
        function.unread_fields() | fields.unread_fields() or EMPTY_MAPPING,
    )


def _parse_tool_choice(value: Any) -> tuple[ToolChoice | None, Json]:
    """Parses ``tool_choice``. OpenAI-specific values are returned as extra fields instead."""
    if value is None:
        return None, {}
    if isinstance(value, str) and value in TOOL_MODES:
        return ToolChoice(TOOL_MODES[value]), {}
    if isinstance(value, dict) and value.get("type") == "function":
        choice = FieldReader(value, "tool_choice")
        choice.any("type")
        function = FieldReader(choice.any("function"), "tool_choice.function")
        name = function.text("name")
        choice.done()
        function.done()
        return ToolChoice("one", name), {}
    if isinstance(value, dict):
        return None, {"tool_choice": value}
    raise FieldReader({}).invalid_value_error(
        "tool_choice", "auto, none, required or an object", value
    )


def _parse_response_format(fields: FieldReader) -> tuple[OutputFormat | None, Json]:
    data = fields.mapping("response_format", {})
    kind = data.get("type", "text")
    if kind == "text":
        return None, {}
    if kind == "json_object":
        return OutputFormat("json"), {}
    if kind != "json_schema":
        return None, {"response_format": data}
    response_format = FieldReader(data, "response_format")
    response_format.any("type")
    json_schema = FieldReader(response_format.any("json_schema"), "response_format.json_schema")
    output = OutputFormat(
        "schema",
        json_schema.text("name"),
        json_schema.mapping("schema", {}),
        json_schema.flag("strict"),
        json_schema.text("description", ""),
    )
    response_format.done()
    json_schema.done()
    return output, {}


def _parse_max_tokens(fields: FieldReader) -> int | None:
    legacy_limit = fields.integer("max_tokens", least=0)
    limit = fields.integer("max_completion_tokens", least=0)
    if legacy_limit is not None and limit is not None:
        raise BadRequest(
            "max_tokens and max_completion_tokens cannot both be set",
            "Send only max_completion_tokens.",
            "max_tokens",
        )
    return limit if legacy_limit is None else legacy_limit


def parse_stop_sequences(fields: FieldReader) -> tuple[str, ...]:
    """Parses ``stop``. Raises BadRequest unless it is a string or a list of strings."""
    value = fields.any("stop")
    if value is None:
        return ()
    if isinstance(value, str):
        return (value,)
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        return tuple(value)
    raise fields.invalid_value_error("stop", "a string or a list of strings", value)


def _format_choice(index: int, choice: Choice) -> Json:
    message, reason = (
        _format_message(choice.parts),
        openai_finish_reason(choice.stop, choice.reason),
    )
    return {"index": index, "message": message, "finish_reason": reason}


def _format_message(parts: tuple[Part, ...]) -> Json:
    """Formats response parts as an assistant message."""
    parts = tuple(Text(media_link(p)) if _is_document(p) else p for p in parts)
    text = "".join(part.text for part in parts if isinstance(part, Text))
    calls = list(_format_tool_calls(parts))
    refusal = "".join(part.text for part in parts if isinstance(part, Refusal))
    reasoning = "".join(part.text for part in parts if isinstance(part, Reasoning))
    has_text = any(isinstance(part, Text) for part in parts)
    data: Json = {
        "role": "assistant",
        "content": text if has_text else None,
        "refusal": refusal or None,
    }
    if reasoning:
        data["reasoning_content"] = reasoning
    thinking_blocks = [
        block for part in parts if (block := _format_thinking_block(part)) is not None
    ]
    if thinking_blocks:
        data[THINKING_BLOCKS] = thinking_blocks
    if calls:
        data["tool_calls"] = calls
    annotations = [citation.to_chat_annotation() for citation in _collect_citations(parts)]
    if annotations:
        data["annotations"] = annotations
    return data | _format_media([part for part in parts if isinstance(part, Media)])


def _is_document(part: Part) -> TypeGuard[Media]:
    return isinstance(part, Media) and part.kind == "document"


def _format_media(media: list[Media], first_index: int = 0) -> Json:
    """Formats generated audio as OpenAI does, and images as OpenRouter and LiteLLM do."""
    data: Json = {}
    if images := [each for each in media if each.kind == "image"]:
        data["images"] = [
            {"index": index, "type": "image_url", "image_url": {"url": data_url(image)}}
            for index, image in enumerate(images, first_index)
        ]
    if pieces := [b64decode(each.data) for each in media if each.kind == "audio"]:
        audio = b64encode(b"".join(pieces)).decode()
        data["audio"] = {"id": "", "data": audio, "expires_at": 0, "transcript": ""}
    return data


def _collect_citations(parts: tuple[Part, ...]) -> Iterator[WebCitation]:
    """Yields the web citations, with offsets relative to the concatenated text."""
    offset = 0
    for part in parts:
        if isinstance(part, Text):
            yield from (
                citation.after(offset) for citation in parse_citations(part.extra, len(part.text))
            )
            offset += len(part.text)


def _format_thinking_block(part: Part) -> Json | None:
    """Returns the block for signed or encrypted reasoning, or None for any other part."""
    if isinstance(part, Reasoning) and part.signature:
        return {"type": "thinking", "thinking": part.text, "signature": part.signature}
    if isinstance(part, Opaque) and part.data.get("type") == "redacted_thinking":
        return part.data
    return None


def _format_tool_calls(parts: tuple[Part, ...]) -> Iterator[Json]:
    """Yields the ``tool_calls`` entries of a response, including OpenAI-specific call types."""
    for part in parts:
        if isinstance(part, ToolCall):
            function = {"name": part.name, "arguments": part.arguments}
            yield {**part.extra, "id": part.id, "type": "function", "function": function}
        elif isinstance(part, Opaque) and part.schema == OPENAI_CHAT and "id" in part.data:
            yield part.data


class ChatWriter(StreamWriter):
    """Encodes a streamed response as chat completion chunks."""

    def __init__(self, include_usage: bool) -> None:
        self._include_usage = include_usage
        self._head: Json = {}
        self._prefix = b""
        self._usage: Usage | None = None
        self._started_choices: set[int] = set()
        self._thoughts: dict[int, list[str]] = {}
        self._image_counts = Counter[int]()

    def event(self, event: Event) -> bytes:
        if isinstance(event, TextDelta) and event.choice in self._started_choices:
            # This runs once per token, so the surrounding JSON is precomputed.
            return b'%s{"index":%d,"delta":{"content":%s},"finish_reason":null}%s' % (
                self._prefix,
                event.choice,
                orjson.dumps(event.text),
                _CHUNK_SUFFIX,
            )
        if isinstance(event, StreamStarted):
            return self._encode_start(event)
        if isinstance(event, UsageReported):
            self._usage = event.usage
            return b""
        if isinstance(event, UnknownEvent) and event.schema != OPENAI_CHAT:
            return self._encode_redacted_chunk(event)
        if isinstance(event, MediaGenerated):
            return self._encode_media_chunk(event.media, event.choice)
        signed_chunk = b""
        if isinstance(event, ReasoningDelta):
            reasoning_chunks = self._thoughts.setdefault(event.choice, [])
            reasoning_chunks.append(event.text)
            if event.signature:
                part = Reasoning("".join(reasoning_chunks), event.signature)
                signed_chunk, self._thoughts[event.choice] = (
                    self._encode_thinking_chunk(part, event.choice),
                    [],
                )
        return self._encode_chunk(event) + signed_chunk

    def end(self) -> bytes:
        usage_chunk = b""
        if self._include_usage and self._usage is not None:
            data = {**self._head, "choices": [], "usage": format_openai_usage(self._usage)}
            usage_chunk = encode_data_event(orjson.dumps(data))
        return usage_chunk + b"data: [DONE]\n\n"

    def _encode_media_chunk(self, media: Media, choice: int) -> bytes:
        if media.kind == "document":
            return self._encode_chunk(TextDelta(media_link(media), choice))
        delta = _format_media([media], self._image_counts[choice])
        self._image_counts[choice] += media.kind == "image"
        return self._encode_chunk(UnknownEvent(OPENAI_CHAT, delta, choice))

    def _encode_redacted_chunk(self, event: UnknownEvent) -> bytes:
        """Encodes Anthropic's encrypted reasoning, and drops other schema-specific events."""
        block = event.data.get("content_block")
        return (
            self._encode_thinking_chunk(Opaque(event.schema, block))
            if isinstance(block, dict)
            else b""
        )

    def _encode_thinking_chunk(self, part: Part, choice: int = 0) -> bytes:
        """Encodes signed or encrypted reasoning as one block, so clients need not assemble it."""
        block = _format_thinking_block(part)
        return (
            self._encode_chunk(UnknownEvent(OPENAI_CHAT, {THINKING_BLOCKS: [block]}, choice))
            if block
            else b""
        )

    def _encode_start(self, event: StreamStarted) -> bytes:
        self._head = {
            "id": event.id,
            "object": "chat.completion.chunk",
            "created": event.created_s,
            "model": event.model,
        }
        self._prefix = b"data: " + orjson.dumps(self._head)[:-1] + b',"choices":['
        return b""

    def _encode_chunk(self, event: Event) -> bytes:
        index, finish_reason = getattr(event, "choice", 0), None
        if isinstance(event, ChoiceFinished):
            finish_reason = openai_finish_reason(event.stop, event.reason)
        initial_fields: Json = {}
        if index not in self._started_choices:
            self._started_choices.add(index)
            initial_fields = {"role": "assistant", "content": ""}
        choice = {
            "index": index,
            "delta": {**initial_fields, **_format_delta(event)},
            "finish_reason": finish_reason,
        }
        return self._prefix + orjson.dumps(choice) + _CHUNK_SUFFIX


def _format_delta(event: Event) -> dict[str, Any]:
    if isinstance(event, TextDelta):
        return {"content": event.text}
    if isinstance(event, ReasoningDelta):
        return {"reasoning_content": event.text}
    if isinstance(event, RefusalDelta):
        return {"refusal": event.text}
    if isinstance(event, ToolStarted):
        function = {"name": event.name, "arguments": ""}
        call = {"index": event.index, "id": event.id, "type": "function", "function": function}
        return {"tool_calls": [{**event.extra, **call}]}
    if isinstance(event, ToolDelta):
        function = {"arguments": event.arguments}
        return {"tool_calls": [{"index": event.index, "function": function}]}
    if isinstance(event, CitationEvent):
        return {"annotations": [citation.to_chat_annotation() for citation in event.pages]}
    return event.data if isinstance(event, UnknownEvent) else {}
