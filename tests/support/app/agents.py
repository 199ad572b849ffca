"""Calls tools as a coding agent does."""

from __future__ import annotations

import json
from typing import Any

import anyio
from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from mcp.shared._httpx_utils import create_mcp_http_client


def asked(client: Client, *calls: tuple[str, dict[str, Any]]) -> list[Any]:
    """The answers of several tools: data, or the text of an error."""

    async def ask() -> list[Any]:
        async with client:
            found = [await client.call_tool(name, arguments) for name, arguments in calls]
        texts = [(answer.content[0].text, answer.is_error) for answer in found]
        return [text if is_error else json.loads(text) for text, is_error in texts]

    return anyio.run(ask)


def over_http(url: str, key: str, mode: str = "auto") -> Client:
    """An agent elsewhere that has this key."""
    http = create_mcp_http_client(headers={"Authorization": f"Bearer {key}"})
    return Client(streamable_http_client(url, http_client=http), mode=mode)
