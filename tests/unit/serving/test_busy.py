"""Who waits behind a long request: his time runs from when he came."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket
import struct
import threading
from time import perf_counter_ns, thread_time
from typing import Any

import pytest

from tests.support.asgi_client import replies
from tests.support.serving.one_write import ASK, HEAD, asked
from tests.support.serving.surfaces_alike import INPUTS, serve
from tests.unit.conftest import BODY
from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.capacity.busy import ARRIVAL_KEY, BusyLoop
from tondo.serving.web.shell import Receive, Scope, Send

MS = 1_000_000


class Connection:
    """A socket whose last bytes came a while ago, as Linux tells it."""

    asked = 0

    def getsockopt(self, level: int, option: int, size: int) -> bytes:
        """``struct tcp_info`` as far as it was asked for."""
        self.asked += 1
        assert (level, option) == (socket.IPPROTO_TCP, socket.TCP_INFO)
        return struct.pack("=52xI", 30)[:size]


def test_who_came_while_the_loop_was_busy_came_then() -> None:
    """The kernel is asked only after long work, and need not know."""

    async def works() -> None:
        busy, connection = BusyLoop(), Connection()
        now = perf_counter_ns()
        assert busy.came(connection, now) == now
        busy.record_work(now - MS // 2, now)
        assert busy.came(connection, now) == now
        assert not connection.asked
        busy.record_work(now - 40 * MS, now)
        assert busy.came(connection, now + MS) == now - 29 * MS
        assert busy.came(object(), now + MS) == now + MS
        assert busy.came(connection, now + SECOND * 1_000) == now + SECOND * 1_000

    asyncio.run(works())


def test_a_long_answer_leaves_before_the_next_request_is_begun() -> None:
    """Else all would leave with the last; of those who wait each has a turn of the loop."""

    async def works() -> list[str]:
        busy, seen = BusyLoop(), list[str]()

        async def request(name: str) -> None:
            await busy.wait_until_unblocked()
            seen.append(name)
            busy.record_work(0, 2 * MS)
            asyncio.get_running_loop().call_soon(seen.append, f"{name} left")

        await asyncio.gather(*map(request, "abc"))
        return seen

    assert asyncio.run(works()) == ["a", "a left", "b", "b left", "c", "c left"]


def test_waiting_requests_run_by_tier_and_then_by_arrival() -> None:
    async def works() -> list[str]:
        busy, seen = BusyLoop(), list[str]()

        async def request(name: str) -> None:
            await busy.wait_until_unblocked(int(name[0]))
            seen.append(name)
            busy.record_work(0, 2 * MS)

        tasks = [asyncio.create_task(request(n)) for n in ("4a", "4b", "3a", "1a", "1b", "3b")]
        asyncio.get_running_loop().call_soon(tasks[3].cancel)
        await asyncio.wait(tasks)
        return seen

    assert asyncio.run(works()) == ["4a", "1b", "3a", "3b", "4b"]


def test_a_deadline_runs_from_when_the_request_came(
    replica: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not from when somebody had time for it."""
    now = perf_counter_ns()
    monkeypatch.setattr("tondo.serving.admission.admission.perf_counter_ns", lambda: now)
    runtime = serve(replica, deadline_us=SECOND)
    statuses = []

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": json.dumps(INPUTS).encode()}

    async def send(message: dict[str, Any]) -> None:
        statuses.append(message.get("status"))

    def ask(waited_ms: int) -> None:
        came = now - waited_ms * MS
        scope = {"type": "http", "method": "POST", "path": "/v2/models/late/infer",
                 "query_string": b"", "headers": [], ARRIVAL_KEY: came}  # fmt: skip
        asyncio.run(replica.app(scope, receive, send))

    ask(100)
    ask(1_000)
    assert statuses == [200, None, 504, None]
    assert [left <= 900 * MILLISECOND for left in runtime.left] == [True]


def test_a_request_says_when_it_came() -> None:
    """In the scope of every one that comes over a socket."""
    seen: list[int] = []

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        seen.append(scope[ARRIVAL_KEY])
        await send(HEAD)
        await send({"type": "http.response.body", "body": b"body"})

    def ask(connection: socket.socket) -> list[bytes]:
        connection.sendall(ASK)
        return [connection.recv(1_000)]

    # After long work the kernel is asked, and counts in steps of some ms.
    before = perf_counter_ns() - 10 * MS
    asked(app, ask)
    assert before < seen[0] < perf_counter_ns()


def test_one_client_alone_is_no_pressure(replica: Any) -> None:
    """However long its requests take, nobody waits for them, and none is refused."""
    runtime, body = serve(replica), json.dumps(BODY).encode()
    scores = runtime.predict

    def predict(matrix: Any) -> Any:
        began = thread_time()
        while thread_time() - began < 0.04:
            pass
        replica.clock.advance(40 * MILLISECOND)
        return scores(matrix)

    runtime.predict = predict  # type: ignore[method-assign]
    head = b"POST /v1/models/late/predict HTTP/1.1\r\nhost: localhost\r\ncontent-length: %d\r\n\r\n"

    def ask(connection: socket.socket) -> list[bytes]:
        found = []
        for _ in range(20):
            connection.sendall(head % len(body) + body)
            found.append(connection.recv(4_096)[:12])
        return found

    assert asked(replica.app, ask) == [b"HTTP/1.1 200"] * 20


@pytest.mark.parametrize("packed", [False, True])
def test_a_long_request_holds_up_no_other(replica: Any, packed: bool) -> None:
    """It ends here only once a short one, which came after it, was answered."""
    runtime, answered = serve(replica), threading.Event()
    scores = runtime.predict

    def predict(matrix: Any) -> Any:
        assert len(matrix) == 1 or answered.wait(60), "the short one waits for the long one"
        return scores(matrix)

    runtime.predict = predict  # type: ignore[method-assign]

    async def ask(rows: int) -> int:
        body = json.dumps({"rows": [BODY] * rows}).encode()
        headers = [(b"content-encoding", b"gzip")] if packed else []
        message = {"type": "http.request", "body": gzip.compress(body) if packed else body}
        sent = await replies(replica.app, "/v1/models/late/predict", [message], headers)
        return int(sent[0]["status"])

    async def both() -> tuple[int, int]:
        long = asyncio.create_task(ask(1_000))
        await asyncio.sleep(0)
        short = await ask(1)
        answered.set()
        return await long, short

    assert asyncio.run(both()) == (200, 200)
    assert replica.log.flush().written == 1_001
