"""Decides the fate of each field between two APIs, by the table in ``fields.toml``."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from importlib.resources import files
from typing import Any, Literal

from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    EMPTY_MAPPING,
    ChatRequest,
    Extra,
    Json,
    Media,
    Opaque,
    Text,
    Tool,
    ToolCall,
    ToolResult,
)
from tondo.genai_gateway.errors import CannotTranslate

Fate = Literal["translated", "nested", "dropped", "unused", "refused"]
_FATES: tuple[Fate, ...] = ("translated", "nested", "dropped", "unused", "refused")
_VERSION_DATE = re.compile(r"_\d{4}_?\d\d_?\d\d$")


@dataclass(frozen=True, slots=True)
class Section:
    """The fates of the fields at one place in an API. ``fields.toml`` explains the attributes."""

    fates: Mapping[str, Fate] = field(default_factory=dict)
    only: Mapping[str, list[str]] = field(default_factory=dict)
    neutral: Extra = EMPTY_MAPPING

    def fate(self, name: str, target: str) -> Fate | None:
        """Returns a field's fate on its way to the API ``target``, or None if it is unknown."""
        return "translated" if target in self.only.get(name, ()) else self.fates.get(name)


def _read_section(data: Json) -> Section:
    fates = {name: fate for fate in _FATES for name in data.get(fate, "").split()}
    only = {name: targets.split() for name, targets in data.get("only", {}).items()}
    return Section(fates, only, data.get("neutral", {}))


SECTIONS = {
    place: _read_section(data)
    for place, data in tomllib.loads((files(__package__) / "fields.toml").read_text()).items()
}
_EMPTY_SECTION = Section()


def type_key(kind: object) -> str:
    """Returns the table's name for a type of content or tool."""
    return f"type={_VERSION_DATE.sub('', str(kind))}"


class FieldFilter:
    """Applies the table to one request in the API ``source``, for a provider with ``target``.

    ``name`` is the target's name in error messages.
    """

    def __init__(self, source: str, target: str, name: str) -> None:
        self._source, self._target, self._name = source, target, name
        self.same_schema = source == target
        self._ignored_fields: dict[str, None] = {}

    @property
    def ignored_fields(self) -> tuple[str, ...]:
        """The names of the optional fields that were dropped from the request."""
        return tuple(self._ignored_fields)

    def check_request(self, request: ChatRequest) -> None:
        """Notes the fields that are dropped. Raises CannotTranslate if one is refused."""
        self.check("request", request.extra)
        self.check("request", _optional_settings(request))
        for message in request.messages:
            self.check("messages", message.extra)
        for part in request.parts():
            if isinstance(part, (Text, Media, ToolCall, ToolResult)):
                self.check("messages", part.extra)
        for tool in request.tools:
            if isinstance(tool, Tool):
                self.check("tools", {**tool.extra, "strict": tool.strict})

    def check(self, place: str, fields: Extra) -> None:
        """Like ``check_request``, for the fields of one object at a place in the table."""
        if fields:
            self._check(f"{self._source}.{place}", fields, "", "refused")

    def _check(self, place: str, fields: Extra, parent: str, default: Fate) -> None:
        section = SECTIONS.get(place, _EMPTY_SECTION)
        for name, value in fields.items():
            if value is None or value == section.neutral.get(name):
                continue
            key = type_key(value) if name == "type" else name
            fate = section.fate(key, self._target) or default
            path = f"{parent}.{name}" if parent else name
            if isinstance(value, dict) and (fate == "nested" or f"{place}.{name}" in SECTIONS):
                inner_place = place if fate == "nested" else f"{place}.{name}"
                self._check(inner_place, value, path, "dropped" if fate == "dropped" else "refused")
            elif fate == "refused" and value not in ("", []):
                raise self.unsupported_error(f"{parent} {value}" if key != name else path)
            elif fate == "dropped":
                self._ignored_fields[parent if default == "dropped" else path] = None

    def keeps(self, place: str, item: Opaque) -> bool:
        """Returns whether a part or tool of another API is translated rather than dropped.

        Raises CannotTranslate if it is refused.
        """
        kind = str(item.data.get("type"))
        section = SECTIONS.get(f"{self._source}.{place}", _EMPTY_SECTION)
        fate = section.fate(type_key(kind), self._target) or "refused"
        if fate == "refused":
            raise self.unsupported_error(f"the tool {kind}" if place == "tools" else kind)
        self.ignore(kind, fate == "dropped")
        return fate == "translated"

    def extra(self, extra: Extra) -> Extra:
        """Returns the extra fields to forward, which only the client's own API understands."""
        return extra if self.same_schema else EMPTY_MAPPING

    def ignore(self, name: str, value: object) -> None:
        """Records that the field ``name`` was dropped, if ``value`` is truthy."""
        if value:
            self._ignored_fields[name] = None

    def reject(self, name: str, value: object) -> None:
        """Raises CannotTranslate for the unsupported field ``name`` if ``value`` is truthy."""
        if value:
            raise self.unsupported_error(name)

    def native(self, item: Opaque) -> Json:
        """Returns a part or tool of the target's own API. Raises CannotTranslate for another's."""
        self.reject(str(item.data.get("type")), item.schema != self._target)
        return item.data

    def unsupported_error(self, name: str) -> CannotTranslate:
        """Returns the error for a field that the provider's schema does not support."""
        return CannotTranslate(
            f"{name} is not supported by this model's API schema ({self._name})",
            "Remove it from the request, or use a model whose provider has the same API as your "
            "client.",
            name,
        )


def _optional_settings(request: ChatRequest) -> Json:
    """Returns the parsed settings that some APIs lack, as the client wrote them."""
    if request.schema == ANTHROPIC:
        return {
            "metadata": {"user_id": request.user or None},
            "stop_sequences": list(request.stop),
            "thinking": {"budget_tokens": request.thinking_budget},
            "tool_choice": {"disable_parallel_tool_use": request.parallel_tools is False},
            "top_k": request.top_k,
        }
    return {
        "metadata": request.metadata or None,
        "n": request.choices if request.choices > 1 else None,
        "parallel_tool_calls": request.parallel_tools,
        "seed": request.seed,
        "stop": list(request.stop),
        "user": request.user or None,
    }


def dropped_output(body: Json, source: str, target: str) -> tuple[str, ...]:
    """Names what a response in the API ``source`` has, but a client of ``target`` does not get."""
    return tuple(dict.fromkeys(_dropped_names(body, SECTIONS[f"{source}.response"], target)))


def _dropped_names(data: Any, section: Section, target: str) -> Iterator[str]:
    for item in data if isinstance(data, list) else (data,):
        if not isinstance(item, dict):
            continue
        key = type_key(item.get("type"))
        if section.fate(key, target) == "dropped":
            yield key.removeprefix("type=")
            continue
        for name, value in item.items():
            fate = section.fate(name, target)
            if fate == "nested":
                yield from _dropped_names(value, section, target)
            elif fate == "dropped" and value:
                yield name
