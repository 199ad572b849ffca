"""Predictions by the line: in order, while rows are coming, and one bad row is one bad line."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from tests.support.asgi_client import replies
from tondo.app.data.features.service.served_log import request_ids
from tondo.features.durations import HOUR
from tondo.features.errors import DeadlinePassed, Unavailable
from tondo.serving.web import lines
from tondo.serving.web.lines import MAX_LINE_BYTES

PATH, KIND = "/v1/models/late/predict", "application/x-ndjson; charset=utf-8"
SCOPE = {"type": "http", "method": "POST", "path": PATH, "query_string": b"",
         "headers": [(b"content-type", KIND.encode())]}  # fmt: skip


def line(distance: object = 100, **more: object) -> bytes:
    """A row."""
    request = {"distance": distance, "hour": 18, "dest": "BOS"}
    return json.dumps({"entities": {"carrier": "UA"}, "request": request, **more}).encode() + b"\n"


def ask(replica: Any, *parts: bytes) -> list[dict[str, Any]]:
    """The lines of the answer."""
    status, headers, body = replica.raw(PATH, KIND, *parts)
    assert status == 200
    assert headers["content-type"] == "application/x-ndjson"
    assert body.endswith(b"\n")
    return [json.loads(one) for one in body.splitlines()]


def test_every_row_has_its_line(replica: Any) -> None:
    """Wherever the body is cut, with or without an end of line at its end."""
    body = b"".join(line(i) for i in range(600))
    for size in (7_919, len(body)):
        parts = [body[i : i + size] for i in range(0, len(body), size)]
        for sent in (parts, [*parts[:-1], parts[-1].rstrip()]):
            answers = ask(replica, *sent)
            assert [answer["row"] for answer in answers] == list(range(600))
            assert {(answer["prediction"], answer["version"]) for answer in answers} == {(2.5, 1)}
    assert [row["distance"] for row, _ in replica.reader.asked] == [*range(600)] * 4


def test_a_bad_row_says_which_and_stops_no_other(replica: Any) -> None:
    """Its line has status, reason and hint; the log has the others under the ids they are told."""
    bad = [b"{\n", b"\n", line("far"), json.dumps({"rows": [{}, {}]}).encode() + b"\n",
           line(at="2013-01-01T00:00:00Z")]  # fmt: skip
    answers = ask(replica, line(), *bad, line())
    assert [answer["row"] for answer in answers] == list(range(7))
    assert [answer.get("status") for answer in answers] == [None, *[400] * 5, None]
    assert all(answer["detail"] and answer["hint"] for answer in answers[1:6])
    replica.log.flush()
    logged = [one for _, table in replica.sink.tables for one in table["request_id"].to_pylist()]
    assert logged == [answers[0]["request_id"], answers[6]["request_id"]]
    assert len(set(logged)) == 2


def test_every_row_has_the_id_that_outcomes_name(replica: Any) -> None:
    """A label that is kept under it is joined with this row's features, not another's."""
    answers = ask(replica, line(1) + line(2) + b"{\n" + line(3) + line(4))
    replica.log.flush()
    logged = [one for _, table in replica.sink.tables for one in request_ids(table).to_pylist()]
    assert logged == [answers[i]["request_id"] for i in (0, 1, 3, 4)]
    assert len(set(logged)) == 4


def test_what_is_wrong_with_all_ends_the_answer(replica: Any) -> None:
    """An unknown model before the first line, a store that is away as the last."""
    status, _, body = replica.raw("/v1/models/lat/predict", KIND, line())
    assert (status, json.loads(body)["hint"]) == (404, "Did you mean late?")
    replica.reader.failure = Unavailable("the store is away", "later")
    (only,) = ask(replica, line(), line())
    assert only.pop("ends_stream") is True
    assert only == {"row": 0, "status": 503, "detail": "the store is away", "hint": "later"}
    replica.reader.failure = None
    last = ask(replica, line(), b"x" * (MAX_LINE_BYTES + 1), line())[-1]
    assert (last["row"], last["status"]) == (1, 400)


def test_answers_flow_while_rows_are_read(replica: Any) -> None:
    """The client sends its next row only once it has the answer to the one before."""
    answered: asyncio.Queue[bytes] = asyncio.Queue()
    turns = iter(range(4))

    async def receive() -> dict[str, Any]:
        turn = next(turns)
        if turn:
            assert json.loads(await answered.get())["row"] == turn - 1
        return {"type": "http.request", "body": line(), "more_body": turn < 3}

    async def send(message: dict[str, Any]) -> None:
        if message.get("body"):
            answered.put_nowait(message["body"])

    asyncio.run(asyncio.wait_for(replica.app(SCOPE, receive, send), 60))
    assert json.loads(answered.get_nowait())["row"] == 3


@pytest.mark.parametrize("kind", [KIND, "application/json"])
def test_half_a_body_is_no_body(replica: Any, kind: str) -> None:
    """A client that goes away in the middle has asked for what was whole, and nothing else."""
    half = {"type": "http.request", "body": line() + line()[:-9], "more_body": True}
    messages, headers = [half, {"type": "http.disconnect"}], [(b"content-type", kind.encode())]
    asyncio.run(replies(replica.app, PATH, messages, headers))
    assert len(replica.reader.asked) == (1 if kind == KIND else 0)


def test_others_are_served_between_the_turns_of_streams(replica: Any) -> None:
    """However many streams have rows waiting, a single prediction waits for a turn at most."""
    turns: list[str] = []
    predict = replica.predictor.predict

    def seen(name: str, body: Any, request_id: str, **more: Any) -> Any:
        turns.append(request_id)
        return predict(name, body, request_id, **more)

    replica.predictor.predict = seen

    async def ask_one(kind: str, body: bytes) -> None:
        headers = [(b"content-type", kind.encode()), (b"x-request-id", kind[-4:].encode())]
        await replies(replica.app, PATH, [{"type": "http.request", "body": body}], headers)

    async def all_at_once() -> None:
        streams = [asyncio.create_task(ask_one(KIND, line() * 1_000)) for _ in range(9)]
        while len(turns) < 9:
            await asyncio.sleep(0)
        before = len(turns)
        await ask_one("application/json", line())
        assert len(turns) - before <= 2
        await asyncio.gather(*streams)

    asyncio.run(all_at_once())


def test_a_stream_is_let_in_like_others_and_lasts(replica: Any) -> None:
    """Under pressure its model's tier counts; once begun it has all the time that it takes."""

    class Later(dict[str, Any]):
        def get(self, key: str, default: Any = None) -> Any:
            replica.clock.advance(HOUR)
            return super().get(key, default)

    late, kind = Later(type="http.request", body=line() * 40), [(b"content-type", KIND.encode())]
    sent = asyncio.run(replies(replica.app, PATH, [late], kind))
    assert b'"status"' not in b"".join(message.get("body", b"") for message in sent)
    replica.app.admission.shedding.close(0, replica.clock.now())
    status, headers, _ = replica.raw(PATH, KIND, line())
    assert (status, "retry-after" in headers) == (503, True)


def test_streams_are_bounded(replica: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """One more than there may be is 503 and may be asked again; one that has ended makes room."""
    monkeypatch.setattr(lines, "MAX_STREAMS", 1)
    statuses: list[int] = []

    async def send(message: dict[str, Any]) -> None:
        if "status" in message:
            statuses.append(message["status"])

    async def receive() -> dict[str, Any]:
        if len(statuses) == 1:
            await replica.app(SCOPE, receive, send)
        return {"type": "http.request", "body": line()}

    asyncio.run(replica.app(SCOPE, receive, send))
    assert statuses == [200, 503]
    assert ask(replica, line())[0]["prediction"] == 2.5


def test_a_client_that_does_nothing_gives_its_place_to_others(replica: Any) -> None:
    """When the time that it named is up; without one after a minute."""
    headers = [(b"content-type", KIND.encode()), (b"x-request-timeout-seconds", b"0.05")]

    async def serve() -> list[dict[str, Any]]:
        idle: Any = asyncio.Event().wait
        return await asyncio.wait_for(replies(replica.app, PATH, idle, headers), 60)

    assert json.loads(asyncio.run(serve())[1]["body"])["status"] == 504


@pytest.mark.parametrize(("used_by_client_us", "failures"), [(0, 1), (HOUR - 100, 0), (HOUR, 0)])
def test_a_passed_deadline_counts_against_whoever_used_the_time(
    replica, used_by_client_us, failures
):
    """A batch that had the time of the latency SLO, and missed the deadline, is a failure."""
    headers = [(b"content-type", KIND.encode()), (b"x-request-timeout-seconds", b"3600")]

    async def receive():
        replica.clock.advance(used_by_client_us)
        return {"type": "http.request", "body": line()}

    def predict_slowly(*arguments):
        replica.clock.advance(HOUR)
        raise DeadlinePassed("too late", "Try again.")

    replica.predictor.predict = predict_slowly
    sent = asyncio.run(replies(replica.app, PATH, receive, headers))
    assert json.loads(sent[1]["body"])["status"] == 504
    assert replica.app.admission.outcomes()["late"][1] == failures


def test_a_client_that_does_not_read_is_left(replica: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """It cannot be told either."""
    monkeypatch.setattr(lines, "_IDLE_S", 0.05)

    async def send(message: dict[str, Any]) -> None:
        if "status" not in message:
            await asyncio.Event().wait()

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": line(), "more_body": True}

    asyncio.run(asyncio.wait_for(replica.app(SCOPE, receive, send), 60))
    assert ask(replica, line())[0]["prediction"] == 2.5
