"""The ``tondo mcp`` command."""

from __future__ import annotations

from tondo.app.client.session import current_client


def mcp() -> None:
    """Run an MCP server for a coding agent.

    The agent starts this command and uses the Model Context Protocol on standard input and output.
    """
    from tondo.app.api.agents.server import serve_stdio

    serve_stdio(current_client()._transport.start)
