"""Raw HTTP requests to a replica."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable

import uvicorn

from tondo.serving.web.response_buffering import CoalescingHttpProtocol
from tondo.serving.web.shell import App

HEAD = {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"4")]}
ASK = b"GET / HTTP/1.1\r\nhost: here\r\n\r\n"


def asked(app: App, ask: Callable[[socket.socket], list[bytes]]) -> list[bytes]:
    """What ``ask`` reads from a server with this application."""

    async def serve() -> list[bytes]:
        listening = socket.create_server(("127.0.0.1", 0))
        settings = uvicorn.Config(app, http=CoalescingHttpProtocol, lifespan="off", log_config=None)
        server = uvicorn.Server(settings)
        running = asyncio.create_task(server.serve([listening]))
        with socket.create_connection(listening.getsockname(), 60) as connection:
            found = await asyncio.to_thread(ask, connection)
        server.should_exit = True
        await running
        return found

    return asyncio.run(serve())
