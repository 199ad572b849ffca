"""The Anthropic adapter: builds requests and parses complete and streamed responses."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from urllib.parse import quote

import orjson

from tondo.genai_gateway.citations import has_translated_citations, parse_citations, strip_citations
from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    EMPTY_MAPPING,
    Answer,
    ChatRequest,
    Choice,
    Json,
    Media,
    Message,
    Opaque,
    Part,
    Reasoning,
    Refusal,
    Text,
    Tool,
    ToolCall,
    ToolResult,
)
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.events import (
    ChoiceFinished,
    CitationEvent,
    Event,
    ReasoningDelta,
    StreamStarted,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UnknownEvent,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    ANTHROPIC_STOP_REASONS,
    ANTHROPIC_VERSION,
    BETA_HEADER,
)
from tondo.genai_gateway.providers.adapter import (
    Adapter,
    Call,
    StreamReader,
    document_name,
    is_signed_by_google,
    parse_tool_arguments,
    passthrough_body,
    split_system_messages,
    strip_signature,
    top_p,
    without_none,
)
from tondo.genai_gateway.providers.failures import failure_from_body
from tondo.genai_gateway.providers.fields import FieldFilter
from tondo.genai_gateway.providers.foreign import ProviderRules, adapt_request
from tondo.genai_gateway.providers.identifiers import IdentifierRule
from tondo.genai_gateway.usage_fields import parse_anthropic_usage

_ROLES = {
    "user": "user",
    "tool": "user",
    "assistant": "assistant",
    "system": "system",
    "developer": "system",
}
_TOOL_CHOICE_MODES = {"auto": "auto", "any": "any", "none": "none", "one": "tool"}
# Effort levels with a different name here. With no effort set, a model reasons only if it must.
_EFFORT_OVERRIDES = {"none": None, "minimal": "low"}
# The default for max_tokens, which the API requires.
_DEFAULT_MAX_TOKENS = 4096
_VERTEX_VERSION = "vertex-2023-10-16"
_BETA_HEADER_PATTERN = re.compile(r"[A-Za-z0-9_.:, -]+")
_RULES = ProviderRules(
    IdentifierRule("[A-Za-z0-9_-]+"),
    media=(("tool", "image"), ("tool", "document")),
    needs_words=True,
)
_MEDIA_TYPES = ("application/pdf", "image/gif", "image/jpeg", "image/png", "image/webp")
_KNOWN_BLOCK_TYPES = ("text", "tool_use", "thinking")


class AnthropicAdapter(Adapter):
    """The adapter for Anthropic's Messages API."""

    schema = ANTHROPIC
    name = "Anthropic"

    def headers(self, secret: str) -> dict[str, str]:
        return {"anthropic-version": ANTHROPIC_VERSION, **({"x-api-key": secret} if secret else {})}

    def chat(self, request: ChatRequest, model: str) -> Call:
        field_filter = FieldFilter(request.schema, ANTHROPIC, self.name)
        request, client_names = adapt_request(request, field_filter, _RULES)
        body = passthrough_body(request, ANTHROPIC, _is_from_other_provider)
        if body is None:
            body = _build_body(request, field_filter)
        body.pop(BETA_HEADER, None)
        body["model"] = model
        max_tokens = request.max_tokens
        body["max_tokens"] = _DEFAULT_MAX_TOKENS if max_tokens is None else max_tokens
        if request.stream:
            body["stream"] = True
        headers, ignored = _beta_headers(request), field_filter.ignored_fields
        return Call("/v1/messages", body, headers, ignored, client_names=client_names)

    def count(self, request: ChatRequest, model: str) -> Call:
        body = AnthropicAdapter.chat(self, request, model).body
        names = ("model", "messages", "system", "tools", "tool_choice", "thinking")
        count_body = {name: body[name] for name in names if name in body}
        return Call("/v1/messages/count_tokens", count_body, _beta_headers(request))

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        if body.get("type") == "error":
            raise failure_from_body(body)
        parts = tuple(_read_block(block) for block in body["content"])
        reason = str(body.get("stop_reason") or "end_turn")
        stop_reason = ANTHROPIC_STOP_REASONS.get(reason, "other")
        return Answer(
            id=body["id"],
            model=body["model"],
            created_s=0,
            choices=(
                Choice(parts, stop_reason, str(body.get("stop_sequence") or ""), reason=reason),
            ),
            usage=parse_anthropic_usage(body.get("usage") or {}),
            schema=ANTHROPIC,
            document=body,
        )

    def reader(self, request: ChatRequest) -> AnthropicReader:
        return AnthropicReader()


class VertexClaudeAdapter(AnthropicAdapter):
    """The adapter for Claude on Vertex AI.

    The base URL ends in ``/publishers/anthropic/models``, and the model name is part of the path.
    """

    def chat(self, request: ChatRequest, model: str) -> Call:
        call = super().chat(request, model)
        verb = "streamRawPredict" if request.stream else "rawPredict"
        body = {name: value for name, value in call.body.items() if name != "model"}
        path = f"/{quote(model, '@')}:{verb}"
        return replace(call, path=path, body={**body, "anthropic_version": _VERTEX_VERSION})

    def count(self, request: ChatRequest, model: str) -> Call:
        call = super().count(request, model)
        body = {**call.body, "anthropic_version": _VERTEX_VERSION}
        return replace(call, path="/count-tokens:rawPredict", body=body)


def _build_body(request: ChatRequest, field_filter: FieldFilter) -> Json:
    field_filter.reject("a temperature above 1", (request.temperature or 0) > 1)
    system_messages, messages = split_system_messages(request.messages)
    extra = dict(field_filter.extra(request.extra))
    extra.pop(BETA_HEADER, None)
    user_metadata = {"user_id": request.user} if request.user else {}
    budget = request.thinking_budget
    settings: Json = {
        "system": _encode_system(system_messages, field_filter),
        "temperature": request.temperature,
        "top_p": top_p(request),
        "top_k": request.top_k,
        "stop_sequences": list(request.stop) or None,
        "tools": [_encode_tool(tool, field_filter) for tool in request.tools] or None,
        "tool_choice": _encode_tool_choice(request),
        "thinking": extra.get("thinking")
        or (budget and {"type": "enabled", "budget_tokens": budget}),
        "output_config": _output_config(request, extra.pop("output_config", {}), field_filter)
        or None,
        "metadata": {**extra.pop("metadata", {}), **user_metadata} or None,
    }
    return {**extra, "messages": _encode_messages(messages, field_filter), **without_none(settings)}


def _is_from_other_provider(part: Part) -> bool:
    """Returns whether a part came from another provider.

    Claude always signs its reasoning, so unsigned reasoning must be from another model.
    """
    if isinstance(part, Text):
        return has_translated_citations(part.extra)
    return is_signed_by_google(part) or (isinstance(part, Reasoning) and not part.signature)


def _beta_headers(request: ChatRequest) -> dict[str, str]:
    """Builds the ``anthropic-beta`` header. Raises CannotTranslate if the value is malformed.

    The value can also come from the request body, so it is validated to prevent header injection.
    """
    betas = request.extra.get(BETA_HEADER)
    if betas is None or request.schema != ANTHROPIC:
        return {}
    if not isinstance(betas, str) or not _BETA_HEADER_PATTERN.fullmatch(betas):
        raise CannotTranslate(
            f"{BETA_HEADER} must be a list of names", "Separate the names with commas.", BETA_HEADER
        )
    return {BETA_HEADER: betas}


def _encode_system(messages: list[Message], field_filter: FieldFilter) -> str | list[Json] | None:
    parts = tuple(part for message in messages for part in message.parts)
    return _encode_content(parts, field_filter) or None


def _encode_messages(messages: list[Message], field_filter: FieldFilter) -> list[Json]:
    """Merges consecutive messages of the same role; tool results come first."""
    merged_messages: list[Json] = []
    for role, group in groupby(messages, lambda message: _ROLES[message.role]):
        turns = list(group)
        extra = field_filter.extra(turns[0].extra) if len(turns) == 1 else EMPTY_MAPPING
        if len(turns) > 1:
            for message in turns:
                field_filter.ignore("name", field_filter.extra(message.extra))
        parts = tuple(part for message in turns for part in message.parts)
        sorted_parts = tuple(sorted(parts, key=lambda part: not isinstance(part, ToolResult)))
        content = _encode_content(sorted_parts if role == "user" else parts, field_filter)
        merged_messages.append({**extra, "role": role, "content": content})
    return merged_messages


def _encode_content(parts: tuple[Part, ...], field_filter: FieldFilter) -> str | list[Json]:
    """Converts parts to content blocks, or to a string if there is only one plain text part."""
    blocks = [block for part in parts if (block := _encode_block(part, field_filter)) is not None]
    if len(blocks) == 1 and blocks[0].keys() == {"type", "text"}:
        text: str = blocks[0]["text"]
        return text
    return blocks


def _encode_block(part: Part, field_filter: FieldFilter) -> Json | None:
    if isinstance(part, Text):
        keep_citations = field_filter.same_schema and not has_translated_citations(part.extra)
        extra = field_filter.extra(part.extra if keep_citations else strip_citations(part.extra))
        # The API rejects empty blocks of text.
        return {**extra, "type": "text", "text": part.text} if part.text.strip() else None
    if isinstance(part, Refusal):
        return {"type": "text", "text": part.text}
    if isinstance(part, ToolCall):
        extra = field_filter.extra(strip_signature(part.extra))
        return {
            **extra,
            "type": "tool_use",
            "id": part.id,
            "name": part.name,
            "input": parse_tool_arguments(part),
        }
    if isinstance(part, ToolResult):
        return _encode_tool_result(part, field_filter)
    if isinstance(part, Media):
        return _encode_media(part, field_filter)
    return _reasoning_or_opaque_block(part, field_filter)


def _reasoning_or_opaque_block(part: Reasoning | Opaque, field_filter: FieldFilter) -> Json | None:
    if isinstance(part, Reasoning):
        field_filter.ignore("reasoning", not part.signature)
        thinking_block = {"type": "thinking", "thinking": part.text, "signature": part.signature}
        return thinking_block if part.signature else None
    return field_filter.native(part)


def _encode_tool_result(result: ToolResult, field_filter: FieldFilter) -> Json:
    block: Json = {
        **field_filter.extra(result.extra),
        "type": "tool_result",
        "tool_use_id": result.call_id,
    }
    if content := _encode_content(result.parts, field_filter):
        block["content"] = content
    if result.failed:
        block["is_error"] = True
    return block


def _encode_media(media: Media, field_filter: FieldFilter) -> Json:
    if media.kind == "audio":
        raise field_filter.unsupported_error("input_audio")
    extra = dict(field_filter.extra(media.extra))
    if not field_filter.same_schema:
        field_filter.reject(media.media_type, media.data and media.media_type not in _MEDIA_TYPES)
        if media.kind == "document" and document_name(media):
            extra["title"] = document_name(media)
    source: Json = {"type": "url", "url": media.url}
    if media.data:
        source = {"type": "base64", "media_type": media.media_type, "data": media.data}
    return {**extra, "type": media.kind, "source": source}


def _encode_tool(tool: Tool | Opaque, field_filter: FieldFilter) -> Json:
    if isinstance(tool, Opaque):
        return field_filter.native(tool)
    data: Json = {**field_filter.extra(tool.extra), "name": tool.name}
    if tool.description:
        data["description"] = tool.description
    data["input_schema"] = dict(tool.parameters) or {"type": "object"}
    if tool.strict:
        data["strict"] = True
    return data


def _encode_tool_choice(request: ChatRequest) -> Json | None:
    choice, allow_parallel = request.tool_choice, request.parallel_tools
    if choice is None and (allow_parallel is None or not request.tools):
        return None
    data: Json = {"type": _TOOL_CHOICE_MODES[choice.mode if choice else "auto"]}
    if choice is not None and choice.mode == "one":
        data["name"] = choice.name
    if allow_parallel is not None and data["type"] != "none":
        data["disable_parallel_tool_use"] = not allow_parallel
    return data


def _output_config(request: ChatRequest, extra: Json, field_filter: FieldFilter) -> Json:
    config: Json = dict(extra)
    if request.effort is not None:
        field_filter.ignore("effort", request.effort in _EFFORT_OVERRIDES)
        config["effort"] = _EFFORT_OVERRIDES.get(request.effort, request.effort)
        config = without_none(config)
    if request.output is not None:
        field_filter.reject("response_format json_object", request.output.kind == "json")
        config["format"] = {"type": "json_schema", "schema": dict(request.output.schema)}
    return config


def _read_block(block: Json) -> Part:
    kind = block["type"]
    if kind == "text":
        extra = {k: v for k, v in block.items() if k not in ("type", "text") and v is not None}
        return Text(block["text"], extra or EMPTY_MAPPING)
    if kind == "tool_use":
        return ToolCall(block["id"], block["name"], orjson.dumps(block["input"]).decode())
    if kind == "thinking":
        return Reasoning(block["thinking"], block.get("signature") or "")
    return Opaque(ANTHROPIC, block)


class AnthropicReader(StreamReader):
    """Parses an Anthropic event stream. The stream is complete once a stop reason arrives."""

    def __init__(self) -> None:
        self._usage: Json = {}
        self._tools: dict[int, int] = {}
        self._without_input: set[int] = set()
        self._cited_blocks: set[int] = set()
        self._unknown_blocks: set[int] = set()
        self._citations: list[Json] = []
        self._block_offset = self._length = 0

    def feed(self, event: bytes, data: bytes) -> Iterator[Event]:
        body = orjson.loads(data)
        kind = body["type"]
        if kind == "content_block_delta":
            yield from self._delta(body)
        elif kind == "content_block_start":
            yield from self._on_block_start(body)
        elif kind == "content_block_stop":
            yield from self._on_block_stop(body)
        elif kind == "message_start":
            yield self._on_message_start(body["message"])
        elif kind == "message_delta":
            yield from self._end(body)
        elif kind == "error":
            raise failure_from_body(body)

    def _on_message_start(self, message: Json) -> StreamStarted:
        self._usage = dict(message.get("usage") or {})
        return StreamStarted(message["id"], message["model"], 0, parse_anthropic_usage(self._usage))

    def _on_block_start(self, body: Json) -> Iterator[Event]:
        block, index = body["content_block"], body["index"]
        if block["type"] == "tool_use":
            tool_index = self._tools[index] = len(self._tools)
            yield ToolStarted(tool_index, block["id"], block["name"])
            if block.get("input"):
                yield ToolDelta(tool_index, orjson.dumps(block["input"]).decode())
            else:
                self._without_input.add(index)
        elif block["type"] not in _KNOWN_BLOCK_TYPES:
            self._unknown_blocks.add(index)
            yield UnknownEvent(ANTHROPIC, body)
        else:
            yield from self._start_text_block(block, body)

    def _start_text_block(self, block: Json, body: Json) -> Iterator[Event]:
        """Starts a text block. A block with citations is also forwarded in its native form."""
        self._block_offset = self._length
        if block.get("citations") is not None:
            self._cited_blocks.add(body["index"])
            yield UnknownEvent(ANTHROPIC, {**body, "content_block": {**block, "text": ""}})
        if block.get("text"):
            self._length += len(block["text"])
            yield TextDelta(block["text"])

    def _on_block_stop(self, body: Json) -> Iterator[Event]:
        index = body["index"]
        if index in self._without_input:
            # The arguments of a tool without parameters are empty, which is not valid JSON.
            yield ToolDelta(self._tools[index], "{}")
        elif index in self._unknown_blocks or index in self._cited_blocks:
            yield UnknownEvent(ANTHROPIC, body)
        block_citations = parse_citations(
            {"citations": self._citations}, self._length - self._block_offset
        )
        if citations := tuple(citation.after(self._block_offset) for citation in block_citations):
            yield CitationEvent(citations)
        self._citations = []

    def _delta(self, body: Json) -> Iterator[Event]:
        delta, index = body["delta"], body["index"]
        kind = delta["type"]
        if index in self._unknown_blocks:
            yield UnknownEvent(ANTHROPIC, body)
        elif kind == "text_delta":
            self._length += len(delta["text"])
            yield TextDelta(delta["text"])
        elif kind == "input_json_delta":
            if delta["partial_json"]:
                self._without_input.discard(index)
                yield ToolDelta(self._tools[index], delta["partial_json"])
        elif kind == "thinking_delta":
            yield ReasoningDelta(delta["thinking"])
        elif kind == "signature_delta":
            yield ReasoningDelta("", 0, delta["signature"])
        elif kind == "citations_delta":
            self._cited_blocks.add(index)
            self._citations.append(delta["citation"])
            yield UnknownEvent(ANTHROPIC, body)

    def _end(self, body: Json) -> Iterator[Event]:
        delta = body["delta"]
        if delta.get("stop_reason") and not self.complete:
            self.complete = True
            reason = str(delta["stop_reason"])
            yield ChoiceFinished(
                ANTHROPIC_STOP_REASONS.get(reason, "other"),
                0,
                delta.get("stop_sequence") or "",
                reason,
            )
        if body.get("usage"):
            # Merge the counts, because later usage events may omit fields.
            self._usage |= {name: n for name, n in body["usage"].items() if n is not None}
            yield UsageReported(parse_anthropic_usage(self._usage))
