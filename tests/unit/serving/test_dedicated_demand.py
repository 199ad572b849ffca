"""Which requests need a model's dedicated replicas, and what happens while there are none."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pytest

from tests.unit.conftest import BODY, Bench
from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP, ReplicaGroup
from tondo.serving.capacity.demand import Demand
from tondo.serving.errors import Unavailable
from tondo.serving.inputs.call import Call
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.forwarding import Forwarder
from tondo.serving.web.access import FileKeyValidator
from tondo.serving.web.demand_recorder import DemandRecorder

PATH, GPU_SCORE = "/v1/models/late/predict", 0.125


class DemandBench(Bench):
    """A replica with one package under two names. Only ``late`` has a policy."""

    def __init__(self, folder: Path, group: ReplicaGroup = SHARED_GROUP, **policy: Any) -> None:
        super().__init__(folder)
        self.demand = Demand(self.clock)
        self.has_sent, self.is_gpu_up = asyncio.Event(), asyncio.Event()
        self.forwarder = self.predictor.forwarder = Forwarder(group, self._send, self.demand)
        self.recorder = DemandRecorder(self.app, self.app.handler, self.demand)
        models = tuple(DesiredModel(name, 1, "/p", "d1") for name in ("late", "cpu"))
        self.slots.apply(DesiredState(models, (), 1, (ServingPolicy("late", **policy),)))

    async def _send(self, model: DesiredModel, matrix: Any, timeout_us: int) -> Any:
        self.has_sent.set()
        await self.is_gpu_up.wait()
        return np.full(len(matrix), GPU_SCORE)

    async def predict(self, model: str = "late") -> Any:
        """Requests a prediction without HTTP."""
        self.forwarder.start()
        return await self.replica.predict(model, BODY)


def test_a_gpu_model_waits_without_delaying_other_models(tmp_path: Path) -> None:
    """It is in demand for as long as it waits."""
    bench = DemandBench(tmp_path, needs_gpu=True)

    async def run() -> None:
        request = asyncio.create_task(bench.predict())
        await asyncio.wait_for(bench.has_sent.wait(), 30)
        assert (await bench.predict("cpu"))["predictions"] != [GPU_SCORE]
        bench.clock.advance(SECOND)
        assert bench.demand.idle_times() == {"late": 0}
        bench.is_gpu_up.set()
        assert (await request)["predictions"] == [GPU_SCORE]

    asyncio.run(run())


def test_a_gpu_model_is_scored_only_on_its_own_replicas(tmp_path: Path) -> None:
    """Without them, a request gets the fallback or an error."""
    policy: dict[str, Any] = {"needs_gpu": True, "deadline_us": 50 * MILLISECOND}
    with pytest.raises(Unavailable, match="needs a GPU"):
        asyncio.run(DemandBench(tmp_path, **policy).predict())
    response = asyncio.run(DemandBench(tmp_path, fallback="cpu", **policy).predict())
    assert response["degradation"]["fallback"] == "cpu"
    response = asyncio.run(DemandBench(tmp_path, "late", **policy).predict())
    assert response["degradation"]["level"] == 0


def test_only_requests_that_would_use_dedicated_replicas_wake_them(tmp_path: Path) -> None:
    """Direct calls, metadata, tier paths and requests without a key do not."""
    bench = DemandBench(tmp_path, scales_to_zero=True)
    asyncio.run(bench.predict())
    bench.ask("/v2/models/late", method="GET", app=bench.recorder)
    bench.ask(f"/t1{PATH}", app=bench.recorder)
    bench.ask("/v1/models/cpu/predict", app=bench.recorder)
    assert bench.demand.idle_times() == {}
    assert bench.ask(PATH, app=bench.recorder)[0] == 200
    bench.clock.advance(SECOND)
    assert bench.demand.idle_times() == {"late": SECOND}

    async def send_short_request() -> None:
        bench.recorder.at_once(Call(PATH, {}, orjson.dumps(BODY)))

    asyncio.run(send_short_request())
    bench.clock.advance(SECOND)
    bench.app.handler.keys = FileKeyValidator(tmp_path / "keys.json", bench.clock)
    assert bench.ask(PATH, app=bench.recorder)[0] == 401
    assert bench.demand.idle_times() == {"late": SECOND}


def test_new_policy_fields_are_stored_only_when_set() -> None:
    """Replicas of the previous release receive the state during an upgrade."""
    assert {"needs_gpu", "scales_to_zero"}.isdisjoint(ServingPolicy("m").data())
    state = DesiredState(policies=(ServingPolicy("m", needs_gpu=True, scales_to_zero=True),))
    assert DesiredState.of(state.data()) == state
