"""A minimal ASGI app that sets the upper bound for uvicorn and Ray Serve throughput."""

from __future__ import annotations

from typing import Any

_BODY = b'{"echo":true}'
_HEADERS = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(_BODY))]


async def echo(scope: Any, receive: Any, send: Any) -> None:
    """Reads the request body and sends a constant response."""
    if scope["type"] != "http":
        return
    while (await receive()).get("more_body", False):
        pass
    await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
    await send({"type": "http.response.body", "body": _BODY})
