"""What holds for one surface holds for all: who is let in, for how long, which model is spared."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.asgi_client import replies
from tests.support.serving.surfaces_alike import INPUTS, LINES, SURFACES, Answered, serve
from tests.unit.conftest import BODY
from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.handler import request_field_names

every_surface = pytest.mark.parametrize(
    "ask", SURFACES, ids=["json", "lines", "arrow", "v2 json", "v2 arrow", "handle"]
)


@every_surface
def test_a_model_that_fails_is_spared_on_every_surface(
    replica: Any, ask: Callable[[Any], Answered], caplog: Any
) -> None:
    """Whichever way it failed, and whichever way it is asked then; it comes back on all."""
    runtime = serve(replica)
    assert ask(replica) == (200, [2.5], 0)
    runtime.is_broken = True
    assert [ask(replica)[0] for _ in range(5)] == [500] * 5
    for record in (each for each in caplog.records if hasattr(each, "status")):
        assert record.model == "late, version 1"
        assert "2013" not in "".join(getattr(record, "fields", ())), "values may be about people"
    asked = len(runtime.left)
    assert [each(replica)[0] for each in SURFACES] == [503] * len(SURFACES)
    assert len(runtime.left) == asked


@every_surface
def test_the_constant_stands_in_on_every_surface(
    replica: Any, ask: Callable[[Any], Answered], caplog: Any
) -> None:
    """And says so."""
    serve(replica, constant=0.5).is_broken = True
    assert ask(replica) == (200, [0.5], 4)


@every_surface
def test_every_surface_has_the_models_deadline(
    replica: Any, ask: Callable[[Any], Answered]
) -> None:
    """Nothing waits for ever, and what a request cost is known afterwards."""
    runtime = serve(replica, deadline_us=70 * MILLISECOND)
    ask(replica)
    assert runtime.left == [70 * MILLISECOND]
    assert replica.app.admission.in_flight == replica.app.admission.waiting == 0


@every_surface
def test_every_surface_is_refused_under_pressure(
    replica: Any, ask: Callable[[Any], Answered]
) -> None:
    """Before anything is read for it; and it is counted."""
    serve(replica, tier=4)
    replica.app.admission.shedding.close(0, replica.clock.now())
    assert ask(replica) == (503, [], 0)
    assert replica.reader.asked == []
    replica.metrics.flush()
    counts = {name: labels for name, _, labels in replica.exporter.counts}
    assert counts["tondo_refused_total"] == {"reason": "Overloaded"}
    assert counts["tondo_requests_total"]["status"] == "503"


def test_who_names_a_version_gets_that_one_or_none(replica: Any, caplog: Any) -> None:
    """A constant is no version."""
    serve(replica, constant=0.5).is_broken = True
    assert replica.ask("/v2/models/late/versions/1/infer", INPUTS)[0] == 500
    assert replica.ask("/v2/models/late/infer", {"inputs": []})[0] == 400


def test_a_stream_waits_for_its_turn_under_pressure(replica: Any) -> None:
    """Its rows are not refused one after the other, only held up; nobody waits for ever."""
    serve(replica, tier=4)
    admission = replica.app.admission
    sent: list[dict[str, Any]] = []
    parts = iter([json.dumps(BODY).encode() + b"\n"] * 2)

    async def receive() -> dict[str, Any]:
        if sent[1:]:  # the first row was answered; from now on tier 4 is closed for a while
            admission.shedding.close(0, replica.clock.now())
            asyncio.get_running_loop().call_later(0.1, replica.clock.advance, 5 * SECOND)
        body = next(parts, b"")
        return {"type": "http.request", "body": body, "more_body": bool(body)}

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    scope = {"type": "http", "method": "POST", "path": "/v1/models/late/predict",
             "query_string": b"", "headers": [(b"content-type", LINES.encode())]}  # fmt: skip
    asyncio.run(asyncio.wait_for(replica.app(scope, receive, send), 60))
    answers = [json.loads(one["body"]) for one in sent[1:] if one["body"]]
    assert [answer.get("prediction") for answer in answers] == [2.5, 2.5]


def test_a_time_that_a_client_names_is_for_the_whole_stream(replica: Any) -> None:
    """The last line says that it was up."""
    serve(replica)
    row = json.dumps(BODY).encode() + b"\n"
    turns = iter([0, 1, 0])

    async def receive() -> dict[str, Any]:
        turn = next(turns)
        replica.clock.advance(turn * SECOND)
        return {"type": "http.request", "body": row, "more_body": True}

    headers = [(b"content-type", LINES.encode()), (b"x-request-timeout-seconds", b"0.5")]
    sent = asyncio.run(replies(replica.app, "/v1/models/late/predict", receive, headers))
    answers = [json.loads(one["body"]) for one in sent[1:] if one["body"]]
    assert [answer.get("status") for answer in answers] == [None, 504]


def test_a_caller_in_the_cluster_names_its_time(replica: Any) -> None:
    """As ``timeout_s``; features have one, too."""
    runtime = serve(replica)
    answer = asyncio.run(replica.replica.predict("late", json.dumps(BODY).encode(), timeout_s=0.05))
    assert (answer["predictions"], runtime.left) == ([2.5], [50 * MILLISECOND])
    assert asyncio.run(replica.replica.features("late", BODY, timeout_s=1))["rows"]


def test_a_caller_in_the_cluster_may_count_his_requests(replica: Any) -> None:
    """An id that is a number is one that the log can keep; without one, the request gets one."""
    serve(replica)
    answers = [asyncio.run(replica.replica.predict("late", BODY, id)) for id in (4711, "")]
    assert answers[0]["request_id"] == "4711"
    assert len(answers[1]["request_id"]) == 32


@pytest.mark.parametrize(
    ("body", "names"),
    [
        (
            b'{"entities": {"card": "a"}, "request": {"amount": 2}}',
            ["entities.card", "request.amount"],
        ),
        (b'{"rows": [{"entities": {"card": "a"}}, 3]}', ["entities.card"]),
        (b'{"rows": [3]}', []),
        (b"ARROW1", []),
        ([1, 2], []),
    ],
)
def test_a_log_has_the_names_of_fields(body: Any, names: list[str]) -> None:
    """Whatever was sent, and without values."""
    assert request_field_names(body) == names
