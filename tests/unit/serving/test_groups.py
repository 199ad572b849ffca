"""Misses, degraded rows, chains, grids and functions share passes, and get what they get alone."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

import tondo.features as f
from tests.support.features.online_world import COMPUTED, LIFE, VIEW, plan
from tests.support.serving.ready_requests import request, start_replica
from tondo.features.definitions.grid import Grid
from tondo.features.durations import HOUR
from tondo.features.online.grid_reader import GridReader
from tondo.features.online.reader import FeatureReader
from tondo.features.system import fibers
from tondo.serving.inputs.plan import request_shape
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState


@pytest.fixture
def server(tmp_path, monkeypatch):
    return start_replica(tmp_path, monkeypatch)


CHAIN = {
    "parts": [
        {"name": "first", "model": "t1"},
        {"name": "second", "model": "t4", "reads": {"limit": "first"}, "when": {"first": [8, 14]}},
    ],
    "weights": {},
}


@f.function
def halve(x: float) -> float:
    return x / 2


CALLED = f.RequestView("called", request={"limit": float}, features={"half": halve(f.col("limit"))})


class SlowStore:
    """Suspends each read for some turns of the loop."""

    def __init__(self, store):
        self.store, self.versions = store, store.versions

    def read(self, entities, at):
        assert fibers.can_wait(), "a read must not block the event loop"
        fibers.wait(asyncio.ensure_future(asyncio.sleep(0.002)))
        return self.store.read(entities, at)


class Runner:
    """Computes ``halve`` in a later turn of the loop. For 99, it waits for ``is_released``."""

    def __init__(self):
        self.is_released = lambda: True

    def submit(self, batch):
        if (99.0,) in map(tuple, batch.rows) and not self.is_released():
            asyncio.get_running_loop().call_later(0.001, self.submit, batch)
            return
        for index, (x,) in enumerate(batch.rows):
            asyncio.get_running_loop().call_soon(batch.resolve, index, (x / 2,))

    def report(self, failures):
        raise AssertionError(failures)


def deploy(server, kind, *, is_slow=False, **policy):
    """Serves the models t1 and t4 and their chain, with an empty cache."""
    service = plan(VIEW, CALLED if kind == "functions" else COMPUTED)
    service = replace(service, grid=Grid(HOUR)) if kind == "grid" else service
    store = SlowStore(server.world.store) if is_slow else server.world.store
    create = GridReader if kind == "grid" else FeatureReader
    reader = server.cached = create(service, store, cache_us=LIFE, clock=server.world.clock)
    server.runner = Runner()
    server.reader = SimpleNamespace(
        read=lambda *arguments: reader.read(*arguments, server.runner), read_ready=reader.read_ready
    )
    changes = {"plan": request_shape(service), "calls_functions": kind == "functions"}
    server.cache._load = lambda wanted: replace(server.load(wanted), **changes)
    models = tuple(DesiredModel(f"t{tier}", tier + 1, "/p", f"e{tier}") for tier in (1, 4))
    policies = ServingPolicy("t4", **policy), ServingPolicy("both", chain=CHAIN)
    server.replica.set_models(DesiredState(models, (), 2, policies=policies))


def exchange(server, cached_keys, requests):
    server.world.store.silent, is_silent = False, server.world.store.silent
    server.cached.clear_cache()
    server.exchange(*(request(cached_keys, model=name) for name in ("t1", "t4", "both")))
    server.world.store.silent, server.world.store.asked = is_silent, []
    responses, log = server.exchange(*requests)
    # The hint of an internal error has the request's id.
    return [(status, status != 500 and body) for status, body in responses], log


@pytest.mark.parametrize("seed", range(24))
def test_requests_get_what_they_would_get_alone(server, monkeypatch, seed):
    random = Random(seed)
    kind, model = random.choice(["plain", "grid", "functions"]), random.choice(["t4", "both"])
    deploy(server, kind, is_slow=seed % 2, constant=random.choice([None, 0.25]))
    server.world.store.silent = random.random() < 0.4
    limits = [*range(1, 13), *range(14, 20)] * 2 + ["x", 13] * (seed % 3)
    requests = [
        request(random.choices("abcd", k=random.choice([1, 1, 3])), random.choice(limits), model)
        for _ in range(12)
    ]
    cached_keys = random.choice(["a", "ac", "abcd"])
    together, calls = exchange(server, cached_keys, requests), len(server.calls)
    assert server.app.admission.in_flight == 0
    monkeypatch.setattr(server.app.handler, "handle_group", lambda *_: None)
    assert exchange(server, cached_keys, requests) == together
    assert seed % 3 or calls < len(server.calls)


@pytest.mark.parametrize("is_slow", [False, True])
def test_misses_share_a_read_after_the_hits_are_answered(server, is_slow):
    deploy(server, "plain", is_slow=is_slow)
    responses, _ = exchange(server, "a", [*map(request, ["b", "a", "cb", "a", "d"])])
    assert [status for status, _ in responses] == [200] * 5
    assert server.calls == [("t4", 2), ("t4", 4)]
    assert [len(entities) for entities in server.world.store.asked] == [3]


def test_each_part_of_a_chain_has_one_pass_and_one_log_file(server):
    deploy(server, "plain")
    exchange(server, "a", [request("a", limit, "both") for limit in (1, 9, 10, 20)])
    assert server.calls == [("t1", 4), ("t4", 2)]
    assert sorted(table.num_rows for _, table in server.sink.tables) == [2, 4, 4]


def test_a_slow_function_holds_up_only_its_own_request(server):
    deploy(server, "functions")
    server.runner.is_released = lambda: ("t4", 3) in server.calls
    responses, _ = exchange(server, "a", [request("a", limit) for limit in (1, 99, 2, 3)])
    assert [body["predictions"] for _, body in responses] == [[1], [99], [2], [3]]
    assert server.calls == [("t4", 3), ("t4", 1)]
