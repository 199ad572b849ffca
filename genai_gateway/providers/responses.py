"""The adapter for OpenAI's Responses API. Nothing is stored upstream by default."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import count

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
    Part,
    Reasoning,
    Refusal,
    StopReason,
    Text,
    Tool,
    ToolCall,
    ToolResult,
)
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
    GENERATED_IMAGE_PREFIX,
    data_url,
    format_tool_choice,
    parse_generated_image,
)
from tondo.genai_gateway.providers.adapter import (
    Call,
    StreamReader,
    is_encrypted_reasoning,
    result_parts,
    strip_signature,
    without_none,
)
from tondo.genai_gateway.providers.failures import failure_from_body
from tondo.genai_gateway.providers.fields import FieldFilter
from tondo.genai_gateway.providers.foreign import ProviderRules, adapt_request
from tondo.genai_gateway.providers.identifiers import CallIds, IdentifierRule
from tondo.genai_gateway.providers.openai import OpenAIAdapter, encode_file, encode_output_format
from tondo.genai_gateway.usage_fields import extract_usage

# Items that are complete without their ids.
_SELF_CONTAINED_TYPES = frozenset({"message", "function_call", "function_call_output"})
_RULES = ProviderRules(IdentifierRule(), media=(("tool", "image"), ("tool", "document")))
_IMAGE_LABEL = {"type": "input_text", "text": "[attached:]"}
_STOP_REASONS: dict[str, StopReason] = {"content_filter": "filter", "max_output_tokens": "length"}


class ResponsesAdapter(OpenAIAdapter):
    """The adapter for OpenAI's Responses API. Embeddings use the standard OpenAI endpoint."""

    schema = OPENAI_RESPONSES
    name = "OpenAI Responses"

    def chat(self, request: ChatRequest, model: str) -> Call:
        if request.schema == OPENAI_RESPONSES and request.document:
            return _passthrough_call(request, model)
        field_filter = FieldFilter(request.schema, OPENAI_RESPONSES, self.name)
        request, client_names = adapt_request(request, field_filter, _RULES)
        extra = dict(field_filter.extra(request.extra))
        text_config, reasoning = extra.pop("text", {}), extra.pop("reasoning", {})
        if request.output is not None:
            text_config = {**text_config, "format": encode_output_format(request.output)}
        if request.effort is not None:
            reasoning = {**reasoning, "effort": request.effort}
        settings: Json = {
            "max_output_tokens": request.max_tokens,
            "temperature": request.temperature,
            "top_p": request.top_p,
            "parallel_tool_calls": request.parallel_tools,
            "tools": [_encode_tool(tool, field_filter) for tool in request.tools] or None,
            "tool_choice": format_tool_choice(request.tool_choice),
            "text": text_config or None,
            "reasoning": reasoning or None,
            "user": request.user or None,
            "metadata": dict(request.metadata) or None,
            "stream": request.stream or None,
        }
        items = [item for m in request.messages for item in _encode_items(m, field_filter)]
        body = {"store": False, **extra, "model": model, "input": items, **without_none(settings)}
        ignored = field_filter.ignored_fields
        return Call("/responses", body, ignored=ignored, client_names=client_names)

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        if body.get("error") or body.get("status") == "failed":
            raise failure_from_body(body)
        parts = tuple(part for item in body["output"] for part in _read_item(item))
        stop_reason, raw_reason = response_stop_reason(body)
        if stop_reason == "stop" and any(isinstance(part, ToolCall) for part in parts):
            stop_reason = "tools"
        usage = extract_usage(OPENAI_RESPONSES, body) if body.get("usage") else None
        created_at, choices = (
            int(body.get("created_at") or 0),
            (Choice(parts, stop_reason, reason=raw_reason),),
        )
        model = str(body.get("model") or "")
        return Answer(body["id"], model, created_at, choices, usage, OPENAI_RESPONSES, body)

    def reader(self, request: ChatRequest) -> StreamReader:
        return ResponsesReader()


def _passthrough_call(request: ChatRequest, model: str) -> Call:
    """Builds a call from the client's request, dropping items the provider would reject."""
    document = dict(request.document)
    document |= {"model": model, "store": document.get("store") or False}
    if request.max_tokens is not None:
        document["max_output_tokens"] = request.max_tokens
    items = document["input"]
    if not isinstance(items, list):
        return Call("/responses", document)
    supported_items = [item for item in items if not _has_foreign_signature(item)]
    document["input"] = (
        supported_items if document["store"] else list(_drop_references(supported_items))
    )
    document["input"] = list(_adapt_items(document["input"]))
    return Call(
        "/responses", document, ignored=("reasoning",) if len(supported_items) < len(items) else ()
    )


def _adapt_items(items: list[Json]) -> Iterator[Extra]:
    """Adapts the tool calls and images that other providers have added to a conversation."""
    ids, images, is_turn_over = CallIds(_RULES.call_ids), list[Json](), False
    for item in items:
        kind, image = str(item.get("type")), parse_generated_image(item)
        is_result = kind.endswith("_output")
        if images and not is_result and (is_turn_over or item.get("role") == "user"):
            yield {"role": "user", "content": [_IMAGE_LABEL, *images]}
            images = []
        is_turn_over = is_result
        if image and str(item.get("id")).startswith(GENERATED_IMAGE_PREFIX):
            # Only a user can send it, after the results of this turn's tools.
            images.append({"type": "input_image", "image_url": data_url(image)})
            yield {"role": "assistant", "content": "[image, attached below]"}
        elif kind.removesuffix("_output") in ("function_call", "custom_tool_call"):
            fit = ids.result if is_result else ids.call
            yield strip_signature({**item, "call_id": fit(item["call_id"])})
        else:
            yield item
    if images:
        yield {"role": "user", "content": [_IMAGE_LABEL, *images]}


def _has_foreign_signature(item: Json) -> bool:
    """Checks whether an item contains another provider's signature, encoded as JSON."""
    return str(item.get("encrypted_content") or "").startswith("{")


def _drop_references(items: list[Json]) -> Iterator[Json]:
    """Removes references to items that the provider has not stored and would reject.

    A reasoning item that includes its content keeps its ID, because the schema requires one.
    """
    for item in items:
        kind = item.get("type", "message")
        if kind in _SELF_CONTAINED_TYPES:
            item = {name: value for name, value in item.items() if name != "id"}
        if kind != "reasoning" or item.get("encrypted_content") or item.get("content"):
            yield item


def _encode_items(message: Message, field_filter: FieldFilter) -> Iterator[Json]:
    """Converts a message to input items. Each tool call or tool result becomes its own item."""
    extra = field_filter.extra(message.extra)
    content: list[Json] = []
    for part in message.parts:
        item = _encode_item(part, field_filter)
        if item is not None:
            if content:
                yield {**extra, "role": message.role, "content": content}
                content = []
            yield item
        elif not (isinstance(part, Reasoning) or is_encrypted_reasoning(part)):
            content.append(_encode_content(part, message.role, field_filter))
    if content:
        yield {**extra, "role": message.role, "content": content}


def _encode_item(part: Part, field_filter: FieldFilter) -> Json | None:
    """Converts a part to a standalone item. Returns None for message content or dropped parts."""
    if isinstance(part, ToolCall):
        call = {"call_id": part.id, "name": part.name, "arguments": part.arguments}
        return {**field_filter.extra(strip_signature(part.extra)), "type": "function_call", **call}
    if isinstance(part, ToolResult):
        blocks = [_encode_content(child, "tool", field_filter) for child in result_parts(part)]
        is_text = all(block["type"] == "input_text" for block in blocks)
        output = "\n".join(block["text"] for block in blocks) if is_text else blocks
        result = {"type": "function_call_output", "call_id": part.call_id, "output": output}
        return {**field_filter.extra(part.extra), **result}
    if isinstance(part, Reasoning) or (
        is_encrypted_reasoning(part) and part.schema != OPENAI_RESPONSES
    ):
        field_filter.ignore("reasoning", part)
        return None
    if isinstance(part, Opaque) and not str(part.data.get("type")).startswith("input_"):
        if part.schema != OPENAI_RESPONSES:
            raise field_filter.unsupported_error(str(part.data.get("type")))
        return part.data
    return None


def _encode_content(part: Part, role: str, field_filter: FieldFilter) -> Json:
    if isinstance(part, Text):
        kind = "output_text" if role == "assistant" else "input_text"
        return {**field_filter.extra(part.extra), "type": kind, "text": part.text}
    if isinstance(part, Refusal):
        return {"type": "refusal", "refusal": part.text}
    if isinstance(part, Media) and part.kind != "audio":
        return _encode_media(part, field_filter)
    if isinstance(part, Opaque) and part.schema == OPENAI_RESPONSES:
        return part.data
    kind = part.kind if isinstance(part, Media) else type(part).__name__
    raise field_filter.unsupported_error(kind)


def _encode_media(media: Media, field_filter: FieldFilter) -> Json:
    extra, detail = field_filter.extra(media.extra), media.extra.get("detail")
    if media.kind == "image":
        options = {"detail": detail} if detail else {}
        return {**extra, "type": "input_image", "image_url": data_url(media), **options}
    file = encode_file(media) if media.data else {"file_url": media.url}
    return {**extra, "type": "input_file", **file}


def _encode_tool(tool: Tool | Opaque, field_filter: FieldFilter) -> Json:
    if isinstance(tool, Opaque):
        return field_filter.native(tool)
    data: Json = {**field_filter.extra(tool.extra), "type": "function", "name": tool.name}
    if tool.description:
        data["description"] = tool.description
    # This schema is strict by default; the others are not.
    return {**data, "parameters": dict(tool.parameters), "strict": bool(tool.strict)}


def _read_item(item: Json) -> Iterator[Part]:
    kind = item["type"]
    if kind == "function_call":
        yield ToolCall(item["call_id"], item["name"], item["arguments"])
    elif kind == "message":
        for part in item["content"]:
            if part["type"] == "refusal":
                yield Refusal(part["refusal"])
            elif part["type"] != "output_text":
                yield Opaque(OPENAI_RESPONSES, part)
            else:
                citations = part.get("annotations")
                yield Text(part["text"], {"annotations": citations} if citations else EMPTY_MAPPING)
    elif kind == "reasoning" and not item.get("encrypted_content"):
        text = "".join(part.get("text", "") for part in item.get("summary") or ())
        if text:
            yield Reasoning(text)
    else:
        yield parse_generated_image(item) or Opaque(OPENAI_RESPONSES, item)


def response_stop_reason(response: Json) -> tuple[StopReason, str]:
    """Returns a response's (normalized, raw) stop reason. Tool calls are not considered."""
    reason = (response.get("incomplete_details") or {}).get("reason")
    if reason:
        return _STOP_REASONS.get(str(reason), "other"), str(reason)
    status = str(response.get("status") or "completed")
    return ("stop" if status == "completed" else "other"), status


class ResponsesReader(StreamReader):
    """Parses a Responses API event stream."""

    def __init__(self) -> None:
        self._tools: dict[int | str, int] = {}
        self._part_offset = self._length = 0
        self._indexer: _EventIndexer | None = None

    def feed(self, event: bytes, data: bytes) -> Iterator[Event]:
        body = orjson.loads(data)
        kind = body["type"]
        if kind == "response.created" and "output" not in body["response"]:
            self._indexer = _EventIndexer()
        if self._indexer is not None:
            self.amended = orjson.dumps(self._indexer.complete(body))
        if kind == "response.output_text.delta":
            self._length += len(body["delta"])
            yield TextDelta(body["delta"])
        elif kind == "response.function_call_arguments.delta":
            yield ToolDelta(self._tools[_item_key(body)], body["delta"])
        elif kind == "response.created":
            response = body["response"]
            created_at = int(response.get("created_at") or 0)
            yield StreamStarted(str(response["id"]), str(response.get("model") or ""), created_at)
        elif kind in ("error", "response.failed"):
            raise failure_from_body(_normalize_error(body))
        else:
            yield from self._parse_other_event(kind, body)

    def _parse_other_event(self, kind: str, body: Json) -> Iterator[Event]:
        if kind == "response.output_item.added":
            yield from self._on_item_added(body)
        elif kind == "response.output_item.done":
            if image := parse_generated_image(body["item"]):
                yield MediaGenerated(image)
            elif not _is_streamed(body["item"]):
                yield UnknownEvent(OPENAI_RESPONSES, body["item"])
        elif kind == "response.content_part.added":
            self._part_offset = self._length
        elif kind == "response.output_text.annotation.added":
            yield UnknownEvent(OPENAI_RESPONSES, body)
            part_citations = parse_citations({"annotations": [body["annotation"]]}, self._length)
            if citations := tuple(citation.after(self._part_offset) for citation in part_citations):
                yield CitationEvent(citations)
        elif kind == "response.refusal.delta":
            yield RefusalDelta(body["delta"])
        elif kind in ("response.reasoning_summary_text.delta", "response.reasoning_text.delta"):
            yield ReasoningDelta(body["delta"])
        elif kind in ("response.completed", "response.incomplete"):
            yield from self._end(body["response"])

    def _on_item_added(self, body: Json) -> Iterator[Event]:
        item = body["item"]
        if item["type"] == "function_call":
            tool_index = self._tools[_item_key(body)] = len(self._tools)
            yield ToolStarted(tool_index, item["call_id"], item["name"])
            if item.get("arguments"):
                yield ToolDelta(tool_index, item["arguments"])

    def _end(self, response: Json) -> Iterator[Event]:
        self.complete = True
        stop_reason, raw_reason = response_stop_reason(response)
        yield ChoiceFinished(
            "tools" if stop_reason == "stop" and self._tools else stop_reason, reason=raw_reason
        )
        if response.get("usage") and (usage := extract_usage(OPENAI_RESPONSES, response)):
            yield UsageReported(usage)


class _EventIndexer:
    """Adds the event indexes that llama.cpp omits and OpenAI's clients rely on."""

    def __init__(self) -> None:
        self._sequence_numbers = count()
        self._item_indexes: dict[str, int] = {}
        self._part_counts = Counter[str]()

    def complete(self, body: Json) -> Json:
        """Returns the event with its sequence number, output index and content index."""
        indexes: Json = {"sequence_number": next(self._sequence_numbers)}
        if "response" in body:
            return {**indexes, **body, "response": {"output": [], **body["response"]}}
        if item_id := _item_id(body):
            indexes["output_index"] = self._item_indexes.setdefault(
                item_id, len(self._item_indexes)
            )
            self._part_counts[item_id] += body["type"] == "response.content_part.added"
        if "item_id" in body and "function_call" not in body["type"]:
            indexes["content_index"] = max(self._part_counts[item_id] - 1, 0)
        return {**indexes, **body}


def _item_key(body: Json) -> int | str:
    """Returns an item's output index, or its ID if the server sends no indexes."""
    index: int | None = body.get("output_index")
    return _item_id(body) if index is None else index


def _item_id(body: Json) -> str:
    """Returns the ID of an event's item. llama.cpp's tool calls only have a call ID."""
    item = body.get("item") or {}
    return str(body.get("item_id") or item.get("id") or item.get("call_id") or "")


def _is_streamed(item: Json) -> bool:
    """Returns whether an item's full content is delivered through delta events.

    Delta events do not include encrypted reasoning.
    """
    if item["type"] == "reasoning":
        return not item.get("encrypted_content")
    return item["type"] in ("message", "function_call")


def _normalize_error(body: Json) -> Json:
    """Converts an error event to the error format used by the other schemas."""
    error = body.get("error") or (body.get("response") or {}).get("error") or body
    return {"error": {**error, "type": error.get("code") or error.get("type")}}
