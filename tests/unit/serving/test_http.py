"""The HTTP shell: statuses, problems, bodies in parts, and the lane past Serve's own path."""

from __future__ import annotations

import asyncio
import gzip
import json
import threading
from typing import Any

import pytest

from tests.support.asgi_client import replies
from tests.unit.conftest import BODY, json_lines
from tondo.features.errors import Unavailable
from tondo.serving.inputs.body import MAX_BODY
from tondo.serving.web.shell import FastPathMiddleware


@pytest.mark.parametrize(
    ("path", "method", "body", "status"),
    [
        ("/v1/models/late/predict", "POST", BODY, 200),
        ("/v1/models/other/predict", "POST", BODY, 404),
        ("/v1/models/late/predict", "GET", BODY, 405),
        ("/v1/models/late", "POST", BODY, 404),
        ("/v1/models/late/predict", "POST", b"{", 400),
        ("/v1/models/late/predict", "POST", b"", 400),
        ("/v1/models/late/predict", "POST", {"entities": {"carrier": 3}}, 400),
        ("/v1/models/late/predict", "POST", {"rows": []}, 400),
        ("/v1/models/late/predict", "POST", {"rows": [BODY] * 10_001}, 413),
        ("/v1/models/late/predict", "POST", b" " * (MAX_BODY + 1), 413),
        ("/v1/models", "GET", b"", 200),
        ("/healthz", "GET", b"", 200),
    ],
)
def test_every_request_has_its_status(
    replica: Any, path: str, method: str, body: object, status: int
) -> None:
    """Errors are problem details with a hint; every answer carries a request id."""
    found, headers, answer = replica.ask(path, body, method)
    assert found == status
    assert headers["x-request-id"]
    if status != 200:
        assert headers["content-type"] == "application/problem+json"
        assert answer["status"] == status
        assert answer["detail"]
        assert answer["hint"]
        assert answer["request_id"] == headers["x-request-id"]


def test_a_body_may_come_in_parts(replica: Any) -> None:
    """The parts are put together; too many of them are refused once the whole has come."""
    content = json.dumps(BODY).encode()
    parts = [{"type": "http.request", "body": content[i : i + 7], "more_body": True}
             for i in range(0, len(content), 7)]  # fmt: skip
    end = {"type": "http.request", "body": b""}
    path = "/v1/models/late/predict"
    assert replica.ask(path, messages=[*parts, end])[0] == 200
    big = {"type": "http.request", "body": b" " * (MAX_BODY // 2 + 1), "more_body": True}
    assert replica.ask(path, messages=[big, big, end])[0] == 413


def test_a_file_that_was_appended_to_is_read_to_its_end(replica: Any) -> None:
    """``gzip >> file`` adds a member: none is lost, and a torn one is no end."""
    content = json.dumps({"rows": [BODY] * 2}).encode()
    packed = gzip.compress(content[:50]) + gzip.compress(content[50:])
    path, headers = "/v1/models/late/predict", [(b"content-encoding", b"gzip")]
    status, _, answer = replica.ask(path, packed, headers=headers)
    assert (status, answer["predictions"]) == (200, [2.5] * 2)
    assert replica.ask(path, packed[:-9], headers=headers)[0] == 400


def test_bodies_have_only_so_much_memory(replica: Any) -> None:
    """What is more is 503 and may come again; what was answered makes room."""
    bodies = replica.app._body_budget
    bodies.most = 100_000
    part = {"type": "http.request", "body": b" " * 40_000, "more_body": True}
    end = {"type": "http.request", "body": json.dumps(BODY).encode()}
    path = "/v1/models/late/predict"
    found = [replica.ask(path, messages=[part] * parts + [end])[0] for parts in (4, 3, 4, 3)]
    assert (found, bodies.held) == ([503, 200, 503, 200], 0)


def test_a_body_that_is_dropped_takes_no_memory(replica: Any) -> None:
    """However long it goes on: others may send theirs meanwhile."""
    held = []
    part = {"type": "http.request", "body": b" " * (MAX_BODY // 2 + 1), "more_body": True}

    async def receive() -> dict[str, Any]:
        held.append(replica.app._body_budget.held)
        return {**part, "more_body": len(held) < 6}

    sent = asyncio.run(replies(replica.app, "/v1/models/late/predict", receive))
    assert (held, sent[0]["status"]) == ([0] * 6, 413)


def test_a_store_that_is_away_is_503_and_may_be_asked_again(replica: Any) -> None:
    """Nothing was found out, so the client may try again."""
    replica.reader.failure = Unavailable("the store is away")
    status, headers, answer = replica.ask("/v1/models/late/predict")
    assert (status, headers["retry-after"], answer["detail"]) == (503, "1", "the store is away")


def test_an_unforeseen_error_says_nothing_of_itself(replica: Any) -> None:
    """The client gets 500 and a request id; the reason is in the log under that id."""
    replica.reader.failure = RuntimeError("secret")
    with json_lines("tondo.serving") as lines:
        status, headers, answer = replica.ask("/v1/models/late/predict")
    assert status == 500
    assert "secret" not in json.dumps(answer)
    (line,) = lines()
    assert line["request_id"] == headers["x-request-id"]
    assert "RuntimeError: secret" in line["error"]


def test_the_lane_passes_serves_own_paths_on(replica: Any) -> None:
    """Health checks stay Serve's; predictions take the lane once it is open."""
    taken: list[str] = []

    async def serves(scope: Any, receive: Any, send: Any) -> None:
        taken.append(scope["path"])
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body", "body": b"{}"})

    before = FastPathMiddleware.handler
    lane = FastPathMiddleware(serves)
    try:
        FastPathMiddleware.handler = None
        replica.call(lane, "GET", "/healthz", [])
        FastPathMiddleware.open(replica.app)
        replica.call(lane, "GET", "/-/healthz", [])
        message = {"type": "http.request", "body": b""}
        assert replica.call(lane, "GET", "/healthz", [message])[0] == 200
    finally:
        FastPathMiddleware.handler = before
    assert taken == ["/healthz", "/-/healthz"]


def test_nothing_is_done_for_a_client_who_has_gone(replica: Any) -> None:
    """A long request may wait for others; if its client leaves meanwhile, no feature is read."""
    stores_answer, reads = threading.Event(), replica.reader.read

    def read(*rows: Any) -> Any:
        assert stores_answer.wait(30)
        return reads(*rows)

    replica.reader.read = read
    long = json.dumps({"rows": [BODY] * 1_000}).encode()

    async def ask(client_goes: bool) -> int:
        messages = iter([{"type": "http.request", "body": long}, {"type": "http.disconnect"}])

        async def receive() -> dict[str, Any]:
            message = next(messages)
            if message["type"] == "http.disconnect" and not client_goes:
                await asyncio.Event().wait()
            return message

        sent = await replies(replica.app, "/v1/models/late/predict", receive)
        return int(sent[0]["status"])

    async def three() -> list[int]:
        asked = [asyncio.create_task(ask(client_goes)) for client_goes in (False, False, True)]
        while replica.app.admission.in_flight < 3:
            await asyncio.sleep(0)
        await asyncio.sleep(0)  # the client who goes is heard
        stores_answer.set()
        return await asyncio.gather(*asked)

    assert asyncio.run(three()) == [200, 200, 504]
    assert len(replica.reader.asked) == 2 * 1_000
