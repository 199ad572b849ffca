"""The provider-independent representation of requests and responses.

Surfaces parse requests into it and serialize responses from it; providers do the opposite.
``extra`` holds fields specific to the request's ``schema``. Providers with that schema forward them
unchanged; others reject them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

Json = dict[str, Any]
Extra = Mapping[str, Any]


class _EmptyMapping(dict[str, Any]):
    """An immutable empty mapping. It is hashable, as defaults in dataclasses must be."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return 0

    def __setitem__(self, name: str, value: object) -> None:
        raise TypeError("the empty mapping cannot be changed")


NOTHING: Extra = _EmptyMapping()

OPENAI_CHAT = "openai-chat"
OPENAI_COMPLETIONS = "openai-completions"
OPENAI_RESPONSES = "openai-responses"
OPENAI_EMBEDDINGS = "openai-embeddings"
RERANK = "rerank"
ANTHROPIC = "anthropic"
GEMINI = "gemini"
CONVERSE = "converse"

Role = Literal["system", "developer", "user", "assistant", "tool"]
StopReason = Literal["stop", "length", "tools", "filter", "stop_sequence", "pause", "other"]


@dataclass(frozen=True, slots=True)
class Text:
    """A piece of text."""

    text: str
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class Media:
    """An image, an audio clip or a document, by URL or as base64 ``data`` of a ``media_type``."""

    kind: Literal["image", "audio", "document"]
    url: str = ""
    media_type: str = ""
    data: str = ""
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class ToolCall:
    """A tool call by the model; ``arguments`` is JSON text as the model wrote it."""

    id: str
    name: str
    arguments: str
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class ToolResult:
    """The result of a tool call."""

    call_id: str
    parts: tuple[Part, ...]
    failed: bool = False
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class Reasoning:
    """The model's reasoning before its answer; ``signature`` is the provider's proof of it."""

    text: str
    signature: str = ""
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class Refusal:
    """A model's own refusal to answer."""

    text: str


@dataclass(frozen=True, slots=True)
class Opaque:
    """A part specific to ``schema``, passed through unchanged."""

    schema: str
    data: Json


Part = Text | Media | ToolCall | ToolResult | Reasoning | Refusal | Opaque


@dataclass(frozen=True, slots=True)
class Message:
    """One message of the conversation."""

    role: Role
    parts: tuple[Part, ...]
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class Tool:
    """A function that the model may call; ``parameters`` is a JSON schema."""

    name: str
    description: str = ""
    parameters: Extra = NOTHING
    strict: bool | None = None
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class ToolChoice:
    """Whether the model may or must call a tool; with mode ``one`` it must call ``name``."""

    mode: Literal["auto", "none", "any", "one"]
    name: str = ""


@dataclass(frozen=True, slots=True)
class OutputFormat:
    """The required format of the answer: any JSON, or JSON that conforms to a schema."""

    kind: Literal["json", "schema"]
    name: str = "answer"
    schema: Extra = NOTHING
    strict: bool | None = None
    description: str = ""


@dataclass(frozen=True, slots=True)
class ChatRequest:
    """A request for the next turn of a conversation; ``schema`` is that of the surface.

    ``document`` is the request as the client wrote it, for providers with the same schema.
    """

    schema: str
    model: str
    messages: tuple[Message, ...]
    tools: tuple[Tool | Opaque, ...] = ()
    tool_choice: ToolChoice | None = None
    parallel_tools: bool | None = None
    max_tokens: int | None = None
    temperature: float | None = None
    top_p: float | None = None
    top_k: int | None = None
    stop: tuple[str, ...] = ()
    seed: int | None = None
    choices: int = 1
    output: OutputFormat | None = None
    effort: str | None = None
    thinking_budget: int | None = None
    stream: bool = False
    stream_usage: bool = False
    user: str = ""
    metadata: Extra = NOTHING
    extra: Extra = NOTHING
    document: Extra = NOTHING

    def parts(self) -> Iterator[Part]:
        """Every part of every message, including those inside tool results."""
        for message in self.messages:
            yield from flatten_parts(message.parts)


def flatten_parts(parts: tuple[Part, ...]) -> Iterator[Part]:
    """Yields all parts, including those nested in tool results."""
    for part in parts:
        yield part
        if isinstance(part, ToolResult):
            yield from flatten_parts(part.parts)


@dataclass(frozen=True, slots=True)
class Usage:
    """The token counts and provider-side searches for one turn.

    ``input`` and ``output`` include all other tokens. ``cache_written_long`` is the part of
    ``cache_written`` that is kept for an hour, ``audio_cached`` the part of ``cached`` that is
    audio.
    """

    input: int = 0
    output: int = 0
    cached: int = 0
    cache_written: int = 0
    reasoning: int = 0
    cache_written_long: int = 0
    audio_input: int = 0
    audio_cached: int = 0
    audio_output: int = 0
    image_output: int = 0
    searches: int = 0

    @property
    def total(self) -> int:
        """Input and output together."""
        return self.input + self.output

    def __add__(self, other: Usage) -> Usage:
        return Usage(*(getattr(self, name) + getattr(other, name) for name in self.__slots__))


@dataclass(frozen=True, slots=True)
class Choice:
    """One of the alternative completions in a response.

    ``reason`` holds the provider's own stop reason when ``stop`` is ``other``.
    """

    parts: tuple[Part, ...]
    stop: StopReason = "stop"
    stop_sequence: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Answer:
    """A model's complete response. ``model`` is the name that the provider reported.

    ``document`` is the provider's raw response in ``schema``. Clients that use the same schema
    receive it, including fields unknown to the gateway.
    """

    id: str
    model: str
    created_s: int
    choices: tuple[Choice, ...]
    usage: Usage | None = None
    schema: str = ""
    document: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class EmbeddingRequest:
    """A request for embeddings. Each input is a string or a list of token IDs."""

    model: str
    inputs: tuple[str | list[int], ...]
    dimensions: int | None = None
    base64: bool = False
    user: str = ""
    extra: Extra = NOTHING


@dataclass(frozen=True, slots=True)
class RerankRequest(EmbeddingRequest):
    """Documents to rank by a query, which is the first of the inputs.

    The response lists the ``top`` best matches, with their text if ``returns_documents`` is set.
    """

    top: int | None = None
    returns_documents: bool = False


@dataclass(frozen=True, slots=True)
class RerankAnswer:
    """The relevance score of each document, in request order."""

    model: str
    scores: tuple[float, ...]
    usage: Usage = field(default_factory=Usage)


@dataclass(frozen=True, slots=True)
class EmbeddingAnswer:
    """One vector per input, as numbers or as base64 of little-endian float32."""

    model: str
    vectors: tuple[list[float] | str, ...]
    usage: Usage = field(default_factory=Usage)
