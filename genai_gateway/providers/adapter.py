"""The interface for provider adapters. Adapters perform no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Protocol, TypeGuard
from uuid import uuid4

import orjson

from tondo.genai_gateway.conversation import (
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    Extra,
    Json,
    Message,
    Opaque,
    Part,
    RerankAnswer,
    RerankRequest,
    ToolCall,
)
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.events import Event
from tondo.genai_gateway.sse import EventParser

# Fields that only affect cost or bookkeeping. A schema without an equivalent drops them, and the
# response header ``x-tondo-ignored`` lists them. All other unsupported fields are rejected.
IGNORABLE_FIELDS = frozenset(
    {
        "annotations",
        "anthropic-beta",
        "cache_control",
        "client_metadata",
        "context_management",
        "defer_loading",
        "extra_content",
        "include",
        "metadata",
        "prompt_cache_key",
        "prompt_cache_retention",
        "reasoning",
        "reasoning_content",
        "safety_identifier",
        "service_tier",
        "store",
        "thinking",
        "truncation",
        "user",
        "verbosity",
    }
)
_SIGNATURE_FIELD = "extra_content"


@dataclass(frozen=True, slots=True)
class Call:
    """An HTTP request to a model server.

    Attributes:
        ignored: The optional request fields that were dropped.
        schema: The response schema, if it differs from the adapter's.
        instead: The fallback request for servers that do not support ``path``.
    """

    path: str
    body: Json
    headers: dict[str, str] = field(default_factory=dict)
    ignored: tuple[str, ...] = ()
    schema: str = ""
    instead: Call | None = None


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


def without_none(fields: Json) -> Json:
    """Returns the fields whose value is not None."""
    return {name: value for name, value in fields.items() if value is not None}


class FieldFilter:
    """Drops unsupported fields that are safe to ignore (``IGNORABLE_FIELDS``) and rejects the rest.

    With ``same_schema``, the request already uses the adapter's schema, so extra fields pass
    through.
    """

    def __init__(self, name: str, same_schema: bool = False) -> None:
        self._name = name
        self.same_schema = same_schema
        self._ignored_fields: dict[str, None] = {}

    @property
    def ignored_fields(self) -> tuple[str, ...]:
        """The names of the optional fields that were dropped from the request."""
        return tuple(self._ignored_fields)

    def extra(self, extra: Extra) -> Extra:
        """Returns the extra fields to forward. Raises CannotTranslate for unsupported fields."""
        if self.same_schema or not extra:
            return extra
        for name in extra:
            if name not in IGNORABLE_FIELDS:
                raise self.unsupported_error(name)
            self._ignored_fields[name] = None
        return {}

    def ignore(self, name: str, value: object) -> None:
        """Records that the field ``name`` was dropped, if ``value`` is truthy."""
        if value:
            self._ignored_fields[name] = None

    def reject(self, name: str, value: object) -> None:
        """Raises CannotTranslate for the unsupported field ``name`` if ``value`` is truthy."""
        if value:
            raise self.unsupported_error(name)

    def tool(self, tool: Opaque, schema: str = "") -> Json:
        """Returns a schema-specific tool's data. Raises CannotTranslate if ``schema`` differs."""
        if tool.schema != schema:
            raise self.unsupported_error(f"the tool {tool.data.get('type')}")
        return tool.data

    def drop_or_reject_part(self, part: Opaque) -> None:
        """Drops encrypted reasoning. Raises CannotTranslate for other provider-specific parts."""
        if not is_encrypted_reasoning(part):
            raise self.unsupported_error(str(part.data.get("type")))
        self.ignore("reasoning", part)

    def unsupported_error(self, name: str) -> CannotTranslate:
        """Returns the error for a field that the provider's schema does not support."""
        return CannotTranslate(
            f"{name} is not supported by this model's API schema ({self._name})",
            "Remove it from the request, or use a model whose provider has the same API as your "
            "client.",
            name,
        )
