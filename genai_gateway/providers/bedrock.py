"""Amazon Bedrock adapters for the Converse API and, for Claude, the InvokeModel API."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from typing import Any
from urllib.parse import quote

import orjson
from botocore.eventstream import EventStreamBuffer, ParserError

from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    CONVERSE,
    Answer,
    ChatRequest,
    Choice,
    Json,
    Media,
    MediaKind,
    Message,
    Opaque,
    Part,
    Reasoning,
    Refusal,
    StopReason,
    Text,
    Tool,
    ToolCall,
    ToolResult,
)
from tondo.genai_gateway.errors import UpstreamFailed
from tondo.genai_gateway.events import (
    ChoiceFinished,
    Event,
    MediaGenerated,
    ReasoningDelta,
    StreamStarted,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UnknownEvent,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    BETA_HEADER,
)
from tondo.genai_gateway.providers.adapter import (
    Adapter,
    Call,
    StreamReader,
    document_name,
    parse_tool_arguments,
    result_parts,
    split_system_messages,
    top_p,
    without_none,
)
from tondo.genai_gateway.providers.anthropic import AnthropicAdapter
from tondo.genai_gateway.providers.failures import failure_from_body
from tondo.genai_gateway.providers.fields import FieldFilter
from tondo.genai_gateway.providers.foreign import ProviderRules, adapt_request
from tondo.genai_gateway.providers.identifiers import IdentifierRule
from tondo.genai_gateway.sse import EventParser
from tondo.genai_gateway.usage_fields import parse_converse_usage

_TOOL_CHOICE_MODES = {"auto": "auto", "any": "any", "one": "tool"}
_RULES = ProviderRules(
    IdentifierRule("[A-Za-z0-9_-]+"), media=(("tool", "image"), ("tool", "document"))
)
_OFFICE = "application/vnd.openxmlformats-officedocument"
_DOCUMENT_FORMATS = {
    "application/pdf": "pdf",
    "application/msword": "doc",
    "application/vnd.ms-excel": "xls",
    f"{_OFFICE}.wordprocessingml.document": "docx",
    f"{_OFFICE}.spreadsheetml.sheet": "xlsx",
}
_DOCUMENT_TYPES = {name: media_type for media_type, name in _DOCUMENT_FORMATS.items()}
_IMAGE_FORMATS = ("gif", "jpeg", "png", "webp")
_MEDIA_KINDS: tuple[MediaKind, ...] = ("image", "audio", "document")
# What Bedrock rejects in document names, including consecutive spaces.
_INVALID_NAME_CHARS = re.compile(r"[^A-Za-z0-9()\[\]-]+")
_MAX_NAME_LENGTH = 190
_STOP_REASONS: dict[str, StopReason] = {
    "end_turn": "stop",
    "tool_use": "tools",
    "max_tokens": "length",
    "model_context_window_exceeded": "length",
    "stop_sequence": "stop_sequence",
    "guardrail_intervened": "filter",
    "content_filtered": "filter",
}
# Anthropic's names for the errors that may interrupt a stream.
_ERROR_TYPES = {
    "throttlingException": "rate_limit_error",
    "validationException": "invalid_request_error",
    "serviceUnavailableException": "overloaded_error",
    "modelTimeoutException": "timeout_error",
}
_ANTHROPIC_VERSION = "bedrock-2023-05-31"


class AwsEventParser(EventParser):
    """Parses Bedrock's binary event stream format."""

    kind = "application/vnd.amazon.eventstream"

    def __init__(self) -> None:
        self._messages = EventStreamBuffer()

    def feed(self, chunk: bytes) -> list[tuple[bytes, bytes]]:
        self._messages.add_data(chunk)
        try:
            return [_decode_event(message.headers, message.payload) for message in self._messages]
        except (ParserError, KeyError, ValueError) as error:
            raise UpstreamFailed(
                f"the upstream's event stream is damaged ({type(error).__name__})"
            ) from None


def _decode_event(headers: dict[str, Any], payload: bytes) -> tuple[bytes, bytes]:
    """Returns an event's name and data, unwrapping a nested provider event."""
    if headers[":message-type"] != "event":
        return b"error", _error_payload(headers, payload)
    name: str = headers[":event-type"]
    if name != "chunk":
        return name.encode(), payload
    inner_payload = b64decode(orjson.loads(payload)["bytes"])
    return str(orjson.loads(inner_payload)["type"]).encode(), inner_payload


def _error_payload(headers: dict[str, Any], payload: bytes) -> bytes:
    name = str(headers.get(":exception-type") or headers.get(":error-code"))
    message = orjson.loads(payload).get("message") if payload else headers.get(":error-message")
    error = {"type": _ERROR_TYPES.get(name, "api_error"), "message": str(message or name)}
    return orjson.dumps({"type": "error", "error": error})


class ConverseAdapter(Adapter):
    """The adapter for Bedrock's Converse API. The base URL ends in ``/model``."""

    schema = CONVERSE
    name = "Converse"
    parser = AwsEventParser
    count_field = "inputTokens"

    def headers(self, secret: str) -> dict[str, str]:
        return {"authorization": f"Bearer {secret}"} if secret else {}

    def chat(self, request: ChatRequest, model: str) -> Call:
        field_filter = FieldFilter(request.schema, CONVERSE, self.name)
        request, client_names = adapt_request(request, field_filter, _RULES)
        settings: Json = {
            "maxTokens": request.max_tokens,
            "temperature": request.temperature,
            "topP": top_p(request),
            "stopSequences": list(request.stop) or None,
        }
        body = _encode_conversation(request, field_filter)
        body["inferenceConfig"] = without_none(settings) or None
        body["outputConfig"] = _output_config(request, field_filter) or None
        verb = "converse-stream" if request.stream else "converse"
        path, ignored = f"/{quote(model, '')}/{verb}", field_filter.ignored_fields
        return Call(path, without_none(body), ignored=ignored, client_names=client_names)

    def count(self, request: ChatRequest, model: str) -> Call:
        field_filter = FieldFilter(request.schema, CONVERSE, self.name)
        payload = _encode_conversation(
            adapt_request(request, field_filter, _RULES)[0], field_filter
        )
        return Call(f"/{quote(model, '')}/count-tokens", {"input": {"converse": payload}})

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        parts = tuple(_read_block(block) for block in body["output"]["message"]["content"])
        reason = str(body["stopReason"])
        choice = Choice(parts, _STOP_REASONS.get(reason, "other"), reason=reason)
        return Answer("", "", 0, (choice,), parse_converse_usage(body.get("usage") or {}), CONVERSE)

    def reader(self, request: ChatRequest) -> ConverseReader:
        return ConverseReader()


def _encode_conversation(request: ChatRequest, field_filter: FieldFilter) -> Json:
    """Builds the system prompt, tools and messages, merging consecutive same-role messages."""
    if not request.tools or (request.tool_choice and request.tool_choice.mode == "none"):
        # Converse cannot forbid calls, and rejects earlier ones unless it is given tools.
        request = replace(request.map_parts(_narrate_tool_use), tools=())
    system_messages, turns = split_system_messages(request.messages)
    field_filter.ignore("system role", any(m.role in ("system", "developer") for m in turns))
    messages: list[Json] = []
    for is_assistant, group in groupby(turns, lambda message: message.role == "assistant"):
        role = "assistant" if is_assistant else "user"
        messages.append({"role": role, "content": _encode_content(list(group), field_filter)})
    _complete_documents(messages)
    tools, system = (
        _tool_config(request, field_filter) or None,
        _encode_content(system_messages, field_filter) or None,
    )
    return without_none({"messages": messages, "toolConfig": tools, "system": system})


def _narrate_tool_use(part: Part) -> tuple[Part, ...]:
    if isinstance(part, ToolCall):
        return (Text(f"[tool call {part.id}: {part.name} {part.arguments}]"),)
    if isinstance(part, ToolResult):
        return Text(f"[result of tool call {part.call_id}:]"), *result_parts(part)
    return (part,)


def _complete_documents(messages: list[Json]) -> None:
    """Gives each document a unique name, and its message the text that Bedrock requires."""
    names: set[str] = set()
    for message in messages:
        blocks = message["content"]
        results = [b for each in blocks for b in each.get("toolResult", {}).get("content", ())]
        documents = [block["document"] for block in (*results, *blocks) if "document" in block]
        for document in documents:
            if document["name"] in names:
                document["name"] += f" [{len(names) + 1}]"
            names.add(document["name"])
        if documents and not any("text" in block for block in blocks):
            blocks.append({"text": "[see the document]"})


def _encode_content(messages: list[Message], field_filter: FieldFilter) -> list[Json]:
    blocks = (_encode_block(part, field_filter) for message in messages for part in message.parts)
    return [block for block in blocks if block is not None]


def _encode_block(part: Part, field_filter: FieldFilter) -> Json | None:
    if isinstance(part, Text):
        return {"text": part.text} if part.text.strip() else None
    if isinstance(part, Refusal):
        return {"text": part.text}
    if isinstance(part, ToolCall):
        return {
            "toolUse": {
                "toolUseId": part.id,
                "name": part.name,
                "input": parse_tool_arguments(part),
            }
        }
    if isinstance(part, ToolResult):
        return _encode_tool_result(part, field_filter)
    if isinstance(part, Media):
        return _encode_media(part, field_filter)
    return _reasoning_or_opaque_block(part, field_filter)


def _reasoning_or_opaque_block(part: Reasoning | Opaque, field_filter: FieldFilter) -> Json | None:
    if isinstance(part, Reasoning):
        field_filter.ignore("reasoning", not part.signature)
        reasoning = {"text": part.text, "signature": part.signature}
        return {"reasoningContent": {"reasoningText": reasoning}} if part.signature else None
    if part.schema == ANTHROPIC and part.data.get("type") == "redacted_thinking":
        return {"reasoningContent": {"redactedContent": part.data["data"]}}
    return field_filter.native(part)


def _encode_tool_result(result: ToolResult, field_filter: FieldFilter) -> Json:
    content = [
        block for part in result.parts if (block := _encode_block(part, field_filter)) is not None
    ]
    status = {"status": "error"} if result.failed else {}
    return {"toolResult": {"toolUseId": result.call_id, "content": content, **status}}


def _encode_media(media: Media, field_filter: FieldFilter) -> Json:
    if not media.data:
        raise field_filter.unsupported_error(f"{media.kind} by URL")
    media_format = _DOCUMENT_FORMATS.get(media.media_type, "")
    if media.kind != "document":
        media_format = media.media_type.rpartition("/")[2]
    is_known = media_format in _IMAGE_FORMATS if media.kind == "image" else media_format
    field_filter.reject(media.media_type, not is_known)
    block: Json = {"format": media_format, "source": {"bytes": media.data}}
    if media.kind == "document":
        name = _INVALID_NAME_CHARS.sub(" ", document_name(media))[:_MAX_NAME_LENGTH]
        block["name"] = name.strip() or "document"
    return {media.kind: block}


def _tool_config(request: ChatRequest, field_filter: FieldFilter) -> Json:
    if not request.tools:
        return {}
    config: Json = {"tools": [_encode_tool(tool, field_filter) for tool in request.tools]}
    choice = request.tool_choice
    if choice is not None:
        name = {"name": choice.name} if choice.mode == "one" else {}
        config["toolChoice"] = {_TOOL_CHOICE_MODES[choice.mode]: name}
    return config


def _encode_tool(tool: Tool | Opaque, field_filter: FieldFilter) -> Json:
    if isinstance(tool, Opaque):
        return field_filter.native(tool)
    schema = dict(tool.parameters) or {"type": "object"}
    data: Json = {"name": tool.name, "inputSchema": {"json": schema}}
    if tool.description:
        data["description"] = tool.description
    if tool.strict:  # models without the option also reject false
        data["strict"] = True
    return {"toolSpec": data}


def _output_config(request: ChatRequest, field_filter: FieldFilter) -> Json:
    config: Json = {"effort": request.effort} if request.effort not in (None, "none") else {}
    output = request.output
    if output is not None:
        field_filter.reject("response_format json_object", output.kind == "json")
        json_schema: Json = {"schema": orjson.dumps(dict(output.schema)).decode()}
        metadata = {"name": output.name, "description": output.description}
        json_schema |= {name: value for name, value in metadata.items() if value}
        config["textFormat"] = {"type": "json_schema", "structure": {"jsonSchema": json_schema}}
    return config


def _read_block(block: Json) -> Part:
    if "text" in block:
        return Text(block["text"])
    if "toolUse" in block and "type" not in block["toolUse"]:
        call = block["toolUse"]
        return ToolCall(call["toolUseId"], call["name"], orjson.dumps(call["input"]).decode())
    if "reasoningText" in (block.get("reasoningContent") or {}):
        reasoning = block["reasoningContent"]["reasoningText"]
        return Reasoning(reasoning["text"], reasoning.get("signature") or "")
    if "citationsContent" in block:
        return Text("".join(each["text"] for each in block["citationsContent"]["content"]))
    for kind in _MEDIA_KINDS:
        if kind in block and "source" in block[kind]:
            return _read_media(kind, block[kind].get("format", ""), block[kind]["source"])
    return Opaque(CONVERSE, block)


def _read_media(kind: MediaKind, media_format: str, source: Json) -> Media:
    media_type = f"{'text' if kind == 'document' else kind}/{media_format}"
    url = source.get("s3Location", {}).get("uri", "")
    return Media(kind, url, _DOCUMENT_TYPES.get(media_format, media_type), source.get("bytes", ""))


class ConverseReader(StreamReader):
    """Parses a streamed response, which is complete once its stop reason arrives."""

    def __init__(self) -> None:
        self._tools: dict[int, int] = {}
        self._without_input: set[int] = set()
        self._images: dict[int, tuple[str, bytearray]] = {}

    def feed(self, event: bytes, data: bytes) -> Iterator[Event]:
        body = orjson.loads(data)
        if event == b"contentBlockDelta":
            yield from self._delta(body["contentBlockIndex"], body["delta"])
        elif event == b"contentBlockStart":
            yield from self._on_block_start(body["contentBlockIndex"], body["start"])
        elif event == b"contentBlockStop" and body["contentBlockIndex"] in self._without_input:
            # The arguments of a tool without parameters are empty, which is not valid JSON.
            yield ToolDelta(self._tools[body["contentBlockIndex"]], "{}")
        elif event == b"contentBlockStop" and body["contentBlockIndex"] in self._images:
            image_format, image = self._images.pop(body["contentBlockIndex"])
            source = {"bytes": b64encode(image).decode()}
            yield MediaGenerated(_read_media("image", image_format, source))
        elif event == b"messageStart":
            yield StreamStarted("", "", 0)
        elif event == b"messageStop":
            self.complete = True
            reason = str(body["stopReason"])
            yield ChoiceFinished(_STOP_REASONS.get(reason, "other"), reason=reason)
        elif event == b"metadata":
            yield UsageReported(parse_converse_usage(body.get("usage") or {}))
        elif event == b"error":
            raise failure_from_body(body)

    def _on_block_start(self, index: int, start: Json) -> Iterator[Event]:
        if "image" in start:
            self._images[index] = start["image"]["format"], bytearray()
        call = start.get("toolUse")
        if call is None or "type" in call:
            yield UnknownEvent(CONVERSE, start)
            return
        tool_index = self._tools[index] = len(self._tools)
        self._without_input.add(index)
        yield ToolStarted(tool_index, call["toolUseId"], call["name"])

    def _delta(self, index: int, delta: Json) -> Iterator[Event]:
        reasoning = delta.get("reasoningContent") or {}
        if "text" in delta:
            yield TextDelta(delta["text"])
        elif "toolUse" in delta and index in self._tools:
            if delta["toolUse"]["input"]:
                self._without_input.discard(index)
                yield ToolDelta(self._tools[index], delta["toolUse"]["input"])
        elif "image" in delta and index in self._images:
            self._images[index][1].extend(b64decode(delta["image"]["source"]["bytes"]))
        elif "text" in reasoning or "signature" in reasoning:
            yield ReasoningDelta(reasoning.get("text", ""), 0, reasoning.get("signature", ""))
        else:
            yield UnknownEvent(CONVERSE, delta)


class BedrockClaudeAdapter(AnthropicAdapter):
    """The adapter for Bedrock's InvokeModel API, which older Claude models require.

    The model goes in the path. The API version and beta features go in the body.
    """

    parser = AwsEventParser
    count_field = "inputTokens"

    def chat(self, request: ChatRequest, model: str) -> Call:
        call = super().chat(request, model)
        verb = "invoke-with-response-stream" if request.stream else "invoke"
        path = f"/{quote(model, '')}/{verb}"
        return replace(call, path=path, body=_build_invoke_body(call), headers={})

    def count(self, request: ChatRequest, model: str) -> Call:
        # Bedrock only counts tokens for a complete request, including max_tokens.
        body = {**_build_invoke_body(super().count(request, model)), "max_tokens": 1}
        payload = {"invokeModel": {"body": b64encode(orjson.dumps(body)).decode()}}
        return Call(f"/{quote(model, '')}/count-tokens", {"input": payload})


def _build_invoke_body(call: Call) -> Json:
    body = {name: value for name, value in call.body.items() if name not in ("model", "stream")}
    if BETA_HEADER in call.headers:
        body["anthropic_beta"] = [name.strip() for name in call.headers[BETA_HEADER].split(",")]
    return {**body, "anthropic_version": _ANTHROPIC_VERSION}
