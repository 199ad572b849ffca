"""Every way in which a real store fails: predictions come, and say what they are worth."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import numpy as np
import pytest

from tests.servers.cassandra import CassandraNode
from tests.servers.fault_proxy import FAULTS, FaultProxy, fault_proxy
from tests.servers.redis import RedisServer, redis_server
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.online_jobs import PAIR, SOURCE, VIEW, nothing
from tests.support.features.online_commands import installation
from tests.support.features.online_redis import wait_for
from tests.unit.conftest import Exporter
from tondo.app.catalog.resources import make, resource_from_definition
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.control.plan import plan as plan_of
from tondo.app.data.features.service.online import materialize
from tondo.app.data.features.service.outage_snapshots import is_snapshot_due, take_snapshots
from tondo.app.installation.compose import Platform
from tondo.features import FeatureService
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.serial import to_data
from tondo.features.system.clock import SystemClock
from tondo.serving.inputs.policy import ServingPolicy, index_by_model
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.model import LoadedModel, RespondingVersion
from tondo.serving.predictor import Loaded, Predictor
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp

SERVICE = FeatureService("vital", [VIEW])
LIBRARY = Library.from_definitions([VIEW, SERVICE])
SEEN, NEW = "a", "c"


class Scores:
    """Scores every row 1."""

    def predict(self, matrix: Any) -> Any:
        """One score per row."""
        return np.ones(len(matrix))


class Served:
    """A replica of a platform with two models over one service: only ``spared`` has a fallback."""

    def __init__(self, platform: Platform) -> None:
        made = create_replica(platform, Exporter())
        made.set_models(DesiredState((), (to_data(resolve(LIBRARY, "vital")),), 1))
        found = made.predictor.loaded.services["vital"]
        model = LoadedModel(
            RespondingVersion("shop.vital", 1), "d", found.plan, found.reader,
            lambda rows: np.zeros((len(rows), 1), np.float32), Scores(),
        )  # fmt: skip
        policies = index_by_model([ServingPolicy("spared", tier=1, constant=0.5)])
        cache = ModelCache(lambda desired: model, 1, platform.clock)
        predictor = Predictor(platform.clock, made.log, made.metrics, cache)
        models = {name: DesiredModel(name, 1, "", "d", bytes=1) for name in ("plain", "spared")}
        predictor.swap(Loaded(models, {}), policies)
        self._app = PredictionApp(predictor, OpenAccess(), made.metrics)

    def level(self, model: str, key: str) -> int:
        """The level of an answer that must come."""
        answer = asyncio.run(self._ask(model, key))
        assert answer["predictions"] == ([0.5] if answer["degradation"]["level"] == 4 else [1.0])
        return int(answer["degradation"]["level"])

    def is_well(self) -> bool:
        """Whether the store answers."""
        return self.level("plain", SEEN) == 0

    async def _ask(self, model: str, key: str) -> Any:
        transport = httpx.ASGITransport(app=self._app)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            body = {"entities": {"k": key, "b": 1}}
            answer = await client.post(f"/v1/models/{model}/predict", json=body)
            assert answer.status_code == 200, answer.text
            return answer.json()


def fail(
    proxy: FaultProxy, served: Served, new: tuple[int, int], faults: Sequence[str] = FAULTS
) -> None:
    """At each fault who is cached is stale, ``new`` are others' levels; and it heals."""
    for fault in faults:
        wait_for(served.is_well)
        proxy.fault = fault
        wait_for(lambda: served.level("plain", SEEN) == 1)
        assert (served.level("plain", NEW), served.level("spared", NEW)) == new
        proxy.fault = ""


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RedisServer]:
    """A Redis to be killed."""
    with redis_server(tmp_path) as started:
        yield started


@pytest.fixture
def proxy(redis: RedisServer) -> Iterator[FaultProxy]:
    """What stands before it."""
    with fault_proxy(redis.port) as opened:
        yield opened


@pytest.mark.redis
def test_predictions_come_whatever_fails(
    redis: RedisServer, proxy: FaultProxy, tmp_path: Path
) -> None:
    """Black hole, reset, slow, refused, killed: stale, missing, constant, snapshot; and back."""
    made = installation(
        tmp_path / "home", store="redis", redis_url=f"redis://127.0.0.1:{proxy.port}/0",
        cache_s="0.000001",
    )  # fmt: skip
    platform = replace(made, clock=SystemClock())
    materialize(platform, VIEW, platform.clock.now(), nothing)
    served = Served(platform)
    fail(proxy, served, (2, 4))
    _deploy(platform)
    assert is_snapshot_due(platform, LIBRARY)
    assert [each["keys"] for each in take_snapshots(platform, LIBRARY, nothing)] == [2]
    assert not is_snapshot_due(platform, LIBRARY)
    fail(proxy, served, (3, 3), FAULTS[:1])
    redis.process.kill()
    assert [served.level(model, NEW) for model in ("plain", "spared")] == [3, 3]
    redis.start()
    wait_for(served.is_well)
    subject = parse_subject(LIBRARY, "pair", {"k": SEEN, "b": "1"})
    places = erase(platform, LIBRARY, subject, nothing)["places"]
    assert [each["rows"] for each in places if each["kind"] == "outage snapshot"] == [1]
    assert erase(platform, LIBRARY, subject, nothing)["nothingToDo"], (
        "the snapshot has lost the key"
    )
    assert platform.home.outage.exists()


@pytest.mark.cassandra
@pytest.mark.timeout(600)
def test_predictions_come_whatever_happens_to_cassandra(
    cassandra: CassandraNode, tmp_path: Path
) -> None:
    """The same levels, and the way back from each fault and from a node that was killed."""
    with fault_proxy(cassandra.port) as proxy:
        made = installation(
            tmp_path / "home", store="cassandra", cassandra_port=str(proxy.port),
            cassandra_replication="1", cassandra_keyspace="degradation", cache_s="0.000001",
        )  # fmt: skip
        platform = replace(made, clock=SystemClock())
        materialize(platform, VIEW, platform.clock.now(), nothing)
        served = Served(platform)
        fail(proxy, served, (2, 4))
        wait_for(served.is_well)
        cassandra.process.kill()
        assert served.level("plain", SEEN) == 1
        cassandra.start()
        wait_for(served.is_well)


def _deploy(platform: Platform) -> None:
    """The catalog has a model of tier 1."""
    resources = [resource_from_definition(each) for each in (PAIR, SOURCE, VIEW, SERVICE)]
    resources.append(make("Project", "shop", {"tier": 1}))
    resources.append(make("ModelFamily", "shop.vital", {"service": "vital"}))
    resources.append(make("Deployment", "vital", {"family": "shop.vital"}, project="shop"))
    with platform.catalog_writer("test") as catalog:
        catalog.write(plan_of([], resources).writes, "test")
