"""Adapts a request for a provider that uses a different API schema than the client."""

from __future__ import annotations

from dataclasses import replace

from tondo.genai_gateway.conversation import ChatRequest, Opaque, Part, Text, Tool, ToolResult
from tondo.genai_gateway.errors import CannotTranslate

# Provider-hosted tools that are safe to drop. Dropping any other hosted tool, such as file search,
# would produce an incorrect response.
_OPTIONAL_TOOLS = ("image_generation", "tool_search", "web_fetch", "web_search")


def adapt_to_schema(
    request: ChatRequest, schema: str, name: str
) -> tuple[ChatRequest, tuple[str, ...]]:
    """Drops optional hosted tools that the provider does not support.

    Returns the updated request and the types of the dropped tools. ``name`` is the schema's display
    name. Raises CannotTranslate if a tool call is required and no tools remain.
    """
    dropped_tools = [tool for tool in request.tools if _should_drop(tool, schema)]
    if any(_is_tool_reference(part) for part in request.parts()):
        messages = (
            replace(m, parts=tuple(map(_reference_to_text, m.parts))) for m in request.messages
        )
        request = replace(request, messages=tuple(messages))
    if not dropped_tools:
        return request, ()
    dropped_types = tuple(
        str(tool.data.get("type")) for tool in dropped_tools if isinstance(tool, Opaque)
    )
    supported_tools = tuple(tool for tool in request.tools if tool not in dropped_tools)
    if supported_tools:
        return replace(request, tools=supported_tools), dropped_types
    choice = request.tool_choice
    if choice is not None and choice.mode in ("any", "one"):
        raise CannotTranslate(
            f"tool_choice requires a tool call, but this model's API schema ({name}) does not"
            f" support tool {dropped_types[0]}",
            "Remove tool_choice, or use a model whose provider supports this tool.",
            "tools",
        )
    # Providers reject tool settings in a request without tools.
    return replace(request, tools=(), tool_choice=None, parallel_tools=None), dropped_types


def _should_drop(tool: Tool | Opaque, schema: str) -> bool:
    if not isinstance(tool, Opaque) or tool.schema == schema:
        return False
    return str(tool.data.get("type")).startswith(_OPTIONAL_TOOLS)


def _is_tool_reference(part: Part) -> bool:
    """Checks whether a part is a tool search result that references a tool in the request."""
    return isinstance(part, Opaque) and part.data.get("type") == "tool_reference"


def _reference_to_text(part: Part) -> Part:
    if isinstance(part, ToolResult):
        return replace(part, parts=tuple(map(_reference_to_text, part.parts)))
    if isinstance(part, Opaque) and _is_tool_reference(part):
        return Text(f"The tool {part.data.get('tool_name')} is available.")
    return part
