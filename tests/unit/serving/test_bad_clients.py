"""Clients that are slow, go away, or send what nobody can read: no other client notices."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from tondo.serving.inputs.body import MAX_BODY

BODY = json.dumps(
    {"entities": {"carrier": "UA"}, "request": {"distance": 1, "hour": 18, "dest": "BOS"}}
).encode()


def request(body: bytes = BODY, path: bytes = b"/v1/models/late/predict", more: str = "") -> bytes:
    """A whole request."""
    head = f" HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n{more}\r\n"
    return b"POST " + path + head.encode() + body


@contextmanager
def connected(port: int) -> Iterator[socket.socket]:
    """A connection that gives up after a minute."""
    with socket.create_connection(("127.0.0.1", port), timeout=60) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield client


def answer(client: socket.socket) -> tuple[int, Any]:
    """Status and JSON of the next answer; 0 if the connection ended instead."""
    with client.makefile("rb") as stream:
        first = stream.readline()
        if not first:
            return 0, None
        size = 0
        while (header := stream.readline()) not in (b"\r\n", b""):
            name, _, value = header.partition(b":")
            size = int(value) if name.lower() == b"content-length" else size
        content = stream.read(size)
    return int(first.split()[1]), json.loads(content) if content.startswith(b"{") else content


def test_a_slow_client_holds_up_nobody(port: int) -> None:
    """Its request comes in pieces; others are answered after each, and so is it in the end."""
    with connected(port) as slow, connected(port) as other:
        whole = request()
        for start in range(0, len(whole), 20):
            slow.sendall(whole[start : start + 20])
            other.sendall(request())
            assert answer(other)[0] == 200
        assert answer(slow)[0] == 200


def test_slow_clients_take_nobodys_place(replica: Any, port: int) -> None:
    """However many send half a request: they have none among those in flight."""
    with ExitStack() as stack:
        slow = [stack.enter_context(connected(port)) for _ in range(300)]
        for client in slow:
            client.sendall(request()[:-9])
        with connected(port) as other:
            other.sendall(request())
            assert answer(other)[0] == 200
        assert replica.app.admission.in_flight == 0
        slow[0].sendall(request()[-9:])
        assert answer(slow[0])[0] == 200


@pytest.mark.parametrize("sent", [request()[:-9], request()[:30], b"POST"])
def test_a_client_that_ends_too_early_gets_no_prediction(
    replica: Any, port: int, sent: bytes
) -> None:
    """A connection that is shut for writing in the middle of a request ends."""
    with connected(port) as client:
        client.sendall(sent)
        client.shutdown(socket.SHUT_WR)
        assert answer(client)[0] in (0, 400)
    with connected(port) as other:
        other.sendall(request())
        assert answer(other)[0] == 200
    assert len(replica.reader.asked) == 1


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (request(b"[" * 500 + b"]" * 500), 400),
        (request(b"[" * 100_000), 400),
        (request(BODY.replace(b'"distance": 1', b'"distance": NaN')), 200),
        (request(b'{"rows": [' + b" " * 10_000_000 + b"]}"), 400),
        (request(b" " * (MAX_BODY + 1)), 413),
        (request(b'{"at": [' + b"{}," * 500_000 + b"0]}"), 413),
        (request(b'{"at": ' + b"[" * 1_020 + b"]" * 1_020 + b"}"), 400),
        (request(path=b"/v1/models/%ff%00%2f/predict"), 404),
        (request(path=b"/v1/models/\xff/predict"), 400),
        (request(path=b"/v2/models/late/versions/x/infer"), 404),
        (request(more="X-Request-Id: \u00e9\r\n"), 200),
        (b"\x16\x03\x01\x02\x00\x01", 400),
        (b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: x\r\n\r\n", 400),
    ],
)
def test_what_nobody_can_read_has_its_status(port: int, sent: bytes, status: int) -> None:
    """And the next client its prediction."""
    with connected(port) as client:
        client.sendall(sent)
        assert answer(client)[0] == status
    with connected(port) as other:
        other.sendall(request())
        assert answer(other)[0] == 200
