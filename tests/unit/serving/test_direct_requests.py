"""Each request is counted by either the front door or a replica, never by both."""

from __future__ import annotations

import asyncio
import tracemalloc
from functools import partial
from time import perf_counter_ns
from typing import Any

import orjson
import pytest

from tests.support.serving.surfaces_alike import serve
from tests.unit.conftest import BODY
from tondo.features.durations import SECOND
from tondo.features.errors import DeadlinePassed
from tondo.serving.capacity.busy import ARRIVAL_KEY
from tondo.serving.front_door.request_counts import RequestCounts

PATH, NDJSON = "/v1/models/late/predict", "application/x-ndjson"


def counted_by_replica(replica: Any) -> tuple[int, int]:
    return replica.app.admission.outcomes(is_direct=True)["late"][:2]


def test_http_requests_are_left_to_the_front_door(replica: Any) -> None:
    """Answers and failures alike."""
    responses = [replica.ask(PATH)]
    replica.reader.failure = ZeroDivisionError()
    responses.append(replica.ask(PATH))
    assert [status for status, _, _ in responses] == [200, 500]
    assert not any("x-tondo-slo" in headers for _, headers, _ in responses)
    assert counted_by_replica(replica) == (0, 0)


def test_a_replica_counts_calls_that_bypass_the_front_door(replica: Any) -> None:
    """Ray handles take the same way as gRPC."""
    asyncio.run(replica.replica.predict("late", BODY))
    replica.reader.failure = ZeroDivisionError()
    with pytest.raises(ZeroDivisionError):
        asyncio.run(replica.replica.predict("late", BODY))
    assert counted_by_replica(replica) == (1, 1)


def test_a_replica_counts_streams_because_their_status_hides_failures(replica: Any) -> None:
    """A header tells the front door to leave them out."""
    line = orjson.dumps(BODY) + b"\n"
    responses = [replica.raw(PATH, NDJSON, line)]
    replica.reader.failure = ZeroDivisionError()
    responses.append(replica.raw(PATH, NDJSON, line))
    for status, headers, _ in responses:
        assert (status, headers["x-tondo-slo"]) == (200, "excluded")
    assert counted_by_replica(replica) == (1, 1)


@pytest.mark.parametrize(("timeout", "is_excluded"), [(b"0.01", True), (b"0.05", False)])
def test_a_timeout_is_excluded_if_the_client_allowed_less_than_promised(
    replica: Any, monkeypatch: pytest.MonkeyPatch, timeout: bytes, is_excluded: bool
) -> None:
    """The front door cannot tell from the status 504 whose fault it was."""

    def predict(*arguments: object, **options: object) -> None:
        raise DeadlinePassed("too late")

    monkeypatch.setattr(type(replica.predictor), "predict", predict)
    status, headers, _ = replica.ask(PATH, headers=[(b"x-request-timeout-seconds", timeout)])
    assert (status, "x-tondo-slo" in headers) == (504, is_excluded)


@pytest.mark.parametrize(("parts", "busy_with"), [(1, "process_time_ns"), (3, "run_queue_wait_ns")])
@pytest.mark.parametrize(
    ("queued_s", "busy_s", "idle_s", "is_ours"),
    [(0, 0.06, 0, True), (0, 0, 0.06, False), (0, 0.06, 0.3, False), (5, 0, 0.001, True)],
)
def test_a_late_body_is_a_failure_unless_the_replica_was_waiting_for_it(
    replica, monkeypatch, busy_with, parts, queued_s, busy_s, idle_s, is_ours
):
    """For the front door and in the replica's own counts, however the body is split."""
    serve(replica, deadline_us=8 * SECOND)
    left, sent = [*range(parts)], []
    times = {"perf_counter_ns": perf_counter_ns(), "process_time_ns": 0, "run_queue_wait_ns": 0}
    for name in times:
        monkeypatch.setattr(f"tondo.serving.capacity.busy.{name}", partial(times.get, name))

    async def receive():
        times["perf_counter_ns"] += (busy_s + idle_s) * 1e9 / parts
        times[busy_with] += busy_s * 1e9 / parts
        replica.clock.advance(9 * SECOND)
        return {"type": "http.request", "body": b" ", "more_body": left.pop() > 0}

    async def send(message):
        sent.append(message)

    came = times["perf_counter_ns"] - queued_s * 10**9
    scope = {"type": "http", "method": "POST", "path": PATH, "query_string": b"", "headers": []}
    asyncio.run(replica.app(scope | {ARRIVAL_KEY: came}, receive, send))
    assert (sent[0]["status"], b"x-tondo-slo" in dict(sent[0]["headers"])) == (504, not is_ours)
    assert replica.app.admission.outcomes()["late"][1] == is_ours


@pytest.mark.thorough
def test_made_up_names_take_no_memory_beside_5000_models() -> None:
    """Requests for them fail too while there is no replica."""
    counts = RequestCounts()
    counts.deploy({f"m{number}": 0 for number in range(5_000)})

    def fail(names: range) -> None:
        counts.add(b"".join(b"503 SC 0 - /v1/models/m%d/predict\n" % number for number in names))

    tracemalloc.start()
    try:
        fail(range(20_000))  # more than the cache of paths holds
        full, _ = tracemalloc.get_traced_memory()
        fail(range(20_000, 60_000))
        assert tracemalloc.get_traced_memory()[0] < 1.5 * full
    finally:
        tracemalloc.stop()
    assert counts.totals() == {f"m{number}": (0, 1, 0) for number in range(5_000)}
