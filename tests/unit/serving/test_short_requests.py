"""Short requests that are answered at once get the responses that the usual way would give."""

from __future__ import annotations

import asyncio
import gzip
import json
import re
import socket
from collections.abc import Iterator, Sequence
from typing import Any

import pytest
import uvicorn

from tests.unit.conftest import BODY, Bench
from tondo.features.system.deadline import NO_DEADLINE, current_deadline
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.capacity.dedicated_replicas import ReplicaPlacement
from tondo.serving.inputs.call import Call, Response
from tondo.serving.logs import REQUEST_ID
from tondo.serving.web import short_requests
from tondo.serving.web.shell import FastPathMiddleware, Receive, Scope, Send
from tondo.serving.web.short_requests import ShortRequests
from tondo.serving.web.tier_path import TierRouter

PREDICT = "/v1/models/late/predict"
WHOLE = json.dumps(BODY).encode()
TENSOR = {"name": "features", "datatype": "FP32", "shape": [1, 2], "data": [1.0, 2.0]}
ROW = {"rows": [BODY] * 3}


class Served:
    """An application behind the protocol; ``usual`` has the paths that took the usual way."""

    def __init__(self, replica: Bench) -> None:
        self.replica = replica
        self.usual: list[str] = []
        self.left: list[tuple[str, bool]] = []

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answers the usual way. Nothing of an earlier request may be in its context."""
        self.usual.append(scope["path"])
        self.left.append((REQUEST_ID.get(), current_deadline() is NO_DEADLINE))
        await self.replica.app(scope, receive, send)

    def exchange(self, *sent: bytes, keep_alive_s: int = 60) -> bytes:
        """Sends these pieces on one connection, and returns what comes until it is closed.

        After a whole request it waits for an answer.
        """

        async def serve() -> bytes:
            listening = socket.create_server(("127.0.0.1", 0))
            settings = uvicorn.Config(
                self,
                http=ShortRequests,
                lifespan="off",
                log_config=None,
                timeout_keep_alive=keep_alive_s,
            )
            server = uvicorn.Server(settings)
            running = asyncio.create_task(server.serve([listening]))
            reader, writer = await asyncio.open_connection(*listening.getsockname())
            found = b""
            for piece in sent:
                writer.write(piece)
                await writer.drain()
                head, end, body = piece.partition(b"\r\n\r\n")
                if end and _length(piece) == len(body):
                    head = await reader.readuntil(b"\r\n\r\n")
                    found += head + await reader.readexactly(_length(head))
                else:
                    await asyncio.sleep(0.01)
            found += await asyncio.wait_for(reader.read(), 30)
            writer.close()
            server.should_exit = True
            await running
            return found

        return asyncio.run(serve())


def _length(message: bytes) -> int:
    """How long a message's head says that its body is."""
    found = re.match(rb".+?\r\ncontent-length: (\d+)(?=\r\n).*?\r\n\r\n", message, re.I | re.S)
    return int(found[1]) if found else 0


@pytest.fixture
def served(replica: Any) -> Iterator[Served]:
    """The replica's application, open for short requests."""
    before = FastPathMiddleware.handler, FastPathMiddleware.at_once
    FastPathMiddleware.open(replica.app)
    short_requests._header_cache.clear()
    yield Served(replica)
    FastPathMiddleware.handler, FastPathMiddleware.at_once = before


def request(
    path: str = PREDICT,
    body: bytes = WHOLE,
    headers: Sequence[str] = (),
    close: bool = False,
    method: str = "POST",
) -> bytes:
    """The bytes of a request."""
    lines = [
        f"{method} {path} HTTP/1.1",
        "Host: localhost",
        f"Content-Length: {len(body)}",
        *headers,
    ]
    lines += ["Connection: close"] if close else []
    return "\r\n".join([*lines, "", ""]).encode() + body


def answers(received: bytes) -> list[tuple[int, dict[str, str], Any]]:
    """The responses, without what differs from one request to the next."""
    found = []
    while received:
        head, _, rest = received.partition(b"\r\n\r\n")
        first, *lines = head.decode().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines)
        length = int(headers["content-length"])
        body = re.sub(r'"request_id":"[^"]*"|would take [\d.]+ ms', "", rest[:length].decode())
        kept = {k: v for k, v in headers.items() if k not in ("date", "x-request-id", "connection")}
        assert headers["x-request-id"]
        found.append((int(first.split()[1]), kept, body))
        received = rest[length:]
    return found


@pytest.mark.sampled
@pytest.mark.parametrize(
    "asked",
    [
        request(),
        request(f"{PREDICT}?explain=1"),
        request(body=json.dumps(ROW).encode()),
        request(headers=["Content-Type: application/json; charset=utf-8"]),
        request("/v1/features/flights", json.dumps(BODY).encode()),
        request("/v2/models/late/infer", json.dumps({"inputs": [TENSOR]}).encode()),
        request("/v1/models/l%61te/predict"),
        request(headers=["X-Request-Timeout-Seconds: 5"]),
        request("/v1/models/other/predict"),
        request("/v1/nothing"),
        request(body=b"{"),
        request(body=b""),
        request(body=b'{"entities": {"carrier": 3}}'),
        request(headers=["X-Request-Timeout-Seconds: soon"]),
        request(headers=["X-Request-Timeout-Seconds: 0.000001"]),
        request(body=gzip.compress(WHOLE), headers=["Content-Encoding: gzip"]),
        request("/v1/models", b"", method="GET"),
    ],
)
def test_both_ways_give_the_same_response(served: Served, asked: bytes) -> None:
    """Twice on a connection: the second time, the head is known."""
    last = request(close=True)
    quick = answers(served.exchange(asked, asked, last))
    FastPathMiddleware.at_once = None
    usual = answers(served.exchange(asked, asked, last))
    assert quick == usual
    assert len(quick) == 3


def test_a_short_request_takes_no_task(served: Served) -> None:
    """Whether it comes whole or in pieces; of several at once, only the first one."""
    whole = request()
    pieces = [whole[i : i + 40] for i in range(0, len(whole), 40)]
    received = served.exchange(whole, *pieces, whole + whole, request(close=True))
    assert [status for status, _, _ in answers(received)] == [200] * 5
    assert served.usual == [PREDICT] * 3  # the two pipelined requests, and the one that closes


def test_what_has_to_wait_takes_the_usual_way(served: Served) -> None:
    """A model that is not in memory; then the next request finds it there."""
    served.replica.cache.keep(set(), set())
    received = served.exchange(request(), request(), request(close=True))
    assert [status for status, _, _ in answers(received)] == [200] * 3
    assert served.usual == [PREDICT, PREDICT]
    assert served.left == [("", True)] * 2


def test_a_body_in_parts_and_an_expectation_take_the_usual_way(served: Served) -> None:
    """Uvicorn answers the expectation before the client sends its body."""
    chunked = (
        b"POST "
        + PREDICT.encode()
        + b" HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
        b"%x\r\n%b\r\n0\r\n\r\n" % (len(WHOLE), WHOLE)
    )
    expecting = request(headers=["Expect: 100-continue"], close=True)
    received = served.exchange(chunked, expecting[: -len(WHOLE)], WHOLE)
    first, _, rest = received.partition(b"HTTP/1.1 100 Continue\r\n\r\n")
    assert [status for status, _, _ in answers(first) + answers(rest)] == [200, 200]


def test_clients_of_http_1_0_get_the_end_of_the_connection(served: Served) -> None:
    """They wait for it, unless they ask for another request; Uvicorn never grants that."""
    old = request(headers=["Connection: keep-alive"]).replace(b"HTTP/1.1", b"HTTP/1.0")
    ((status, _, _),) = answers(served.exchange(old))
    assert status == 200


@pytest.mark.parametrize(("tier", "status"), [(3, 200), (1, 308)])
def test_a_tier_answers_for_its_own_models(served: Served, tier: int, status: int) -> None:
    """Under its path, also once the head is known; for other tiers the client is sent there."""
    replica, place = served.replica, ReplicaPlacement(frozenset({tier}), tier)
    replica.app = TierRouter(replica.app, replica.app.handler, place)
    FastPathMiddleware.open(replica.app)
    path = f"/t{tier}{PREDICT}"
    received = served.exchange(*[request(path)] * 3, request(path, close=True))
    heads = received.split(b"HTTP/1.1 ")[1:]
    assert [int(head[:3]) for head in heads] == [status] * 4
    assert len(served.usual) == (1 if status == 200 else 4)


def test_a_new_connection_stays_open(served: Served) -> None:
    """Also if its first request has a head that is known from another connection."""
    for _ in range(3):
        received = served.exchange(request(), request(), request(close=True))
        assert [status for status, _, _ in answers(received)] == [200] * 3


def test_an_idle_connection_is_closed(served: Served) -> None:
    """After the time that is set, counted from the last request."""
    assert len(answers(served.exchange(request(), request(), keep_alive_s=1))) == 2


def test_a_later_state_is_served_to_known_heads(served: Served) -> None:
    """A head that is known says nothing about the answer."""
    predicted = [body for _, _, body in answers(served.exchange(request(), request(close=True)))]
    served.replica.reader.served.values[0] = 7.5
    again = [body for _, _, body in answers(served.exchange(request(), request(close=True)))]
    assert len(set(predicted)) == len(set(again)) == 1
    assert predicted != again


def test_a_handler_is_asked_only_once(served: Served) -> None:
    """Whether the head is known or not; what it has found out stays with the request."""
    asked, answer, found = [], served.replica.app.at_once, list[object]()
    app = served.replica.app

    def at_once(call: Call) -> Response | None:
        asked.append(call.path)
        call.more_scope = [("tondo.number", len(asked))]
        return answer(call) if len(asked) in (2, 4) else None

    class Noting:
        async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
            found.append(scope.get("tondo.number"))
            await app(scope, receive, send)

    served.replica.app = Noting()
    FastPathMiddleware.at_once = at_once
    received = served.exchange(*[request()] * 5, request(close=True))
    assert [status for status, _, _ in answers(received)] == [200] * 6
    assert len(asked) == 5
    assert found == [1, 3, 5, None]


def test_only_costly_requests_leave_the_fast_path_after_a_stall(replica, monkeypatch):
    """The slower path would let the backlog behind a stall grow further."""
    headers = {b"host": b"localhost", b"content-length": b"%d" % len(WHOLE)}
    monkeypatch.setattr(BUSY_LOOP, "is_stuck", True)

    async def serve_after(cost_us):
        for _ in range(30):
            replica.app.admission.enter(PREDICT, headers).__enter__().end(cost_us)
        return replica.app.at_once(Call(PREDICT, headers, WHOLE))

    assert asyncio.run(serve_after(200))[0] == 200
    assert asyncio.run(serve_after(5_000)) is None
