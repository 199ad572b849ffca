"""A client of an ASGI application that sends its request as a test says."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

Message = dict[str, Any]


async def replies(
    app: Any,
    path: str,
    client: Callable[[], Awaitable[Message]] | Iterable[Message],
    headers: Sequence[tuple[bytes, bytes]] = (),
) -> list[Message]:
    """What the application sends for a POST whose messages are given, or come from a function."""
    sent, coming = [], None if callable(client) else iter(client)

    async def receive() -> Message:
        return await client() if coming is None else next(coming)  # type: ignore[operator]

    async def send(message: Message) -> None:
        sent.append(message)

    scope = {"type": "http", "method": "POST", "path": path, "query_string": b""}
    await app({**scope, "headers": list(headers)}, receive, send)
    return sent
