"""What holds for one surface holds for all: who is let in, for how long, which model is spared."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pytest

from tests.asgi_client import replies
from tests.unit.conftest import BODY
from tests.unit.test_serving_tables import ARROW, stream
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.system.deadline import current_deadline
from tondo.serving.handler import fields_in
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.web.problem import status_of

LINES = "application/x-ndjson"
INPUTS = {"inputs": [{"name": "features", "datatype": "FP32", "shape": [1, 2], "data": [1.5, 2]}]}
Answered = tuple[int, list[float], int]
"""Status, predictions, and the level of degradation."""


def table(**columns: object) -> bytes:
    """One row as an Arrow stream."""
    return stream(pa.table({name: [value] for name, value in columns.items()}))


def native(replica: Any) -> Answered:
    """JSON with entity keys."""
    status, _, answer = replica.ask("/v1/models/late/predict")
    told = answer.get("degradation", {"level": 0})
    return status, answer.get("predictions", []), told["level"]


def lines(replica: Any) -> Answered:
    """One row as a line; a stream that has begun is 200, whatever its lines say."""
    status, _, answer = replica.raw("/v1/models/late/predict", LINES, json.dumps(BODY).encode())
    said = json.loads(answer)
    found = [said["prediction"]] if "prediction" in said else []
    return said.get("status", status), found, said.get("degradation", {"level": 0})["level"]


def by_table(path: str, **columns: object) -> Callable[[Any], Answered]:
    """An Arrow stream, of keys and fields or of features."""

    def ask(replica: Any) -> Answered:
        status, _, answer = replica.raw(f"{path}", ARROW, table(**columns))
        if status != 200:
            return status, [], 0
        found = pa.ipc.open_stream(answer).read_all()
        told = json.loads(found.schema.metadata.get(b"degradation", b'{"level": 0}'))
        return status, found["prediction"].to_pylist(), told["level"]

    return ask


def tensors(replica: Any) -> Answered:
    """The Open Inference Protocol in JSON."""
    status, _, answer = replica.ask("/v2/models/late/infer", INPUTS)
    if status != 200:
        return status, [], 0
    told = answer.get("parameters", {"degradation": 0})
    return status, answer["outputs"][0]["data"], told["degradation"]


def by_handle(replica: Any) -> Answered:
    """A call in the cluster."""
    try:
        answer = asyncio.run(replica.replica.predict("late", BODY))
    except Exception as error:
        return status_of(error)[0], [], 0
    return 200, answer["predictions"], answer["degradation"]["level"]


SURFACES = [
    native,
    lines,
    by_table("/v1/models/late/predict", carrier="UA", distance=100, hour=18, dest="BOS"),
    tensors,
    by_table("/v2/models/late/infer", delay=1.5, distance=2.0),
    by_handle,
]
every_surface = pytest.mark.parametrize(
    "ask", SURFACES, ids=["json", "lines", "arrow", "v2 json", "v2 arrow", "handle"]
)


class Timed:
    """A runtime that breaks when told to; it keeps the time that each call had."""

    def __init__(self, replica: Any) -> None:
        self.is_broken = False
        self.left: list[int] = []
        model = replica.predictor.model("late")
        self._runtime = model.runtime
        object.__setattr__(model, "runtime", self)

    def predict(self, matrix: Any) -> Any:
        """Scores, or fails."""
        self.left.append(current_deadline().left())
        if self.is_broken:
            raise RuntimeError("secret")
        return self._runtime.predict(matrix)


def serve(replica: Any, **policy: Any) -> Timed:
    """Model ``late`` with this policy."""
    policies = (ServingPolicy("late", "flights.late", **policy),)
    models = (DesiredModel("late", 1, "/p", "d1"),)
    replica.replica.set_models(DesiredState(models, (), 2, policies))
    return Timed(replica)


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
    assert fields_in(body) == names
