"""The adapter for OpenAI's Chat Completions API, which most model servers support."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from mimetypes import guess_extension
from typing import Any
from urllib.parse import quote, urlsplit

import orjson

from tondo.genai_gateway.citations import parse_citations
from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    OPENAI_CHAT,
    OPENAI_COMPLETIONS,
    Answer,
    ChatRequest,
    Choice,
    EmbeddingAnswer,
    EmbeddingRequest,
    Json,
    Media,
    Message,
    Opaque,
    OutputFormat,
    Part,
    Reasoning,
    Refusal,
    RerankAnswer,
    RerankRequest,
    StopReason,
    Text,
    Tool,
    ToolCall,
    ToolChoice,
    ToolResult,
)
from tondo.genai_gateway.errors import UnreadableAnswer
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
    OPENAI_STOP_REASONS,
    data_url,
    format_tool_choice,
    parse_media,
)
from tondo.genai_gateway.providers.adapter import (
    Adapter,
    BatchLimit,
    Call,
    StreamReader,
    call_id,
    document_name,
    is_encrypted_reasoning,
    is_signed_by_google,
    passthrough_body,
    result_parts,
    strip_signature,
    token_ids_error,
    without_none,
)
from tondo.genai_gateway.providers.failures import failure_from_body
from tondo.genai_gateway.providers.fields import FieldFilter
from tondo.genai_gateway.providers.foreign import ProviderRules, adapt_request
from tondo.genai_gateway.providers.identifiers import IdentifierRule
from tondo.genai_gateway.usage_fields import extract_usage, parse_openai_usage

# The domains of OpenAI and of Azure, which serves the same models.
_AZURE_DOMAINS = (".openai.azure.", ".services.ai.azure.", ".cognitiveservices.azure.")
_OPENAI_DOMAINS = (
    ".openai.com",
    *(name + end for name in _AZURE_DOMAINS for end in ("com", "us", "cn")),
)
_REASONING_FIELD = "reasoning_content"
# Clients know these models' vocabulary, wherever the models are hosted.
_EMBEDDING_MODEL_PREFIX = "text-embedding-"
# OpenAI's reasoning models reject ``max_tokens``, wherever they are hosted.
_REASONING_MODEL = re.compile(r"(?:^|[./])(?:o\d|gpt-[5-9])")
_OPENAI_MODEL = re.compile(r"(?:^|[./])(?:o\d|gpt-\d)")
_RULES = ProviderRules(IdentifierRule(longest=40))
# The tokenizer of Mistral's models checks IDs, also in vLLM.
_MISTRAL_MODEL = re.compile(r"(?i)(?:code|dev|magi|mini|mi|vox)stral|[mp]ixtral")
_MISTRAL_RULES = ProviderRules(IdentifierRule("[A-Za-z0-9]{9}", 9))


PathBuilder = Callable[[str, str], str]
"""A function that maps an operation and a model name to a path relative to the base URL."""
_CALL_FIELDS = {"index", "id", "type", "function"}
_DELTA_FIELDS = {"role", "content", "refusal", "tool_calls", "reasoning_content", "reasoning"}
_DELTA_FIELDS |= {"annotations", "images"}
_MAX_TEXT_LENGTH = 2**31
_EMPTY_VALUES: tuple[object, ...] = (None, "", [], {})


def azure_path_builder(base_url: str, api_version: str) -> PathBuilder:
    """Returns a path builder for an Azure API version, where each model is a deployment.

    The ``v1`` API uses the same paths as OpenAI.
    """
    prefix = "" if base_url.endswith("/v1") else "/deployments/{}"
    query = f"?api-version={quote(api_version)}"
    return lambda operation, model: prefix.format(quote(model, "")) + operation + query


class OpenAIAdapter(Adapter):
    """The adapter for OpenAI and compatible servers: Azure, vLLM, Ollama, Ray Serve LLM and others.

    Args:
        base_url: The server's base URL.
        limit_field: The server's name for the output token limit, if known. OpenAI requires
            ``max_completion_tokens``. For other servers, the default is the name that the client
            used, since they may ignore an unknown name or forward requests to OpenAI.
        key_header: The API key header (``api-key`` for Azure).
        build_path: Builds model-specific request paths.
        accepts_token_ids: Whether to accept token IDs as embedding input. This is safe only if
            clients know the model's vocabulary.
        accepts_top_k: Whether the server is known to have ``top_k``, which OpenAI lacks.
    """

    schema = OPENAI_CHAT
    name = "OpenAI chat"

    def __init__(
        self,
        base_url: str = "",
        limit_field: str = "",
        key_header: str = "authorization",
        build_path: PathBuilder | None = None,
        accepts_token_ids: bool = False,
        accepts_top_k: bool = False,
    ) -> None:
        # Reasoning from earlier turns is sent only to servers other than OpenAI and Azure.
        self._host = urlsplit(base_url).hostname or ""
        self._is_openai_host = self._host.endswith(_OPENAI_DOMAINS)
        self._limit_field = limit_field or (
            "max_completion_tokens" if self._is_openai_host else "max_tokens"
        )
        self._use_client_limit_field = not (self._is_openai_host or limit_field)
        self._accepts_token_ids = accepts_token_ids or self._is_openai_host
        self._accepts_top_k = accepts_top_k
        self._key_header = key_header
        self._address = build_path or (lambda operation, _: operation)

    def headers(self, secret: str) -> dict[str, str]:
        if not secret:
            return {}
        is_bearer = self._key_header == "authorization"
        return {self._key_header: f"Bearer {secret}" if is_bearer else secret}

    def chat(self, request: ChatRequest, model: str) -> Call:
        if request.schema == OPENAI_COMPLETIONS and request.document:
            return self._build_completion_call(request, model)
        return self._build_chat_call(request, model)

    def _build_completion_call(self, request: ChatRequest, model: str) -> Call:
        """Builds a completion call, with a fallback for chat-only servers and models."""
        limit = {} if request.max_tokens is None else {"max_tokens": request.max_tokens}
        document = {**request.document, "model": model, **limit}
        if request.stream:
            options = document.get("stream_options") or {}
            document["stream_options"] = {**options, "include_usage": True}
        fallback = self._build_chat_call(request, model) if not request.extra else None
        path = self._address("/completions", model)
        return Call(path, document, schema=OPENAI_COMPLETIONS, instead=fallback)

    def _build_chat_call(self, request: ChatRequest, model: str) -> Call:
        path = self._address("/chat/completions", model)
        source = OPENAI_CHAT if request.schema == OPENAI_COMPLETIONS else request.schema
        field_filter = FieldFilter(source, OPENAI_CHAT, self.name)
        rules = _MISTRAL_RULES if _MISTRAL_MODEL.search(model) else _RULES
        top_k = request.top_k
        if top_k is not None and self._accepts_top_k:  # the table refuses it
            request = replace(request, top_k=None)
        client_names: dict[str, str] = {}
        # Other servers may accept more than OpenAI does, such as IDs that contain a signature.
        is_lenient = (
            rules is _RULES and not self._is_openai_host and not _OPENAI_MODEL.search(model)
        )
        if not (is_lenient and field_filter.same_schema):
            request, client_names = adapt_request(request, field_filter, rules)
        document = passthrough_body(request, OPENAI_CHAT, self._is_from_other_provider)
        if document is not None:
            return Call(path, self._patch_request(document, request, model))
        messages = map(
            _strip_signatures if self._is_openai_host else _move_reasoning_to_field,
            request.messages,
        )
        body: Json = {
            **field_filter.extra(request.extra),
            "model": model,
            "messages": [
                data for message in messages for data in _to_openai_messages(message, field_filter)
            ],
            **self._encode_settings(request, field_filter),
            **without_none({self._default_limit_field(model): request.max_tokens, "top_k": top_k}),
        }
        if request.stream:
            body |= {"stream": True, "stream_options": {"include_usage": True}}
        return Call(path, body, ignored=field_filter.ignored_fields, client_names=client_names)

    def _default_limit_field(self, model: str) -> str:
        if self._use_client_limit_field and _REASONING_MODEL.search(model):
            return "max_completion_tokens"
        return self._limit_field

    def _is_from_other_provider(self, part: Part) -> bool:
        """Returns whether a part was signed or encrypted by another provider.

        Google also offers this API, so its signatures count as foreign only for OpenAI and Azure.
        """
        if isinstance(part, Opaque):
            return part.schema != OPENAI_CHAT
        if isinstance(part, ToolCall):
            return self._is_openai_host and is_signed_by_google(part)
        return isinstance(part, Reasoning) and bool(part.signature)

    def _patch_request(self, document: Json, request: ChatRequest, model: str) -> Json:
        """Sets the upstream model name and output token limit in the client's request body."""
        field = self._default_limit_field(model)
        for name in ("max_tokens", "max_completion_tokens"):
            if document.pop(name, None) is not None and self._use_client_limit_field:
                field = name
        document["model"] = model
        if request.max_tokens is not None:
            document[field] = request.max_tokens
        if request.stream:
            options = document.get("stream_options") or {}
            document["stream_options"] = {**options, "include_usage": True}
        return document

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        if body.get("error"):
            raise failure_from_body(body)
        choices = tuple(_parse_choice(data) for data in body.get("choices") or ())
        if not choices:
            raise UnreadableAnswer("the upstream's response is empty")
        # Clients need an ID to reply to a tool call. If one is missing, the response is rebuilt.
        has_ids = all(
            call.get("id")
            for data in body["choices"]
            for call in _tool_calls(_choice_message(data))
        )
        return Answer(
            id=str(body.get("id") or ""),
            model=str(body.get("model") or ""),
            created_s=int(body.get("created") or 0),
            choices=choices,
            usage=extract_usage(OPENAI_CHAT, body) if body.get("usage") else None,
            schema=OPENAI_CHAT if "message" in body["choices"][0] else OPENAI_COMPLETIONS,
            document=body if has_ids else EMPTY_MAPPING,
        )

    def reader(self, request: ChatRequest) -> StreamReader:
        return OpenAIReader(request.choices)

    def embed(self, request: EmbeddingRequest, model: str) -> Call:
        accepts_tokens = self._accepts_token_ids or model.startswith(_EMBEDDING_MODEL_PREFIX)
        if not accepts_tokens and any(isinstance(text, list) for text in request.inputs):
            raise token_ids_error(model)
        settings: Json = {
            "dimensions": request.dimensions,
            "encoding_format": "base64" if request.base64 else None,
            "user": request.user or None,
        }
        body = {**request.extra, "model": model, "input": list(request.inputs)}
        return Call(self._address("/embeddings", model), body | without_none(settings))

    def batch_limit(self, model: str) -> BatchLimit:
        if self._host.endswith(".googleapis.com") or "gemini-embedding" in model:
            return BatchLimit(inputs=100)
        return BatchLimit(inputs=2_048, tokens=300_000)

    def embedding(self, body: Json) -> EmbeddingAnswer:
        rows = sorted(body["data"], key=lambda row: row["index"])
        vectors = tuple(row["embedding"] for row in rows)
        usage = parse_openai_usage(body.get("usage") or {})
        return EmbeddingAnswer(body.get("model", ""), vectors, usage)

    def rerank(self, request: RerankRequest, model: str) -> Call:
        query, *documents = request.inputs
        body = {**request.extra, "model": model, "query": query, "documents": documents}
        return Call(self._address("/rerank", model), body)

    def ranking(self, body: Json) -> RerankAnswer:
        results = sorted(body["results"], key=lambda result: result["index"])
        if [result["index"] for result in results] != list(range(len(results))):
            raise UnreadableAnswer("the upstream returned invalid document indexes")
        scores = tuple(float(result["relevance_score"]) for result in results)
        return RerankAnswer(
            body.get("model", ""), scores, parse_openai_usage(body.get("usage") or {})
        )

    def _encode_settings(self, request: ChatRequest, field_filter: FieldFilter) -> Json:
        settings: Json = {
            "temperature": request.temperature,
            "top_p": request.top_p,
            "seed": request.seed,
            "stop": list(request.stop) or None,
            "n": request.choices if request.choices > 1 else None,
            "reasoning_effort": request.effort,
            "response_format": _encode_response_format(request.output),
            "user": request.user or None,
            "metadata": dict(field_filter.extra(request.metadata)) or None,
            "tools": [_encode_tool(tool, field_filter) for tool in request.tools] or None,
            "tool_choice": _encode_tool_choice(request.tool_choice),
            "parallel_tool_calls": request.parallel_tools,
        }
        return without_none(settings)


def _strip_signatures(message: Message) -> Message:
    """Returns the message without Google's signatures, which OpenAI rejects."""
    if not any(map(is_signed_by_google, message.parts)):
        return message
    parts = tuple(
        replace(p, extra=strip_signature(p.extra)) if isinstance(p, ToolCall) else p
        for p in message.parts
    )
    return replace(message, parts=parts)


def _move_reasoning_to_field(message: Message) -> Message:
    """Moves a message's unsigned reasoning to the ``reasoning_content`` field.

    Signed reasoning can only be read by the provider that signed it.
    """
    text = "".join(p.text for p in message.parts if isinstance(p, Reasoning) and not p.signature)
    if not text:
        return message
    parts = tuple(p for p in message.parts if not isinstance(p, Reasoning) or p.signature)
    return replace(message, parts=parts, extra={**message.extra, _REASONING_FIELD: text})


def _to_openai_messages(message: Message, field_filter: FieldFilter) -> list[Json]:
    """Converts a message to OpenAI's format. Tool results come first, as separate messages."""
    results = [
        _encode_tool_result(part, field_filter)
        for part in message.parts
        if isinstance(part, ToolResult)
    ]
    other_parts = tuple(part for part in message.parts if not isinstance(part, ToolResult))
    extra = dict(message.extra)
    reasoning = {_REASONING_FIELD: extra.pop(_REASONING_FIELD)} if _REASONING_FIELD in extra else {}
    extra = {**field_filter.extra(extra), **reasoning}
    if results:
        results[-1] |= extra
        return [
            *results,
            *([_encode_message(message.role, other_parts, field_filter)] if other_parts else []),
        ]
    return [{**extra, **_encode_message(message.role, other_parts, field_filter)}]


def _encode_tool_result(result: ToolResult, field_filter: FieldFilter) -> Json:
    content = _encode_content(result_parts(result), field_filter)
    return {"role": "tool", "tool_call_id": result.call_id, "content": content}


def _encode_message(role: str, parts: tuple[Part, ...], field_filter: FieldFilter) -> Json:
    if role != "assistant":
        return {"role": role, "content": _encode_content(parts, field_filter)}
    has_reasoning = any(
        isinstance(part, Reasoning) or is_encrypted_reasoning(part) for part in parts
    )
    field_filter.ignore("reasoning", has_reasoning)
    calls = [part for part in parts if isinstance(part, ToolCall)]
    refusal = "".join(part.text for part in parts if isinstance(part, Refusal))
    other_parts = [
        p
        for p in parts
        if not (isinstance(p, (ToolCall, Refusal, Reasoning)) or is_encrypted_reasoning(p))
    ]
    images = [_encode_media(p, field_filter) for p in other_parts if isinstance(p, Media)]
    other_parts = [p for p in other_parts if not isinstance(p, Media)]
    custom_calls = [
        p.data for p in other_parts if isinstance(p, Opaque) and p.data.get("type") == "custom"
    ]
    content = tuple(
        p for p in other_parts if not (isinstance(p, Opaque) and p.data in custom_calls)
    )
    message: Json = {
        "role": "assistant",
        "content": _encode_content(content, field_filter) if content else None,
    }
    if refusal:
        message["refusal"] = refusal
    if images:
        message["images"] = images
    if calls or custom_calls:
        message["tool_calls"] = [
            *(_encode_tool_call(c, field_filter) for c in calls),
            *custom_calls,
        ]
    return message


def _encode_tool_call(call: ToolCall, field_filter: FieldFilter) -> Json:
    # Google's servers sign their tool calls in this field, and require the signature back.
    signature = {name: call.extra[name] for name in ("extra_content",) if name in call.extra}
    return {
        **field_filter.extra(strip_signature(call.extra)),
        **signature,
        "id": call.id,
        "type": "function",
        "function": {"name": call.name, "arguments": call.arguments},
    }


def _encode_content(parts: tuple[Part, ...], field_filter: FieldFilter) -> str | list[Json]:
    """Converts parts to content blocks, or to a string if there is only one plain text part."""
    blocks = [_encode_part(part, field_filter) for part in parts]
    if not blocks:
        return ""
    if len(blocks) == 1 and blocks[0].keys() == {"type", "text"}:
        text: str = blocks[0]["text"]
        return text
    return blocks


def _encode_part(part: Part, field_filter: FieldFilter) -> Json:
    if isinstance(part, Text):
        return {**field_filter.extra(part.extra), "type": "text", "text": part.text}
    if isinstance(part, Refusal):
        return {"type": "refusal", "refusal": part.text}
    if isinstance(part, Media):
        return _encode_media(part, field_filter)
    if isinstance(part, Opaque) and part.schema == OPENAI_CHAT:
        return part.data
    kind = part.data.get("type", "part") if isinstance(part, Opaque) else type(part).__name__
    raise field_filter.unsupported_error(str(kind))


def _encode_media(media: Media, field_filter: FieldFilter) -> Json:
    extra, detail = dict(field_filter.extra(media.extra)), media.extra.get("detail")
    extra.pop("detail", None), extra.pop("filename", None)
    if media.kind == "image":
        options = {"detail": detail} if detail else {}
        image = {**extra.pop("image_url", {}), **options, "url": data_url(media)}
        return {**extra, "type": "image_url", "image_url": image}
    if media.kind == "audio" and media.data:
        audio_format = media.media_type.removeprefix("audio/")
        audio = {"data": media.data, "format": audio_format}
        return {**extra, "type": "input_audio", "input_audio": audio}
    if media.kind == "document" and media.data:
        return {**extra, "type": "file", "file": encode_file(media)}
    raise field_filter.unsupported_error(f"a {media.kind} by URL")


def encode_file(media: Media) -> Json:
    """Converts an inline document to the fields that both of OpenAI's APIs use."""
    extension = guess_extension(media.media_type) or ""
    name = media.extra.get("filename") or (document_name(media) or "document") + extension
    return {"filename": name, "file_data": data_url(media)}


def _encode_tool(tool: Tool | Opaque, field_filter: FieldFilter) -> Json:
    if isinstance(tool, Opaque):
        return field_filter.native(tool)
    function: Json = {**field_filter.extra(tool.extra), "name": tool.name}
    if tool.description:
        function["description"] = tool.description
    if tool.parameters:
        function["parameters"] = tool.parameters
    if tool.strict is not None:
        function["strict"] = tool.strict
    return {"type": "function", "function": function}


def _encode_tool_choice(choice: ToolChoice | None) -> str | Json | None:
    if choice is not None and choice.mode == "one":
        return {"type": "function", "function": {"name": choice.name}}
    return format_tool_choice(choice)


def encode_output_format(output: OutputFormat) -> Json:
    """Converts an output format to the fields that both of OpenAI's APIs use."""
    if output.kind == "json":
        return {"type": "json_object"}
    data: Json = {"type": "json_schema", "name": output.name, "schema": dict(output.schema)}
    if output.strict is not None:
        data["strict"] = output.strict
    if output.description:
        data["description"] = output.description
    return data


def _encode_response_format(output: OutputFormat | None) -> Json | None:
    if output is None:
        return None
    data = encode_output_format(output)
    return data if output.kind == "json" else {"type": data.pop("type"), "json_schema": data}


def _parse_choice(data: Json) -> Choice:
    reason = str(data.get("finish_reason") or "stop")
    parts = tuple(_parse_parts(_choice_message(data)))
    return Choice(parts, *_parse_stop(reason, data), reason=reason)


def _parse_stop(reason: str, choice: Json) -> tuple[StopReason, str]:
    """Returns why a choice ended, with the stop sequence if the server names it, as vLLM does."""
    sequence = choice.get("stop_reason")
    if reason == "stop" and sequence and isinstance(sequence, str):
        return "stop_sequence", sequence
    return OPENAI_STOP_REASONS.get(reason, "other"), ""


def _choice_message(choice: Json) -> Json:
    """Returns a choice's message, wrapping the plain text of a legacy completion."""
    message: Json = choice["message"] if "message" in choice else {"content": choice["text"]}
    return message


def _tool_calls(message: Json) -> list[Json]:
    return message.get("tool_calls") or []


def _parse_parts(message: Json) -> Iterator[Part]:
    reasoning = message.get("reasoning_content") or message.get("reasoning")
    if reasoning and isinstance(reasoning, str):
        yield Reasoning(reasoning)
    content, annotations = message.get("content"), message.get("annotations")
    if annotations and isinstance(content, str) and content:
        yield Text(content, {"annotations": annotations})
    else:
        yield from _read_content(content)
    yield from _read_images(message)
    if message.get("refusal"):
        yield Refusal(message["refusal"])
    for call in _tool_calls(message):
        yield _read_tool_call(call)


def _read_images(message: Json) -> Iterator[Media]:
    """Parses the field in which OpenRouter and LiteLLM return generated images."""
    for image in message.get("images") or ():
        yield parse_media("image", image["image_url"]["url"])


def _read_content(content: Any) -> Iterator[Part]:
    """Parses message content, which is a string or a list of text and reasoning blocks."""
    if isinstance(content, str) and content:
        yield Text(content)
    for part in content if isinstance(content, list) else ():
        kind = part["type"]
        if kind == "text":
            yield Text(part["text"])
        elif kind == "thinking":
            reasoning = part["thinking"]
            chunks = reasoning if isinstance(reasoning, list) else [{"text": reasoning}]
            yield Reasoning("".join(chunk.get("text", "") for chunk in chunks))
        else:
            yield Opaque(OPENAI_CHAT, part)


def _read_tool_call(call: Json) -> Part:
    if call.get("function") is None and call.get("type", "function") != "function":
        return Opaque(OPENAI_CHAT, call)
    function = call["function"]
    tool_call_id, extra = call_id(call.get("id")), _omit_keys(call, _CALL_FIELDS) or EMPTY_MAPPING
    return ToolCall(tool_call_id, function["name"], function.get("arguments") or "", extra)


def _omit_keys(data: Json, names: set[str]) -> Json:
    return {name: value for name, value in data.items() if name not in names}


class OpenAIReader(StreamReader):
    """Parses a chat completion stream, which is complete once every choice has finished."""

    def __init__(self, choice_count: int = 1) -> None:
        self._choices = choice_count
        self._finished: set[int] = set()
        self._started = False
        self._used: dict[int, set[int]] = {}
        self._is_chunk_patched = False
        self._tools: dict[tuple[int, int], tuple[int, str]] = {}

    def feed(self, event: bytes, data: bytes) -> list[Event]:
        self.amended = b""
        if data == b"[DONE]":
            return []
        chunk = orjson.loads(data)
        if chunk.get("error"):
            raise failure_from_body(chunk)
        events: list[Event] = []
        if not self._started:
            self._started = True
            events.append(_start_event(chunk))
        for choice in chunk.get("choices") or ():
            self._parse_choice_delta(choice, events)
        if self._is_chunk_patched:
            self._is_chunk_patched, self.amended = False, orjson.dumps(chunk)
        if chunk.get("usage") and (usage := extract_usage(OPENAI_CHAT, chunk)):
            events.append(UsageReported(usage))
        return events

    def _parse_choice_delta(self, choice: Json, events: list[Event]) -> None:
        choice_index: int = choice.get("index") or 0
        delta = choice.get("delta") or {"content": choice.get("text")}
        text = delta.get("content")
        if isinstance(text, list):
            events += _content_deltas(text, choice_index)
        elif text:
            events.append(TextDelta(text, choice_index))
        if len(delta) > (1 if text else 0):
            events += self._non_text_events(delta, choice_index)
        reason = choice.get("finish_reason")
        if reason and choice_index not in self._finished:
            self._finished.add(choice_index)
            self.complete = len(self._finished) >= self._choices
            stop, sequence = _parse_stop(reason, choice)
            events.append(ChoiceFinished(stop, choice_index, sequence, str(reason)))

    def _non_text_events(self, delta: Json, choice_index: int) -> Iterator[Event]:
        reasoning = delta.get("reasoning_content") or delta.get("reasoning")
        if reasoning and isinstance(reasoning, str):
            yield ReasoningDelta(reasoning, choice_index)
        if delta.get("refusal"):
            yield RefusalDelta(delta["refusal"], choice_index)
        for image in _read_images(delta):
            yield MediaGenerated(image, choice_index)
        for call in delta.get("tool_calls") or ():
            yield from self._parse_tool_delta(call, choice_index)
        citations = (
            tuple(parse_citations(delta, _MAX_TEXT_LENGTH)) if delta.get("annotations") else ()
        )
        if citations:
            yield CitationEvent(citations, choice_index)
        unknown_fields = {
            k: v for k, v in delta.items() if k not in _DELTA_FIELDS and v not in _EMPTY_VALUES
        }
        if unknown_fields:
            yield UnknownEvent(OPENAI_CHAT, unknown_fields, choice_index)

    def _parse_tool_delta(self, call: Json, choice_index: int) -> Iterator[Event]:
        key = choice_index, call.get("index") or 0
        function: dict[str, Any] = call.get("function") or {}
        index, latest_id = self._tools.get(key, (0, ""))
        tool_call_id, name = call.get("id"), function.get("name")
        # Some servers give all parallel calls the same index.
        is_new = key not in self._tools or (name and tool_call_id and tool_call_id != latest_id)
        if not function and is_new:
            # A type of call that exists only in this schema.
            yield UnknownEvent(OPENAI_CHAT, {"tool_calls": [call]}, choice_index)
            return
        if is_new:
            used_indexes, tool_call_id = (
                self._used.setdefault(choice_index, set()),
                call_id(tool_call_id),
            )
            index = max(used_indexes) + 1 if key[1] in used_indexes else key[1]
            used_indexes.add(index)
            self._tools[key] = index, tool_call_id
            self._patch_tool_call(call, "id", tool_call_id)
            extra = _omit_keys(call, _CALL_FIELDS) or EMPTY_MAPPING
            yield ToolStarted(index, tool_call_id, function["name"], choice_index, extra)
        self._patch_tool_call(call, "index", index)
        if function.get("arguments"):
            yield ToolDelta(index, function["arguments"], choice_index)

    def _patch_tool_call(self, call: Json, name: str, value: object) -> None:
        """Sets a tool call's ID or index so that clients can tell calls apart."""
        if call.get(name) != value:
            call[name], self._is_chunk_patched = value, True


def _content_deltas(content: list[Json], choice_index: int) -> Iterator[Event]:
    for part in _read_content(content):
        if isinstance(part, Text):
            yield TextDelta(part.text, choice_index)
        elif isinstance(part, Reasoning):
            yield ReasoningDelta(part.text, choice_index)
        elif isinstance(part, Opaque):
            yield UnknownEvent(OPENAI_CHAT, {"content": [part.data]}, choice_index)


def _start_event(chunk: Json) -> StreamStarted:
    created = int(chunk.get("created") or 0)
    return StreamStarted(str(chunk.get("id") or ""), str(chunk.get("model") or ""), created)
