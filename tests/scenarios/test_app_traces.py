"""Traces through the processes of a running platform, and what it knows of one request."""

from __future__ import annotations

from collections.abc import Sequence
from uuid import uuid4

import pytest

from tests.servers.collector import Collector, told
from tests.support.app.installation import Installation, assert_eventually
from tests.support.app.shop import EVENTS_PATH, FAMILY, Body, order

PREDICT, EVENTS = "POST /v1/models/{model}/predict", "POST /v1/sources/{source}/events"

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


def traced(collector: Collector, platform: Installation, path: str, body: Body) -> dict[str, str]:
    """Sends a request that its caller traces; returns the ids of the request and of the trace."""
    ids = {"request": f"asked-{uuid4().hex}", "trace": uuid4().hex}
    parent = f"00-{ids['trace']}-b7ad6b7169203331-01"
    headers = {"traceparent": parent, "X-Request-Id": ids["request"]}
    with platform.client() as client:
        answer = client.post(path, json=body, headers=headers)
    assert answer.status_code == 200, answer.text
    return ids


def spans(collector: Collector, trace: str) -> dict[str, str]:
    """The spans of a trace, each with the name of the one above it."""
    found = {s.span_id: s for s in collector.spans if s.trace_id.hex() == trace}
    above = {s.name: found.get(s.parent_span_id) for s in found.values()}
    return {name: span.name if span else "" for name, span in above.items()}


def test_a_prediction_is_found_by_its_id(
    platform: Installation, collector: Collector, served: int, bodies: Sequence[Body]
) -> None:
    """Its way through the replica is a trace, and its answer is known afterwards."""
    ids = traced(collector, platform, f"/v1/models/{FAMILY}/predict", bodies[0])
    wanted = {PREDICT: "", "features": PREDICT, "model": PREDICT, "log": PREDICT}
    assert_eventually(lambda: spans(collector, ids["trace"]) == wanted, 30, "the trace is whole")
    (request,) = [s for s in collector.spans if told(s).get("tondo.request_id") == ids["request"]]
    assert request.name == PREDICT
    (row,) = assert_eventually(
        lambda: platform.api.logs(ids["request"]), 90, "its prediction is logged"
    )
    assert row["text"].startswith(f"{FAMILY}:{served} (champion) predicted 0.")
    assert row["about"]["entities"] == bodies[0]["entities"]


def test_an_event_is_traced_until_it_is_online(
    platform: Installation, collector: Collector, served: int
) -> None:
    """Through three processes: the replica, the appender, and the stream's worker."""
    ids = traced(collector, platform, EVENTS_PATH, order("QT", 0))
    wanted = {EVENTS: "", "append": EVENTS, "online": "append"}
    assert_eventually(lambda: spans(collector, ids["trace"]) == wanted, 60, "the trace is whole")
