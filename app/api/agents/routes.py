"""The Model Context Protocol (MCP) route, which exposes operations to coding agents."""

from __future__ import annotations

from functools import partial
from typing import Any

from fastapi import Response

from tondo.app.access.roles import Identity, Role
from tondo.app.api.agents.tools import Run
from tondo.app.api.problems import sanitize_error
from tondo.app.api.results.agents import McpErrorResponse, McpResponse
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import AnyOperation, Scope
from tondo.app.operations.worker import start_operation
from tondo.features.system.extras import is_module_missing, module_install_hint

routes = RouteGroup("Agents")


class _McpHttpResponse(Response):
    """Delegates reading the request and writing the response to the MCP library."""

    def __init__(self, run_operation: Run) -> None:
        super().__init__()
        self._run = run_operation

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        from tondo.app.api.agents.server import serve_mcp_request

        await serve_mcp_request(self._run, scope, receive, send)


@routes.add(
    "POST",
    "/mcp",
    Role.VIEWER,
    Scope.CHOSEN,
    result=McpResponse | McpErrorResponse,
    responses={202: {"description": "Notification accepted. The response body is empty."}},
)
def agents(platform: PlatformDep, who: Caller) -> Response:
    """Exposes the operations as Model Context Protocol tools (streamable HTTP)."""
    if is_module_missing("mcp"):
        raise Unavailable(
            "MCP support is not installed on this platform", module_install_hint("mcp")
        )
    return _McpHttpResponse(partial(_run_operation, platform, who))


def _run_operation(
    platform: Platform, who: Identity, operation: AnyOperation, **arguments: Any
) -> Any:
    try:
        operation.check(platform, who, **arguments)
        return start_operation(
            platform, who, operation, **operation.named(platform, who, **arguments)
        )
    except Exception as error:
        raise sanitize_error(error) from error
