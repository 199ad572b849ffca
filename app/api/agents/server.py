"""The Model Context Protocol (MCP) server for coding agents."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, partial
from importlib.metadata import version
from typing import Any

import anyio
import orjson
from mcp import types
from mcp.server import Server
from mcp.server.stdio import stdio_server
from mcp.server.streamable_http_manager import StreamableHTTPSessionManager

from tondo.app.api.agents.tools import TOOLS, Run
from tondo.app.errors import NotFound, TondoError
from tondo.app.operations.declaring import current_interface
from tondo.features.values.naming import did_you_mean

_INSTRUCTIONS = """\
Tondo is a machine-learning platform: features, models, deployments and their history.
Find features and models before you make new ones. Tools that change something first answer with a
plan and a text to confirm it: show the plan to the person you work for, then repeat the call."""


def serve_stdio(run_operation: Run) -> None:
    """Serves MCP on standard input and output until the agent closes the input."""
    server = _build_server(run_operation)

    async def serve() -> None:
        async with stdio_server() as (read_stream, write_stream):
            await server.run(read_stream, write_stream, server.create_initialization_options())

    anyio.run(serve)


async def serve_mcp_request(run_operation: Run, scope: Any, receive: Any, send: Any) -> None:
    """Handles one stateless MCP request."""
    manager = StreamableHTTPSessionManager(
        _build_server(run_operation), json_response=True, stateless=True
    )
    async with manager.run():
        await manager.asgi_app(scope, receive, send)


@cache
def _tool_definitions() -> list[types.Tool]:
    """Returns the MCP tool definitions. Cached, because building their schemas is slow."""
    return [
        types.Tool(
            name=tool.name,
            description=tool.description,
            input_schema=tool.arguments.model_json_schema(),
            annotations=types.ToolAnnotations(
                read_only_hint=not tool.operation.changes, open_world_hint=False
            ),
        )
        for tool in TOOLS.values()
    ]


def _build_server(run_operation: Run) -> Server[Any]:
    async def list_tools(context: Any, params: Any) -> types.ListToolsResult:
        return types.ListToolsResult(tools=_tool_definitions())

    async def call_tool(context: Any, params: types.CallToolRequestParams) -> types.CallToolResult:
        invoke_tool = partial(_call_tool, run_operation, params.name, params.arguments or {})
        text, is_error = await anyio.to_thread.run_sync(invoke_tool)
        content: list[types.ContentBlock] = [types.TextContent(type="text", text=text)]
        return types.CallToolResult(content=content, is_error=is_error)

    return Server(
        "tondo",
        version=version("tondo"),
        instructions=_INSTRUCTIONS,
        on_list_tools=list_tools,
        on_call_tool=call_tool,
    )


def _call_tool(run_operation: Run, name: str, arguments: Mapping[str, Any]) -> tuple[str, bool]:
    """Calls a tool. Returns its JSON result or error message, and whether it failed."""
    current_interface.set("MCP")  # each call has its own context
    try:
        if name not in TOOLS:
            raise NotFound(f"tool {name!r} not found", did_you_mean(name, TOOLS, "tools"))
        result = TOOLS[name].answer(run_operation, arguments)
        return orjson.dumps(result, default=str, option=orjson.OPT_NON_STR_KEYS).decode(), False
    except TondoError as error:
        return f"{error.what}\n{error.hint}".strip(), True
