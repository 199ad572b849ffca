"""Servers on loopback, each on a port of its own, which end with a block."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from email import message_from_bytes
from email.policy import default
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import StreamRequestHandler, ThreadingTCPServer
from ssl import SSLContext
from typing import Any

import uvicorn

Answer = Callable[[str, str, Mapping[str, str], bytes], tuple[int, bytes]]
"""The status and content for a request's method, path, headers and content."""


@contextmanager
def on_port(app: Any) -> Iterator[int]:
    """The port where an ASGI application answers meanwhile."""
    server = uvicorn.Server(uvicorn.Config(app, port=0, log_level="warning"))
    thread = threading.Thread(target=server.run, daemon=True)
    thread.start()
    moment = threading.Event()
    while not server.started and thread.is_alive():
        moment.wait(0.01)
    yield server.servers[0].sockets[0].getsockname()[1]
    server.should_exit = True
    thread.join(10)


@contextmanager
def answering(answer: Answer) -> Iterator[str]:
    """The address where a function answers meanwhile."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            status, content = answer(self.command, self.path, self.headers, asked)
            self.send_response(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        def do_GET(self) -> None:
            self.do_POST()

        def log_message(self, format: str, *args: object) -> None:
            """Logs nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def mail_server(
    mails: list[Any],
    commands: list[bytes] | None = None,
    tls: SSLContext | None = None,
    starttls: bool = False,
) -> Iterator[int]:
    """The port of a server that keeps the mails that it accepts, and all commands.

    With ``tls`` it encrypts from the start, or after ``starttls``. It knows no user named nobody,
    and always asks to try the user busy later.
    """

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):  # the client did not trust the certificate
                if tls and not starttls:
                    self.encrypt()
                self.wfile.write(b"220 here\r\n")
                while line := self.rfile.readline():
                    if commands is not None:
                        commands.append(line.strip())
                    self.reply(line)
            self.request.close()

        def encrypt(self) -> None:
            self.rfile.close()
            self.request = tls.wrap_socket(self.request, server_side=True)
            self.setup()

        def reply(self, line: bytes) -> None:
            command = line[:4].upper()
            offer = b"250-STARTTLS\r\n" if starttls else b""
            replies = {
                b"AUTH": b"235 welcome\r\n",
                b"DATA": b"354 go on\r\n",
                b"EHLO": b"250-here\r\n" + offer + b"250 AUTH PLAIN\r\n",
                b"QUIT": b"221 bye\r\n",
                b"STAR": b"220 go on\r\n",
            }
            default_reply = b"550 no such user\r\n" if b"<nobody@" in line else b"250 yes\r\n"
            default_reply = b"450 try later\r\n" if b"<busy@" in line else default_reply
            self.wfile.write(replies.get(command, default_reply))
            if command == b"STAR":
                self.encrypt()
            elif command == b"DATA":
                body = b"".join(iter(self.rfile.readline, b".\r\n"))
                mails.append(message_from_bytes(body, policy=default))
                self.wfile.write(b"250 kept\r\n")

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()
