"""Each request is counted by either the front door or a replica, never by both."""

from __future__ import annotations

import asyncio
import tracemalloc
from typing import Any

import orjson
import pytest

from tests.unit.conftest import BODY
from tondo.features.errors import DeadlinePassed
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
