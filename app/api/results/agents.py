"""Response types for the Model Context Protocol (MCP) server."""

from typing import Any, Literal, NotRequired, TypedDict


class McpResponse(TypedDict):
    """A JSON-RPC response. MCP defines the ``result`` of each method."""

    jsonrpc: Literal["2.0"]
    id: int | str
    result: dict[str, Any]


class McpErrorDetail(TypedDict):
    """A JSON-RPC error code with its description."""

    code: int
    message: str
    data: NotRequired[Any]


class McpErrorResponse(TypedDict):
    """A protocol error. A tool that fails returns a result with ``isError`` instead."""

    jsonrpc: Literal["2.0"]
    id: int | str | None
    error: McpErrorDetail


class UnconfirmedToolCall(TypedDict):
    """A preview of a tool's changes. Repeat the call with ``confirm`` to apply them."""

    done: Literal[False]
    change: str
    request: dict[str, Any]
    plan: dict[str, Any]
    confirm: str


class RunningToolCall(TypedDict):
    """A tool call that is still running. ``next`` explains how to fetch the result."""

    work: str
    progress: tuple[str, int, int] | None
    next: str
