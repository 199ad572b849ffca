"""Responses to coding agents, over the Model Context Protocol (MCP)."""

from typing import Any, Literal, NotRequired

from typing_extensions import TypedDict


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
    """What a tool would change. Repeat the call with ``confirm`` to make the change."""

    done: Literal[False]
    change: str
    request: dict[str, Any]
    plan: dict[str, Any]
    confirm: str


class RunningToolCall(TypedDict):
    """A tool call that continues in the background; ``next`` says how to get its result."""

    work: str
    progress: tuple[str, int, int] | None
    next: str
