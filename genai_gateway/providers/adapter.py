"""The interface for provider adapters. Adapters perform no I/O."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol, TypeGuard
from uuid import uuid4

import orjson

from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    Extra,
    Json,
    Media,
    Message,
    Opaque,
    Part,
    RerankAnswer,
    RerankRequest,
    Text,
    ToolCall,
    ToolResult,
)
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.events import Event
from tondo.genai_gateway.sse import EventParser

_SIGNATURE_FIELD = "extra_content"


@dataclass(frozen=True, slots=True)
class Call:
    """An HTTP request to a model server.

    Attributes:
        ignored: The optional request fields that were dropped.
        schema: The response schema, if it differs from the adapter's.
        instead: The fallback request for servers that do not support ``path``.
        client_names: The client's name for each tool that has another name in ``body``.
    """

    path: str
    body: Json
    headers: dict[str, str] = field(default_factory=dict)
    ignored: tuple[str, ...] = ()
    schema: str = ""
    instead: Call | None = None
    client_names: Mapping[str, str] = EMPTY_MAPPING


@dataclass(frozen=True, slots=True)
class BatchLimit:
    """The most inputs, and the most tokens, that one call for embeddings may have."""

    inputs: int = sys.maxsize
    tokens: int = sys.maxsize


class StreamReader(Protocol):
    """Parses a streamed response.

    A stream that ends before ``complete`` is true has failed. If the latest event needed a
    correction, ``amended`` holds the corrected event for clients that use the same schema.
    """

    complete: bool = False
    amended: bytes = b""

    def feed(self, event: bytes, data: bytes) -> Iterable[Event]:
        """Parses a server-sent event. Raises UpstreamFailed if it contains an error."""
        ...


class Adapter(Protocol):
    """Translates requests and responses to and from a provider's API schema.

    ``name`` appears in error messages, ``parser`` splits streams into events, and ``count_field``
    is the response field that holds a token count. Embeddings, reranking and token counting are
    unsupported by default.
    """

    schema: str
    name: str = ""
    parser: type[EventParser] = EventParser
    count_field: str = "input_tokens"

    def headers(self, secret: str) -> dict[str, str]:
        """Returns the HTTP headers that authenticate a request with ``secret``."""
        ...

    def chat(self, request: ChatRequest, model: str) -> Call:
        """Builds the HTTP call for a chat request. Raises CannotTranslate."""
        ...

    def answer(self, body: Json, request: ChatRequest) -> Answer:
        """Parses a complete response. Raises UpstreamFailed if it is an error or is empty."""
        ...

    def reader(self, request: ChatRequest) -> StreamReader:
        """Creates a reader for the request's streamed response."""
        ...

    def embed(self, request: EmbeddingRequest, model: str) -> Call:
        """Builds the HTTP call for an embedding request. Raises CannotTranslate."""
        raise CannotTranslate(
            f"the {self.name} schema does not support embeddings", "Use another model."
        )

    def batch_limit(self, model: str) -> BatchLimit:
        """Returns the provider's limits for one embedding request."""
        return BatchLimit()

    def embedding(self, body: Json) -> EmbeddingAnswer:
        """Parses an embedding response."""
        raise CannotTranslate(f"the {self.name} schema does not support embeddings")

    def rerank(self, request: RerankRequest, model: str) -> Call:
        """Builds the HTTP call for a rerank request. Raises CannotTranslate."""
        raise CannotTranslate(
            f"the {self.name} schema does not support reranking", "Use another model."
        )

    def ranking(self, body: Json) -> RerankAnswer:
        """Parses the relevance scores in a rerank response."""
        raise CannotTranslate(f"the {self.name} schema does not support reranking")

    def count(self, request: ChatRequest, model: str) -> Call | None:
        """Builds a token count call, or returns None if unsupported. Raises CannotTranslate."""
        return None


def token_ids_error(name: str) -> CannotTranslate:
    """Returns the error for token IDs sent to a model that may use a different vocabulary."""
    return CannotTranslate(
        f"cannot send token IDs to {name}: it may use a different vocabulary",
        "Send strings. In LangChain, set check_embedding_ctx_length=False.",
        "input",
    )


def call_id(id_: str | None) -> str:
    """Returns a tool call's ID, generating one if the provider sent none."""
    return id_ or f"call_{uuid4().hex}"


def parse_tool_arguments(call: ToolCall) -> Json:
    """Parses a tool call's arguments. Raises CannotTranslate if they are not a JSON object."""
    try:
        data = orjson.loads(call.arguments or "{}")
    except orjson.JSONDecodeError:
        data = None
    if not isinstance(data, dict):
        raise CannotTranslate(
            f"the arguments of tool call {call.id} are not a JSON object",
            "Send the arguments as a JSON object, which this model's provider requires.",
        )
    return data


def is_signed_by_google(part: Part) -> bool:
    """Returns whether a part is a tool call with a Gemini thought signature."""
    return isinstance(part, ToolCall) and _SIGNATURE_FIELD in part.extra


def strip_signature(extra: Extra) -> Extra:
    """Removes Google's signature, which other providers reject, from a tool call's fields."""
    if _SIGNATURE_FIELD not in extra:
        return extra
    return {name: value for name, value in extra.items() if name != _SIGNATURE_FIELD}


def is_encrypted_reasoning(part: Part) -> TypeGuard[Opaque]:
    """Returns whether a part is encrypted reasoning that only its provider can read."""
    kinds = ("reasoning", "redacted_thinking")
    return isinstance(part, Opaque) and part.data.get("type") in kinds


def passthrough_body(
    request: ChatRequest, schema: str, is_foreign: Callable[[Part], bool]
) -> Json | None:
    """Returns a copy of the client's request body, for a provider that uses the same schema.

    Returns None if the schemas differ, or if the conversation contains a part from another
    provider's response, which this provider would reject.
    """
    if request.schema != schema or not request.document or any(map(is_foreign, request.parts())):
        return None
    return dict(request.document)


def split_system_messages(messages: tuple[Message, ...]) -> tuple[list[Message], list[Message]]:
    """Splits messages into the leading system messages and the rest."""
    other_messages = list(messages)
    system_messages: list[Message] = []
    while other_messages and other_messages[0].role in ("system", "developer"):
        system_messages.append(other_messages.pop(0))
    return system_messages, other_messages


def result_parts(result: ToolResult) -> tuple[Part, ...]:
    """Returns a tool's result for an API that can report a failure only in words."""
    if not result.failed:
        return result.parts
    first, *rest = result.parts or (Text(""),)
    if isinstance(first, Text):
        return Text(f"Error: {first.text}"), *rest
    return Text("Error:"), first, *rest


def document_name(media: Media) -> str:
    """Returns a document's file name or title, or an empty string if it has neither."""
    return str(media.extra.get("filename") or media.extra.get("title") or "")


def top_p(request: ChatRequest) -> float | None:
    """Returns ``top_p`` unless it changes nothing, since Claude rejects it beside a temperature."""
    return None if request.top_p == 1 else request.top_p


def without_none(fields: Json) -> Json:
    """Returns the fields whose value is not None."""
    return {name: value for name, value in fields.items() if value is not None}
