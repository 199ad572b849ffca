"""Requests that are ready together share one pass, and each gets what it would get alone."""

from collections import Counter
from types import SimpleNamespace

import pytest

from tests.support.serving.ready_requests import request, start_replica
from tondo.app.access.keys import KeyFile
from tondo.serving.arms.split import Split, serving_name
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.inputs.call import Call
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.reads import ReadCounter
from tondo.serving.tracing.replica import TracedApp
from tondo.serving.web import ready_requests, short_requests
from tondo.serving.web.access import FileKeyValidator
from tondo.serving.web.shell import FastPathMiddleware


@pytest.fixture
def server(tmp_path, monkeypatch):
    return start_replica(tmp_path, monkeypatch)


@pytest.mark.parametrize("rate", [1.0, 0.6])
def test_each_row_of_a_shared_pass_has_its_own_caller(server, rate, tmp_path):
    """Only the operator's key may name another caller."""
    file = KeyFile(tmp_path / "keys.json", server.clock)
    keys = {name: file.create(name) for name in ("ann", "bob", "operator")}
    server.app.handler.keys = FileKeyValidator(tmp_path / "keys.json", server.clock)
    server.predictor.reads = ReadCounter(print)
    senders = 3 * [("ann", ""), ("bob", "eve"), ("operator", "cleo"), ("operator", "dan")]
    requests = [
        request(rows, header=f"authorization: Bearer {keys[key]}\r\nx-tondo-caller: {user}")
        for (key, user), rows in zip(senders, 4 * ["a", "bca", "b"], strict=True)
    ]
    for _ in range(2):  # alone, and then together
        _, log = server.exchange(*requests, rate=rate)
        callers = {(number % 4, row["_caller"]) for (number, _), row in log.items()}
        assert callers == {*enumerate(["key:ann", "key:bob", "cleo", "dan"])}
    assert server.calls == 4 * [("t4", 5)]


@pytest.mark.parametrize("rate", [1.0, 0.6])
def test_responses_and_logged_rows_are_those_of_single_requests(server, rate):
    requests = [request(keys, n) for n, keys in enumerate(["a", "bca", "b", "cc", "d", "ab"])]
    server.exchange(*requests)
    together = server.exchange(*requests, rate=rate)
    assert server.calls == [("t4", 10)]
    assert server.app.admission.outcomes()["t4"][:2] == (12, 0)
    assert 0 < len(together[1]) <= 9 + (rate == 1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server.app.handler, "handle_group", lambda *_: None)
        assert server.exchange(*requests, rate=rate) == together


@pytest.mark.parametrize(
    ("other", "status"),
    [
        (request("a", "x"), 400),
        (request("a", 13), 500),
        (request("a", host="example.com"), 403),
        (request("a", timeout="0.000001"), 504),
    ],
    ids=["invalid", "failing", "unauthorized", "late"],
)
def test_a_failure_stays_with_its_request(server, other, status):
    for _ in range(2):
        responses, rows = server.exchange(request("a", 11), other, other, request("b", 12))
        assert [each for each, _ in responses] == [200, status, status, 200]
        assert {key: row["prediction"] for key, row in rows.items()} == {(0, 0): 11, (3, 0): 12}


def test_a_failed_group_is_counted_and_logged(server, caplog):
    for _ in range(2):  # the first exchange fills the cache
        caplog.clear()
        server.exchange(request("a", 11), request("a", 13))
    server.app.handler.metrics.flush()
    assert ("tondo_failed_groups_total", 1, {"reason": "AssertionError"}) in server.exporter.counts
    assert "grouped requests failed" in caplog.messages


def test_tier_1_goes_first_and_no_hit_waits_for_the_store(server):
    requests = [request("a"), request("b"), request("a", model="t1")]
    server.exchange(*requests), server.exchange(*requests)
    server.world.store.silent = True
    responses, _ = server.exchange(request("z"), *requests)
    assert server.calls == [("t1", 1), ("t4", 2), ("t4", 1)]
    assert [body["degradation"]["level"] for _, body in responses] == [2, 0, 0, 0]


def test_requests_keep_their_own_ids(server):
    server.exchange(request("a"))
    server.exchange(*(request("a", header=f"x-request-id: r{n}") for n in range(3)))
    assert (server.calls, server.ids) == ([("t4", 3)], ["r0", "r1", "r2"])
    assert len(short_requests._header_cache) == 1


def test_each_arm_scores_its_own_requests(server, monkeypatch):
    canary = DesiredModel(serving_name("t4", "canary"), 5, "/p", "d5", "canary")
    models = canary, server.predictor.loaded.models["t4"]
    split = Split("t4", "salt", shares={"canary": 0.5})
    server.replica.set_models(DesiredState(models, (), 2, splits=(split,)))
    requests = [request(keys, 20 + n) for n, keys in enumerate([*"abcdefgh", "ab", "cd"])]
    server.exchange(*requests)
    together = server.exchange(*requests)
    assert [name for name, _ in server.calls] == ["t4", canary.name]
    monkeypatch.setattr(server.app.handler, "handle_group", lambda *_: None)
    assert server.exchange(*requests) == together
    tallies = server.predictor.loaded.trials["t4"].data()["arms"]
    arms = [body["model"]["arm"] for _, body in together[0]]
    assert {arm: each["requests"] for arm, each in tallies.items()} == Counter(3 * arms)


def test_a_group_is_refused_like_its_requests(server, monkeypatch):
    requests = [request("a"), request("b"), request("a", model="t1")]
    server.exchange(*requests)
    server.app.admission.shedding.close(4, server.clock.now())
    with monkeypatch.context() as patch:
        patch.setattr(server.app.handler, "handle_group", lambda *_: None)
        alone = server.exchange(*requests)
    assert [status for status, _ in alone[0]] == [503, 503, 200]
    monkeypatch.setattr(server.app.handler, "handle_inline", None)
    assert server.exchange(*requests[:2])[0] == alone[0][:2]
    assert server.app.admission.outcomes()["t4"][:2] == (2, 4)


def test_only_the_requests_that_waited_too_long_time_out(server, monkeypatch):
    server.exchange(request("a"))
    waits = iter([0, 61 * 10**9, 0])
    monkeypatch.setattr(BUSY_LOOP, "came", lambda _, now: now - next(waits))
    responses, _ = server.exchange(*[request("a")] * 3)
    assert ([status for status, _ in responses], server.calls) == ([200, 504, 200], [("t4", 2)])


def test_a_traced_request_leaves_its_group(server, monkeypatch):
    server.exchange(request("a"))
    decisions = iter([None, "sampled", None, None])  # one for each request, even for the miss
    app = TracedApp(server.app, SimpleNamespace(sampled=lambda _: next(decisions)))
    monkeypatch.setattr(FastPathMiddleware, "at_once", app.at_once)
    responses, _ = server.exchange(*map(request, "aaaz"))
    assert [status for status, _ in responses] == [200] * 4
    assert server.calls == [("t4", 2), ("t4", 1), ("t4", 1)]


@pytest.mark.parametrize(("connections", "turns"), [(0, 1), (5, 6), (1_000, 65)])
def test_a_burst_of_connections_is_accepted_first_but_cannot_starve_requests(connections, turns):
    callbacks, served = [], []
    loop = SimpleNamespace(call_soon=lambda *call: callbacks.append(call), time=float)
    ready = ready_requests.ReadyRequests(loop)
    ready.add(
        ready_requests.RequestKind(), SimpleNamespace(serve_alone=served.append), Call("/", {})
    )
    for turn, (callback, *arguments) in enumerate(callbacks):
        ready.has_accepted = turn < connections
        callback(*arguments)
    assert (len(callbacks), len(served)) == (turns, 1)
