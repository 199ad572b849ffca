"""An answer leaves in one piece, and nothing waits for what does not come."""

from __future__ import annotations

import asyncio
import socket

from tests.support.serving.one_write import ASK, HEAD, asked
from tondo.serving.web.shell import Receive, Scope, Send


def test_head_and_body_come_together() -> None:
    """One read has the whole answer, time after time on one connection."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send(HEAD)
        await send({"type": "http.response.body", "body": b"body"})

    def ask(connection: socket.socket) -> list[bytes]:
        found = []
        for _ in range(3):
            connection.sendall(ASK)
            found.append(connection.recv(4_096))
        return found

    for answer in asked(app, ask):
        assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
        assert answer.endswith(b"\r\n\r\nbody")


def test_a_head_does_not_wait_for_a_slow_body() -> None:
    """The body here comes only once the client has read the head."""
    has_read = asyncio.Event()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send(HEAD)
        loops.append(asyncio.get_running_loop())
        await has_read.wait()
        await send({"type": "http.response.body", "body": b"body"})

    loops: list[asyncio.AbstractEventLoop] = []

    def ask(connection: socket.socket) -> list[bytes]:
        connection.sendall(ASK)
        head = connection.recv(4_096)
        loops[0].call_soon_threadsafe(has_read.set)
        return [head, connection.recv(4_096)]

    head, body = asked(app, ask)
    assert head.endswith(b"\r\n\r\n")
    assert body == b"body"


def test_an_answer_that_closes_is_whole() -> None:
    """Also without a body, and where the connection ends with it."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        headers = [(b"content-length", b"0"), (b"connection", b"close")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": b""})

    def ask(connection: socket.socket) -> list[bytes]:
        connection.sendall(ASK)
        parts = []
        while part := connection.recv(4_096):
            parts.append(part)
        return [b"".join(parts)]

    (answer,) = asked(app, ask)
    assert answer.endswith(b"\r\n\r\n")


def test_who_wants_another_protocol_is_answered_in_this_one() -> None:
    """Nothing here speaks WebSocket."""
    wish = ASK[:-2] + b"connection: upgrade\r\nupgrade: websocket\r\n\r\n"

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send(HEAD)
        await send({"type": "http.response.body", "body": scope["type"].encode()})

    def ask(connection: socket.socket) -> list[bytes]:
        connection.sendall(wish)
        return [connection.recv(4_096)]

    assert asked(app, ask)[0].endswith(b"\r\n\r\nhttp")
