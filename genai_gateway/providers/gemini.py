"""The Gemini adapter: builds requests and parses complete and streamed responses."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from urllib.parse import quote

import orjson

from tondo.genai_gateway.citations import strip_citations
from tondo.genai_gateway.conversation import (
    GEMINI,
    NOTHING,
    Answer,
    ChatRequest,
    Choice,
    EmbeddingAnswer,
    EmbeddingRequest,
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
    Usage,
)
from tondo.genai_gateway.errors import CannotTranslate, UnreadableAnswer
from tondo.genai_gateway.events import (
    Event,
    Finished,
    ReasoningDelta,
    Started,
    TextDelta,
    ToolDelta,
    ToolStarted,
    UsageReported,
)
from tondo.genai_gateway.providers.adapter import (
    Adapter,
    Call,
    FieldFilter,
    StreamReader,
    call_id,
    call_input,
    split,
    without_none,
)
from tondo.genai_gateway.providers.failures import failure_from_body
from tondo.genai_gateway.reading import read_token_count
from tondo.genai_gateway.usage_words import gemini_usage

# Since Gemini 3, models reject a tool call without the signature that they gave it. This is
# Google's official value for the calls of other models, which have none.
_PLACEHOLDER_SIGNATURE = "skip_thought_signature_validator"
# Tokens for reasoning by effort, as Google's own OpenAI-compatible servers translate it.
_BUDGETS = {"none": 0, "minimal": 1_024, "low": 1_024, "medium": 8_192, "high": 24_576}
_MODES = {"auto": "AUTO", "any": "ANY", "none": "NONE", "one": "ANY"}
_STOP_REASONS: dict[object, StopReason] = {
    None: "stop",
    "STOP": "stop",
    "MAX_TOKENS": "length",
    "SAFETY": "filter",
    "RECITATION": "filter",
    "BLOCKLIST": "filter",
    "PROHIBITED_CONTENT": "filter",
    "SPII": "filter",
    "IMAGE_SAFETY": "filter",
    "IMAGE_PROHIBITED_CONTENT": "filter",
    "IMAGE_RECITATION": "filter",
}


class GeminiAdapter(Adapter):
    """Gemini's ``generateContent`` and embedding APIs. ``folder`` is the model path prefix."""

    schema = GEMINI
    name = "Gemini"
    folder = "/v1beta/models"

    def headers(self, secret: str) -> dict[str, str]:
        return {"x-goog-api-key": secret} if secret else {}

    def chat(self, request: ChatRequest, model: str) -> Call:
        refusals = FieldFilter(self.name)
        refusals.extra(request.extra)
        refusals.ignore("user", request.user)
        refusals.ignore("metadata", bool(request.metadata))
        refusals.refuse("parallel_tool_calls", request.parallel_tools is False)
        system_messages, rest = split(request.messages)
        system = tuple(part for message in system_messages for part in message.parts)
        # Gemini has no mid-conversation system messages, so they are sent as user messages.
        refusals.ignore("system role", any(m.role in ("system", "developer") for m in rest))
        writer = _ContentWriter(refusals)
        body: Json = {"contents": writer.contents(rest)}
        if system:
            body["systemInstruction"] = {"parts": writer.parts(system)}
        body |= _tools(request, refusals)
        settings = _settings(request)
        if settings:
            body["generationConfig"] = settings
        verb = "streamGenerateContent?alt=sse" if request.stream else "generateContent"
        return Call(f"{self.folder}/{model}:{verb}", body, ignored=refusals.ignored)

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        if body.get("error"):
            raise failure_from_body(body)
        choices = tuple(_choice(data) for data in body.get("candidates") or ())
        if not choices and (body.get("promptFeedback") or {}).get("blockReason"):
            choices = (Choice((), "filter"),)
        if not choices:
            raise UnreadableAnswer("the upstream's response is empty")
        usage = gemini_usage(body.get("usageMetadata") or {})
        id_, model = str(body.get("responseId") or ""), str(body.get("modelVersion") or "")
        return Answer(id_, model, 0, choices, usage, GEMINI)

    def reader(self, request: ChatRequest) -> GeminiReader:
        return GeminiReader(request.choices)

    def embed(self, request: EmbeddingRequest, model: str) -> Call:
        settings: Json = {"model": f"models/{model}"}
        if request.dimensions is not None:
            settings["outputDimensionality"] = request.dimensions
        calls = [{**settings, "content": {"parts": [{"text": t}]}} for t in self.texts(request)]
        return Call(f"{self.folder}/{model}:batchEmbedContents", {"requests": calls})

    def texts(self, request: EmbeddingRequest) -> list[str]:
        """Returns the strings to embed. Raises CannotTranslate for token IDs or unknown fields."""
        refusals = FieldFilter(self.name)
        refusals.extra(request.extra)
        texts = [text for text in request.inputs if isinstance(text, str)]
        refusals.refuse("token numbers", len(texts) < len(request.inputs))
        return texts

    def embedding(self, body: Json) -> EmbeddingAnswer:
        # This schema reports no usage for embeddings.
        return EmbeddingAnswer("", tuple(row["values"] for row in body["embeddings"]), Usage())


class _ContentWriter:
    """Converts messages to Gemini's ``contents``.

    Clients may reuse the id of a tool call, so a result belongs to the last call with its id.
    ``_calls`` has the number and the name of each call.
    """

    def __init__(self, refusals: FieldFilter) -> None:
        self._refusals = refusals
        self._calls: dict[str, tuple[int, str]] = {}

    def contents(self, messages: list[Message]) -> list[Json]:
        """The turns; consecutive messages of the same role are merged."""
        contents: list[Json] = []
        for is_model, group in groupby(messages, lambda message: message.role == "assistant"):
            turns = list(group)
            for message in turns:
                self._refusals.extra(message.extra)
            parts = tuple(part for message in turns for part in message.parts)
            role = "model" if is_model else "user"
            contents.append({"role": role, "parts": self.parts(self._sort_results(parts))})
        return contents

    def parts(self, parts: tuple[Part, ...]) -> list[Json]:
        """The parts of a turn."""
        return [data for part in parts if (data := self._part(part)) is not None]

    def _sort_results(self, parts: tuple[Part, ...]) -> tuple[Part, ...]:
        """Sorts tool results into call order, because some models match them by position."""
        results = [part for part in parts if isinstance(part, ToolResult)]
        if len(results) < 2:
            return parts
        ordered = iter(sorted(results, key=lambda r: self._calls.get(r.call_id, (0, ""))[0]))
        return tuple(next(ordered) if isinstance(part, ToolResult) else part for part in parts)

    def _part(self, part: Part) -> Json | None:
        if isinstance(part, Text):
            self._refusals.extra(strip_citations(part.extra))
            return {"text": part.text}
        if isinstance(part, Refusal):
            return {"text": part.text}
        if isinstance(part, Reasoning):
            self._refusals.ignore("reasoning", part)
            return None
        if isinstance(part, ToolCall):
            self._calls[part.id] = len(self._calls) + 1, part.name
            call = {"id": part.id, "name": part.name, "args": call_input(part)}
            return {
                "functionCall": call,
                "thoughtSignature": signature_of(part) or _PLACEHOLDER_SIGNATURE,
            }
        if isinstance(part, ToolResult):
            return self._result(part)
        if isinstance(part, Media):
            return self._media(part)
        self._refusals.opaque(part)
        return None

    def _result(self, result: ToolResult) -> Json:
        _, name = self._calls.get(result.call_id, (0, ""))
        if not name:
            raise CannotTranslate(
                f"the tool result {result.call_id} has no matching call before it",
                "Send the whole conversation.",
            )
        if any(not isinstance(part, Text) for part in result.parts):
            raise self._refusals.unsupported("a tool result that is not text")
        text = "".join(part.text for part in result.parts if isinstance(part, Text))
        response = {"error": text} if result.failed else {"result": text}
        return {"functionResponse": {"id": result.call_id, "name": name, "response": response}}

    def _media(self, media: Media) -> Json:
        if not media.data:
            raise self._refusals.unsupported(f"{media.kind} by URL")
        rest = dict(media.extra)
        for name in ("detail", "filename"):
            self._refusals.ignore(name, rest.pop(name, None))
        self._refusals.extra(rest)
        return {"inlineData": {"mimeType": media.media_type, "data": media.data}}


def signature_of(call: ToolCall) -> str:
    """Returns a tool call's Gemini signature, or an empty string if it has none."""
    google = call.extra.get("extra_content", {})
    google = google.get("google", {}) if isinstance(google, dict) else {}
    return str(google.get("thought_signature") or "") if isinstance(google, dict) else ""


def _tools(request: ChatRequest, refusals: FieldFilter) -> Json:
    if not request.tools:
        return {}
    functions = [_function(tool, refusals) for tool in request.tools]
    body: Json = {"tools": [{"functionDeclarations": functions}]}
    choice = request.tool_choice
    if choice is not None:
        config: Json = {"mode": _MODES[choice.mode]}
        if choice.mode == "one":
            config["allowedFunctionNames"] = [choice.name]
        body["toolConfig"] = {"functionCallingConfig": config}
    return body


def _function(tool: Tool | Opaque, refusals: FieldFilter) -> Json:
    if isinstance(tool, Opaque):
        return refusals.tool(tool)
    refusals.extra(tool.extra)
    data: Json = {"name": tool.name, "description": tool.description}
    return {**data, "parametersJsonSchema": dict(tool.parameters)} if tool.parameters else data


def _settings(request: ChatRequest) -> Json:
    output, budget = request.output, request.thinking_budget
    if budget is None and request.effort is not None:
        budget = _BUDGETS.get(request.effort, _BUDGETS["high"])
    settings: Json = {
        "maxOutputTokens": request.max_tokens,
        "temperature": request.temperature,
        "topP": request.top_p,
        "topK": request.top_k,
        "seed": request.seed,
        "stopSequences": list(request.stop) or None,
        "candidateCount": request.choices if request.choices > 1 else None,
        "responseMimeType": "application/json" if output else None,
        "responseJsonSchema": dict(output.schema) if output and output.kind == "schema" else None,
        "thinkingConfig": {"thinkingBudget": budget} if budget is not None else None,
    }
    return without_none(settings)


def _choice(data: Json) -> Choice:
    parts: list[Part] = []
    for part in (data.get("content") or {}).get("parts") or ():
        if "functionCall" in part:
            call = part["functionCall"]
            arguments = orjson.dumps(call.get("args") or {}).decode()
            id_, extra = call_id(call.get("id")), signature_field(part)
            parts.append(ToolCall(id_, call["name"], arguments, extra))
        elif part.get("text"):
            parts.append(Reasoning(part["text"]) if part.get("thought") else Text(part["text"]))
    reason = data.get("finishReason")
    stop = stop_of(reason, any(isinstance(part, ToolCall) for part in parts))
    return Choice(tuple(parts), stop, reason=str(reason or ""))


def stop_of(reason: object, has_tool_calls: bool) -> StopReason:
    """Maps a Gemini finish reason to a stop reason. Gemini has no finish reason for tool calls."""
    stop = _STOP_REASONS.get(reason, "other")
    return "tools" if has_tool_calls and stop == "stop" else stop


def signature_field(part: Json) -> Extra:
    """Returns a tool call's signature in the field used by Google's OpenAI-compatible API.

    Clients return it with the call.
    """
    signature = part.get("thoughtSignature")
    if not signature:
        return NOTHING
    return {"extra_content": {"google": {"thought_signature": signature}}}


class GeminiReader(StreamReader):
    """Parses a streamed response, which is complete once every choice has a finish reason."""

    def __init__(self, choices: int = 1) -> None:
        self._choices = choices
        self._finished: set[int] = set()
        self._started = False
        self._tools: dict[int, int] = {}

    def feed(self, event: bytes, data: bytes) -> Iterator[Event]:
        body = orjson.loads(data)
        if body.get("error"):
            raise failure_from_body(body)
        if not self._started:
            self._started = True
            yield Started(str(body.get("responseId") or ""), str(body.get("modelVersion") or ""), 0)
        if (body.get("promptFeedback") or {}).get("blockReason"):
            self._finished, self.complete = set(range(self._choices)), True
            yield Finished("filter")
        for candidate in body.get("candidates") or ():
            yield from self._candidate(candidate)
        if body.get("usageMetadata"):
            yield UsageReported(gemini_usage(body["usageMetadata"]))

    def _candidate(self, candidate: Json) -> Iterator[Event]:
        number: int = candidate.get("index") or 0
        for part in (candidate.get("content") or {}).get("parts") or ():
            if "functionCall" in part:
                yield from self._call(part, number)
            elif part.get("text"):
                text = part["text"]
                thought = part.get("thought")
                yield ReasoningDelta(text, number) if thought else TextDelta(text, number)
        reason = candidate.get("finishReason")
        if reason and number not in self._finished:
            self._finished.add(number)
            self.complete = len(self._finished) >= self._choices
            stop = stop_of(reason, bool(self._tools.get(number)))
            yield Finished(stop, number, reason=str(reason))

    def _call(self, part: Json, number: int) -> Iterator[Event]:
        call = part["functionCall"]
        index = self._tools[number] = self._tools.get(number, 0) + 1
        id_ = call_id(call.get("id"))
        yield ToolStarted(index - 1, id_, call["name"], number, signature_field(part))
        yield ToolDelta(index - 1, orjson.dumps(call.get("args") or {}).decode(), number)


class VertexGemini(GeminiAdapter):
    """Gemini and embedding models on Vertex AI, below ``…/publishers/google/models``."""

    folder = ""

    def embed(self, request: EmbeddingRequest, model: str) -> Call:
        texts = self.texts(request)
        body: Json = {"instances": [{"content": text} for text in texts]}
        if request.dimensions is not None:
            body["parameters"] = {"outputDimensionality": request.dimensions}
        return Call(f"/{quote(model)}:predict", body)

    def embedding(self, body: Json) -> EmbeddingAnswer:
        rows = [row["embeddings"] for row in body["predictions"]]
        tokens = sum(read_token_count(row, "statistics", "token_count") for row in rows)
        return EmbeddingAnswer("", tuple(row["values"] for row in rows), Usage(tokens))
