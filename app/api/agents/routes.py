"""The Model Context Protocol (MCP) route, which exposes operations to coding agents."""

from __future__ import annotations

from functools import partial
from typing import Any

from fastapi import Response

from tondo.app.access.roles import Identity, Role
from tondo.app.api.agents.tools import Run
from tondo.app.api.problems import in_own_terms
from tondo.app.api.results.agents import McpErrorResponse, McpResponse
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import AnyOperation, Scope
from tondo.app.operations.worker import begin
from tondo.features.system.extras import how_to_install, is_missing

routes = Routes("Agents")


class _Answer(Response):
    """Delegates reading the request and writing the response to the MCP library."""

    def __init__(self, run: Run) -> None:
        super().__init__()
        self._run = run

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        from tondo.app.api.agents.server import over_http

        await over_http(self._run, scope, receive, send)


@routes.add(
    "POST",
    "/mcp",
    Role.VIEWER,
    Scope.CHOSEN,
    result=McpResponse | McpErrorResponse,
    responses={202: {"description": "A notification was accepted. There is no body."}},
)
def agents(platform: Installed, who: Caller) -> Response:
    """Exposes the operations as Model Context Protocol tools (streamable HTTP)."""
    if is_missing("mcp"):
        raise Unavailable("MCP support is not installed on this platform", how_to_install("mcp"))
    return _Answer(partial(_run, platform, who))


def _run(platform: Platform, who: Identity, operation: AnyOperation, **arguments: Any) -> Any:
    try:
        operation.check(platform, who, **arguments)
        return begin(platform, who, operation, **operation.named(platform, who, **arguments))
    except Exception as error:
        raise in_own_terms(error) from error
