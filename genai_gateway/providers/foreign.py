"""Adapts a request that was written for another API, or that another provider has answered."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator
from dataclasses import dataclass, replace
from mimetypes import guess_type

from tondo.genai_gateway.conversation import (
    ChatRequest,
    Extra,
    Media,
    Message,
    Opaque,
    Part,
    Reasoning,
    Text,
    Tool,
    ToolChoice,
    ToolResult,
)
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.format_mappings import parse_media
from tondo.genai_gateway.providers.attachments import move_media
from tondo.genai_gateway.providers.fields import FieldFilter
from tondo.genai_gateway.providers.identifiers import (
    TOOL_NAMES,
    USER_IDS,
    IdentifierRule,
    fit_call_ids,
    fit_tool_names,
)
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.surfaces.messages import parse_blocks
from tondo.genai_gateway.surfaces.response_tools import qualified_name

_MEDIA_TYPE_ALIASES = {"image/jpg": "image/jpeg"}


@dataclass(frozen=True, slots=True)
class ProviderRules:
    """What an API accepts.

    ``media`` has the ``(role, kind)`` pairs besides those of users. With ``needs_words``, text that
    is only white space is rejected.
    """

    call_ids: IdentifierRule
    tool_names: IdentifierRule = TOOL_NAMES
    media: tuple[tuple[str, str], ...] = ()
    needs_words: bool = False


def adapt_request(
    request: ChatRequest, field_filter: FieldFilter, rules: ProviderRules
) -> tuple[ChatRequest, dict[str, str]]:
    """Returns a request that follows a provider's rules, and the client's names of renamed tools.

    Raises CannotTranslate if the request needs something that the provider's API lacks.
    """
    client_names: dict[str, str] = {}
    if not field_filter.same_schema:
        request = _drop_hosted_tools(_keep_allowed_tools(request), field_filter)
        request = request.map_parts(lambda part: _portable_parts(part, field_filter))
        field_filter.check_request(request)
        request, client_names = fit_tool_names(request, rules.tool_names)
        if request.user:
            request = replace(request, user=USER_IDS.fit(request.user))
        request = _drop_empty_turns(request, field_filter)
    if rules.needs_words or not field_filter.same_schema:
        request = _drop_blank_text(request)
    return move_media(fit_call_ids(request, rules.call_ids), rules.media), client_names


def _keep_allowed_tools(request: ChatRequest) -> ChatRequest:
    """Converts OpenAI's ``allowed_tools`` to a request that has only those tools."""
    choice = request.extra.get("tool_choice")
    if not isinstance(choice, dict) or choice.get("type") != "allowed_tools":
        return request
    fields = FieldReader(choice.get("allowed_tools", choice), "tool_choice")
    allowed = (tool.inner("function", tool.data) for tool in fields.each("tools"))
    names = {qualified_name(tool.text("namespace", ""), tool.text("name", "")) for tool in allowed}
    tools = tuple(tool for tool in request.tools if isinstance(tool, Opaque) or tool.name in names)
    mode = ToolChoice("any" if fields.text("mode") == "required" else "auto")
    extra = {name: value for name, value in request.extra.items() if name != "tool_choice"}
    return replace(request, tools=tools, tool_choice=mode, extra=extra)


def _drop_hosted_tools(request: ChatRequest, field_filter: FieldFilter) -> ChatRequest:
    tools = tuple(t for t in request.tools if isinstance(t, Tool) or field_filter.keeps("tools", t))
    if tools:
        return replace(request, tools=tools) if len(tools) < len(request.tools) else request
    if request.tool_choice is not None and request.tool_choice.mode in ("any", "one"):
        kinds = ", ".join(field_filter.ignored_fields)
        raise field_filter.unsupported_error(
            f"a tool_choice that requires {kinds or 'an undefined tool'}"
        )
    if not request.tools and request.tool_choice is None and request.parallel_tools is None:
        return request
    # Providers reject tool settings in a request without tools.
    return replace(request, tools=(), tool_choice=None, parallel_tools=None)


def _drop_empty_turns(request: ChatRequest, field_filter: FieldFilter) -> ChatRequest:
    """Drops the turns in which a model said nothing, which providers reject as input."""

    def is_empty(message: Message) -> bool:
        return message.role == "assistant" and all(
            isinstance(part, Reasoning) or _is_blank(part) for part in message.parts
        )

    dropped_parts = (part for m in request.messages if is_empty(m) for part in m.parts)
    field_filter.ignore("reasoning", any(isinstance(part, Reasoning) for part in dropped_parts))
    return request.with_messages(tuple(m for m in request.messages if not is_empty(m)))


def _drop_blank_text(request: ChatRequest) -> ChatRequest:
    """Drops the white space that some models write before their tool calls."""

    def trim(message: Message) -> Message:
        parts = tuple(part for part in message.parts if not _is_blank(part))
        has_text = any(isinstance(part, Text) for part in parts)
        if message.role != "assistant" or has_text or len(parts) in (0, len(message.parts)):
            return message
        return replace(message, parts=parts)

    return request.with_messages(tuple(map(trim, request.messages)))


def _is_blank(part: Part) -> bool:
    return isinstance(part, Text) and not part.text.strip()


def _portable_parts(part: Part, field_filter: FieldFilter) -> Iterator[Part]:
    """Converts a part to text and media, if it is specific to the client's API."""
    if isinstance(part, ToolResult):
        parts = tuple(p for each in part.parts for p in _portable_parts(each, field_filter))
        yield part if parts == part.parts else replace(part, parts=parts)
    elif isinstance(part, Media):
        yield from _portable_media(part)
    elif not isinstance(part, Opaque):
        yield part
    elif field_filter.keeps("messages", part):
        for each in _read_opaque(part, field_filter):
            yield from (each,) if each is part else _portable_parts(each, field_filter)


def _read_opaque(part: Opaque, field_filter: FieldFilter) -> Iterator[Part]:
    """Reads a part that surfaces leave opaque, so that guardrails scan all of its strings."""
    data, kind = part.data, part.data.get("type")
    if kind == "tool_reference":
        yield Text(f"The tool {data.get('tool_name')} is available.")
    elif kind == "search_result":
        yield from _headings(data, "title", "source")
        yield from parse_blocks(FieldReader(data, kind), "content")
    elif kind in ("document", "image"):
        source = FieldReader(data.get("source"), "source")
        field_filter.check("messages", {"source": {"type": source.text("type")}})
        yield from _headings(data, "title", "context")
        yield from parse_blocks(source, "data" if "data" in source.data else "content")
    elif kind in ("file", "input_file", "input_image"):
        yield _read_file(FieldReader(data.get("file", data), kind), field_filter)
    else:
        yield part


def _read_file(file: FieldReader, field_filter: FieldFilter) -> Media:
    file.any("type")
    field_filter.check("messages", {"file_id": file.any("file_id")})
    location = file.optional_text("file_url") or file.text("file_data")
    return parse_media("document", location, file.unread_fields())


def _portable_media(media: Media) -> Iterator[Part]:
    """Completes the media type, and converts a text file to text, which every model reads."""
    name = media.extra.get("filename") or media.extra.get("title")
    if media.kind == "document" and media.url and ":" not in media.url:  # base64 without a type
        media = replace(media, url="", data=media.url)
    media_type = media.media_type.partition(";")[0].lower()
    media_type = media_type or guess_type(str(name or media.url.partition("?")[0]))[0] or ""
    media_type = _MEDIA_TYPE_ALIASES.get(media_type, media_type)
    if media.kind == "document" and not media_type:
        media_type = "application/pdf"
    yield from _headings(media.extra, "context")
    if media.data and (media_type.startswith("text/") or media_type == "application/json"):
        yield from _headings(media.extra, "filename", "title")
        yield Text(_decode_text(media.data))
    else:
        yield replace(media, media_type=media_type)


def _decode_text(data: str) -> str:
    try:
        return b64decode(data, validate=True).decode("utf-8-sig")
    except ValueError:
        raise CannotTranslate(
            "a text file is not base64-encoded UTF-8", "Send its content as text.", "file_data"
        ) from None


def _headings(data: Extra, *names: str) -> Iterator[Text]:
    return (Text(f"[{name}: {data[name]}]") for name in names if data.get(name))
