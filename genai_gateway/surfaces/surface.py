"""The interface and shared helpers for the gateway's client-facing chat APIs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import orjson

from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    EMPTY_MAPPING,
    OPENAI_CHAT,
    OPENAI_COMPLETIONS,
    OPENAI_RESPONSES,
    Answer,
    ChatRequest,
    Json,
    Part,
    Text,
    Tool,
)
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.events import Event, NativeEvent
from tondo.genai_gateway.problems import openai_error_body
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.sse import encode_data_event, encode_named_event, encode_raw_event

_TIMESTAMP_FIELDS = {
    OPENAI_CHAT: "created",
    OPENAI_COMPLETIONS: "created",
    OPENAI_RESPONSES: "created_at",
}
_DONE_TERMINATOR = b"[DONE]", encode_data_event(b"[DONE]")
# Each schema's end-of-stream marker and terminating event, which some servers omit.
_TERMINATORS = {
    OPENAI_CHAT: _DONE_TERMINATOR,
    OPENAI_COMPLETIONS: _DONE_TERMINATOR,
    ANTHROPIC: (b"message_stop", encode_named_event("message_stop", b'{"type":"message_stop"}')),
}


class StreamWriter(Protocol):
    """Writes a streamed response as server-sent events."""

    def event(self, event: Event) -> bytes:
        """Encodes a stream event. Returns empty bytes if nothing needs to be sent."""
        ...

    def end(self) -> bytes:
        """Returns the bytes that terminate a successful stream."""
        ...

    def problem(self, error: GatewayError, request_id: str) -> bytes:
        """Encodes a final error event, which the official clients raise as an exception."""
        return encode_data_event(orjson.dumps(openai_error_body(error, request_id)))


class Surface(Protocol):
    """A client-facing API that parses requests and formats responses, streams and errors."""

    schema: str

    def read(self, body: Json) -> ChatRequest:
        """Parses a request body into a ``ChatRequest``. Raises BadRequest if it is invalid."""
        ...

    def answer(self, answer: Answer, request: ChatRequest) -> Json:
        """Builds the body of a non-streaming response."""
        ...

    def writer(self, request: ChatRequest) -> StreamWriter:
        """Creates a writer for the request's streamed response."""
        ...

    def problem(self, error: GatewayError, request_id: str) -> Json:
        """Builds the JSON body of an error response."""
        return openai_error_body(error, request_id)


def read_tool(fields: FieldReader, schema_field: str, default: Json | None = None) -> Tool:
    """Parses a function tool definition. Raises BadRequest if it is invalid.

    ``schema_field`` is the name of the field that contains the parameters' JSON schema.
    """
    return Tool(
        fields.text("name"),
        fields.text("description", ""),
        fields.mapping(schema_field, default),
        fields.flag("strict"),
        fields.unread_fields() or EMPTY_MAPPING,
    )


def read_content(
    fields: FieldReader,
    name: str,
    read_part: Callable[[FieldReader], Part],
    item_label: str = "parts",
) -> tuple[Part, ...]:
    """Parses an optional field that holds a string or a list of parts. Raises BadRequest."""
    content = fields.any(name)
    if content is None:
        return ()
    if isinstance(content, str):
        return (Text(content),)
    if not isinstance(content, list):
        raise fields.invalid_value_error(name, f"a string or a list of {item_label}", content)
    path = fields.place(name)
    return tuple(read_part(FieldReader(data, f"{path}[{n}]")) for n, data in enumerate(content))


def passthrough_response(response: Answer, schema: str) -> Json | None:
    """Returns the provider's response body, filling in a missing ID, model or timestamp.

    Returns None if the provider and the client use different schemas.
    """
    if response.schema != schema or not response.document:
        return None
    document = dict(response.document)
    defaults = {
        "id": response.id,
        "model": response.model,
        _TIMESTAMP_FIELDS.get(schema, "id"): response.created_s,
    }
    for name, value in defaults.items():
        document[name] = document.get(name) or value
    return document


class NativeWriter:
    """Forwards a provider's stream unchanged, using ``writer`` only for errors."""

    def __init__(self, schema: str, writer: StreamWriter) -> None:
        self._end_marker, self._end_event = _TERMINATORS.get(schema, (b"", b""))
        self._has_sequence_numbers = schema == OPENAI_RESPONSES
        self._writer = writer
        self._last_event_data = b""

    def event(self, event: Event) -> bytes:
        """Encodes a native event. Parsed events produce no output."""
        if type(event) is not NativeEvent:
            return b""
        data = self._last_event_data = event.data
        if event.name or b"\n" in data:
            return encode_raw_event(event.name, data)
        return b"data: %b\n\n" % data

    def end(self) -> bytes:
        """Returns the terminating event if the provider omitted it."""
        return b"" if self._end_marker in self._last_event_data else self._end_event

    def problem(self, error: GatewayError, request_id: str) -> bytes:
        """Encodes the error event that terminates a failed stream."""
        if self._has_sequence_numbers:
            self._writer.event(NativeEvent(b"", self._last_event_data))
        return self._writer.problem(error, request_id)
