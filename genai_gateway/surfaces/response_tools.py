"""Tools specific to the Responses schema: namespaced functions and free-text custom tools.

Other schemas see them as plain functions, and calls are converted back to the form that the client
declared. Codex uses both kinds.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

import orjson

from tondo.genai_gateway.conversation import (
    OPENAI_RESPONSES,
    Extra,
    Json,
    Opaque,
    Tool,
    ToolCall,
)
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.surfaces.surface import read_tool

# The only argument of a custom tool.
_INPUT_FIELD = "input"
_CUSTOM_TOOL_SCHEMA = {
    "type": "object",
    "properties": {_INPUT_FIELD: {"type": "string"}},
    "required": [_INPUT_FIELD],
}


@dataclass(frozen=True, slots=True)
class _ToolDeclaration:
    """A tool's original declaration in the client's request."""

    name: str
    namespace: str = ""
    takes_text: bool = False


def read_tools(fields: FieldReader) -> Iterator[Tool | Opaque]:
    """Parses a request's tool definitions. Raises BadRequest if one is invalid."""
    for tool in fields.each("tools", []):
        kind = tool.text("type")
        if kind == "function":
            yield read_tool(tool, "parameters", {})
        elif kind == "namespace":
            namespace = tool.text("name")
            for nested_tool in tool.each("tools"):
                is_custom = nested_tool.any("type") == "custom"
                function = (
                    _custom_tool_to_function(nested_tool)
                    if is_custom
                    else read_tool(nested_tool, "parameters", {})
                )
                yield replace(function, name=qualified_name(namespace, function.name))
        elif kind == "custom":
            yield _custom_tool_to_function(tool)
        else:
            yield Opaque(OPENAI_RESPONSES, tool.data)


def read_function_call(fields: FieldReader) -> ToolCall:
    """Parses a function call from an earlier turn. Raises BadRequest."""
    namespace = fields.text("namespace", "")
    call_id, name, arguments = map(fields.text, ("call_id", "name", "arguments"))
    return ToolCall(call_id, qualified_name(namespace, name), arguments)


def read_custom_tool_call(fields: FieldReader) -> ToolCall:
    """Parses a custom tool call from an earlier turn. Raises BadRequest."""
    call_id, name, text = map(fields.text, ("call_id", "name", "input"))
    name = qualified_name(fields.text("namespace", ""), name)
    return ToolCall(call_id, name, orjson.dumps({_INPUT_FIELD: text}).decode())


class ClientTools:
    """Maps plain functions back to the client's namespaced and custom tools."""

    def __init__(self, document: Extra) -> None:
        self._declarations_by_name = dict(_parse_declarations(document))

    def is_custom_tool(self, name: str) -> bool:
        """Checks whether a function represents a custom tool with free-text input."""
        return name in self._declarations_by_name and self._declarations_by_name[name].takes_text

    def item(self, call: Json) -> Json:
        """Converts a function call to an output item of the tool type the client declared."""
        declaration = self._declarations_by_name.get(call.get("name", ""))
        if declaration is None:
            return call
        if declaration.namespace:
            call = {**call, "name": declaration.name, "namespace": declaration.namespace}
        if not declaration.takes_text:
            return call
        other_fields = {name: value for name, value in call.items() if name != "arguments"}
        return {
            **other_fields,
            "type": "custom_tool_call",
            "input": extract_tool_input(call["arguments"]),
        }


def extract_tool_input(arguments: str) -> str:
    """Returns a call's ``input`` string, or the raw arguments if there is none."""
    try:
        data: Any = orjson.loads(arguments)
    except orjson.JSONDecodeError:
        return arguments
    text = data.get(_INPUT_FIELD) if isinstance(data, dict) else None
    return text if isinstance(text, str) else arguments


def qualified_name(namespace: str, name: str) -> str:
    """Returns the name that a tool in a namespace has in the other APIs."""
    return f"{namespace.rstrip('_')}__{name}" if namespace else name


def _custom_tool_to_function(tool: FieldReader) -> Tool:
    """Converts a custom tool to a function, with its grammar in the description."""
    text, spec = tool.text("description", ""), tool.mapping("format", {})
    grammar = spec.get("definition")
    if grammar:
        text += f"\n\nThe input must follow this {spec.get('syntax', '')} grammar:\n{grammar}"
    return Tool(tool.text("name"), text.strip(), _CUSTOM_TOOL_SCHEMA, extra=tool.unread_fields())


def _parse_declarations(document: Mapping[str, Any]) -> Iterator[tuple[str, _ToolDeclaration]]:
    for tool in document.get("tools") or ():
        if tool["type"] == "namespace":
            for nested_tool in tool["tools"]:
                declaration = _ToolDeclaration(
                    nested_tool["name"], tool["name"], nested_tool.get("type") == "custom"
                )
                yield qualified_name(tool["name"], nested_tool["name"]), declaration
        elif tool["type"] == "custom":
            yield tool["name"], _ToolDeclaration(tool["name"], takes_text=True)
