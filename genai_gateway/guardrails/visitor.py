"""Applies a visitor to every string in a request or response."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Protocol

import orjson

from tondo.genai_gateway.conversation import (
    TOKEN_IDS,
    Answer,
    ChatRequest,
    Choice,
    EmbeddingRequest,
    Extra,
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
    ToolResult,
)
from tondo.genai_gateway.guardrails.schema_keywords import REASONING_EFFORTS

JsonTransform = Callable[[str], str]
# The number of trailing characters retained to detect findings that span two text parts.
MAX_FINDING_LENGTH = 4_096
# Formats that providers need unchanged; anything else is scanned as text. The shortest images have
# more bytes than the longest numbers that can be personal data.
_BASE64_PATTERN = re.compile(r"[A-Za-z0-9+/=_-]{36,}")
_MEDIA_URL_PATTERN = re.compile(
    r"data:(?:application|audio|image|video)/[\w.+-]+;base64,[A-Za-z0-9+/=_-]{36,}"
)
_URL_PATTERN = re.compile(r"[a-z][a-z0-9+.-]*:\S*")
_MEDIA_TYPE_PATTERN = re.compile(r"[a-z]+/[\w.+-]+")


class Visitor(Protocol):
    """A visitor that is called with each string in a request or response, and its field path."""

    def text(self, text: str, place: str) -> str:
        """Scans free text and returns its replacement."""
        ...

    def name(self, text: str, place: str) -> str:
        """Returns an identifier unchanged, or raises Blocked if it contains sensitive data."""
        ...

    def check_boundary(self, before: str, after: str, place: str) -> None:
        """Raises Blocked if sensitive content spans the boundary between two text parts."""
        ...

    def unread(self, what: str, place: str) -> None:
        """Handles content that cannot be scanned. Raises Blocked if the policy forbids it."""
        ...


def visit_request(request: ChatRequest, visitor: Visitor) -> ChatRequest:
    """Returns a chat request with the visitor applied to every string."""
    visitor.name(request.model, "model")
    if request.tool_choice is not None:
        visitor.name(request.tool_choice.name, "tool_choice")
    new_fields = {
        "messages": tuple(
            _visit_message(message, f"{_path_prefix(message)}[{n}]", visitor)
            for n, message in enumerate(request.messages)
        ),
        "tools": tuple(
            _visit_tool(tool, f"tools[{n}]", visitor) for n, tool in enumerate(request.tools)
        ),
        "output": _visit_output_format(request.output, visitor),
        "stop": tuple(visitor.text(sequence, "stop") for sequence in request.stop),
        "effort": _visit_effort(request.effort, visitor),
        "user": visitor.text(request.user, "user") if request.user else "",
        "metadata": _visit_extra(request.metadata, "metadata", visitor),
        "extra": _visit_extra(request.extra, "request", visitor),
    }
    return _replace_if_changed(request, new_fields)


def visit_embedding[Texts: EmbeddingRequest](request: Texts, visitor: Visitor) -> Texts:
    """Applies a visitor to an embedding request. Token IDs cannot be scanned."""
    inputs: list[str | list[int]] = []
    for n, text in enumerate(request.inputs):
        if isinstance(text, str):
            inputs.append(visitor.text(text, f"input[{n}]"))
        else:
            visitor.unread(TOKEN_IDS, f"input[{n}]")
            inputs.append(text)
    user = visitor.text(request.user, "user") if request.user else ""
    extra = _visit_extra(request.extra, "request", visitor)
    return replace(request, inputs=tuple(inputs), user=user, extra=extra)


def visit_response(response: Answer, visitor: Visitor) -> Answer:
    """Returns a response with the visitor applied to every string."""
    choices = tuple(
        Choice(
            _visit_parts(choice.parts, f"choices[{n}]", visitor),
            choice.stop,
            choice.stop_sequence and visitor.text(choice.stop_sequence, f"choices[{n}].stop"),
            choice.reason,
        )
        for n, choice in enumerate(response.choices)
    )
    return _replace_if_changed(response, {"choices": choices})


def _replace_if_changed[T](value: T, fields: dict[str, Any]) -> T:
    """Replaces dataclass fields, skipping the slow copy if nothing changes."""
    changes = {name: field for name, field in fields.items() if field != getattr(value, name)}
    return replace(value, **changes) if changes else value  # type: ignore[type-var]


def walk_json(value: Any, transform: JsonTransform) -> Any:
    """Applies ``transform`` recursively to every string, key and number in a JSON value.

    For a number, the integer part is passed as a string. If it comes back unchanged, the original
    number is preserved.
    """
    if isinstance(value, str):
        return transform(value)
    if isinstance(value, dict):
        return {transform(key): walk_json(item, transform) for key, item in value.items()}
    if isinstance(value, list):
        return [walk_json(item, transform) for item in value]
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        digits = str(int(value))
        new_value = transform(digits)
        return value if new_value == digits else new_value
    return value


def transform_json_text(text: str, transform: JsonTransform) -> str:
    """Applies ``transform`` to the values in a JSON string, or to the whole string if not JSON.

    The original formatting is preserved if nothing changes. JSON with duplicate keys is always
    reserialized, because the shadowed values have not been scanned.
    """
    try:
        value = orjson.loads(text)
    except orjson.JSONDecodeError:
        return transform(text)
    new_value = walk_json(value, transform)
    if new_value == value and not _has_duplicate_keys(text):
        return text
    return orjson.dumps(new_value).decode()


def _has_duplicate_keys(text: str) -> bool:
    """Checks JSON for duplicate keys, whose earlier values a parser would silently drop."""
    has_duplicates = False

    def check_pairs(pairs: list[tuple[str, Any]]) -> None:
        nonlocal has_duplicates
        has_duplicates = has_duplicates or len(dict(pairs)) < len(pairs)

    json.loads(text, object_pairs_hook=check_pairs)
    return has_duplicates


def _path_prefix(message: Message) -> str:
    """Returns a message's path prefix: ``instructions`` or ``messages``."""
    return "instructions" if message.role in ("system", "developer") else "messages"


def _visit_message(message: Message, path: str, visitor: Visitor) -> Message:
    parts = _visit_parts(message.parts, path, visitor)
    return Message(message.role, parts, _visit_extra(message.extra, path, visitor))


def _visit_parts(parts: tuple[Part, ...], path: str, visitor: Visitor) -> tuple[Part, ...]:
    new_parts = tuple(_visit_part(part, path, visitor) for part in parts)
    preceding_text = ""
    for part in new_parts:
        if not isinstance(part, Text):
            preceding_text = ""
            continue
        if preceding_text:
            visitor.check_boundary(preceding_text, part.text, path)
        preceding_text = (preceding_text + part.text)[-MAX_FINDING_LENGTH:]
    return new_parts


def _visit_part(part: Part, path: str, visitor: Visitor) -> Part:
    if isinstance(part, Text):
        extra = _visit_extra(part.extra, path, visitor)
        text = visitor.text(part.text, f"{path}.text")
        return part if text == part.text and extra is part.extra else Text(text, extra)
    if isinstance(part, ToolCall):
        transform = _bind_path(visitor, f"{path}.tool.arguments")
        return ToolCall(
            visitor.name(part.id, f"{path}.tool.id"),
            visitor.name(part.name, f"{path}.tool.name"),
            transform_json_text(part.arguments, transform),
            _visit_extra(part.extra, path, visitor),
        )
    if isinstance(part, ToolResult):
        visitor.name(part.call_id, f"{path}.tool.id")
        parts = _visit_parts(part.parts, f"{path}.result", visitor)
        return replace(part, parts=parts, extra=_visit_extra(part.extra, path, visitor))
    if isinstance(part, Reasoning):
        visitor.name(part.signature, f"{path}.reasoning")
        return replace(part, text=visitor.text(part.text, f"{path}.reasoning"))
    if isinstance(part, Refusal):
        return Refusal(visitor.text(part.text, f"{path}.refusal"))
    if isinstance(part, Media):
        return visit_media(part, path, visitor)
    return _visit_opaque(part, path, visitor)


def visit_media(media: Media, path: str, visitor: Visitor) -> Media:
    """Returns media with the visitor applied to every string but their base64 content."""
    data = media.data
    visitor.unread(media.kind, path)
    return replace(
        media,
        url=_visit_name_or_text(_URL_PATTERN.fullmatch, media.url, f"{path}.url", visitor),
        media_type=_visit_name_or_text(
            _MEDIA_TYPE_PATTERN.fullmatch, media.media_type, f"{path}.type", visitor
        ),
        data=data if not data or _BASE64_PATTERN.fullmatch(data) else visitor.text(data, path),
        extra=_visit_extra(media.extra, path, visitor),
    )


def _visit_opaque(part: Opaque, path: str, visitor: Visitor) -> Part:
    visitor.unread(str(part.data.get("type", "part")), path)
    transform = _bind_path(visitor, path)
    return replace(
        part, data=walk_json(part.data, lambda t: t if is_media_url(t) else transform(t))
    )


def is_media_url(text: str) -> bool:
    """Checks whether a string is a base64 media URL, which detectors should skip."""
    return text.startswith("data:") and _MEDIA_URL_PATTERN.fullmatch(text) is not None


def _visit_name_or_text(
    matches_format: Callable[[str], object], value: str, path: str, visitor: Visitor
) -> str:
    """Visits a value as an identifier if it has the expected format, otherwise as free text."""
    if not value:
        return value
    return visitor.name(value, path) if matches_format(value) else visitor.text(value, path)


def _visit_effort(effort: str | None, visitor: Visitor) -> str | None:
    """Visits the reasoning effort, treating unknown levels as free text."""
    if not effort or visitor.name(effort, "effort") in REASONING_EFFORTS:
        return effort
    return visitor.text(effort, "effort")


def _visit_tool(tool: Tool | Opaque, path: str, visitor: Visitor) -> Tool | Opaque:
    transform = _bind_path(visitor, path)
    if isinstance(tool, Opaque):
        return replace(tool, data=walk_json(tool.data, transform))
    visitor.name(tool.name, f"{path}.name")
    return replace(
        tool,
        description=transform(tool.description),
        parameters=_visit_extra(tool.parameters, path, visitor),
        extra=_visit_extra(tool.extra, path, visitor),
    )


def _visit_output_format(output: OutputFormat | None, visitor: Visitor) -> OutputFormat | None:
    if output is None:
        return None
    visitor.name(output.name, "response_format.name")
    schema = _visit_extra(output.schema, "response_format", visitor)
    description = visitor.text(output.description, "response_format")
    return replace(output, schema=schema, description=description)


def _visit_extra(extra: Extra, path: str, visitor: Visitor) -> Extra:
    return walk_json(dict(extra), _bind_path(visitor, f"{path}.extra")) if extra else extra


def _bind_path(visitor: Visitor, path: str) -> JsonTransform:
    return lambda text: visitor.text(text, path)
