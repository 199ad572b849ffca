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
from tondo.features.errors import DeadlinePassed
from tondo.serving.arms.split import Split
from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP, ReplicaGroup
from tondo.serving.capacity.demand import Demand
from tondo.serving.errors import Overloaded
from tondo.serving.inputs.call import Call
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.forwarding import MAX_WAITERS, Forwarder, ForwardReply
from tondo.serving.web.access import FileKeyValidator
from tondo.serving.web.demand_recorder import DemandRecorder

PATH, GPU_SCORE = "/v1/models/late/predict", 0.125


class DemandBench(Bench):
    """A replica with one package under two names. Only ``late`` has a policy."""

    def __init__(self, folder: Path, group: ReplicaGroup = SHARED_GROUP, **policy: Any) -> None:
        super().__init__(folder)
        self.demand, self.timers = Demand(self.clock), list[Any]()
        self.reply = ForwardReply(np.array([GPU_SCORE]))
        self.has_sent, self.is_gpu_up = asyncio.Event(), asyncio.Event()
        self.forwarder = self.predictor.forwarder = Forwarder(group, self._send, self.demand)
        self.recorder = DemandRecorder(self.app, self.app.handler, self.demand)
        models = tuple(DesiredModel(name, 1, "/p", "d1") for name in ("late", "cpu"))
        self.slots.apply(DesiredState(models, (), 1, (ServingPolicy("late", **policy),)))

    async def _send(self, model: DesiredModel, matrix: Any, time_left_us: Any) -> Any:
        self.timers.append(time_left_us)
        self.has_sent.set()
        await self.is_gpu_up.wait()
        return self.reply

    def add_canary(self) -> None:
        """Sends all requests to a canary that is late after 100 ms."""
        models = (
            DesiredModel("late", 1, "/p", "d1"),
            DesiredModel("late@canary", 2, "/p", "d2", "canary"),
        )
        split = Split("late", "s", shares={"canary": 1}, late_us=100 * MILLISECOND)
        self.slots.apply(DesiredState(models, (), 2, (self.predictor.policies["late"],), (split,)))

    async def predict(self, model: str = "late", **options: Any) -> Any:
        """Requests a prediction without HTTP."""
        self.forwarder.start()
        return await self.replica.predict(model, BODY, **options)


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
    with pytest.raises(DeadlinePassed, match="needs a GPU"):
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


@pytest.mark.parametrize("fallback", ["", "missing"])
def test_a_short_timeout_spends_no_error_budget(tmp_path: Path, fallback: str) -> None:
    bench = DemandBench(tmp_path, needs_gpu=True, fallback=fallback)
    with pytest.raises(DeadlinePassed, match="may still be starting"):
        asyncio.run(bench.predict(timeout_s=0.02))
    assert bench.app.admission.outcomes()["late"] == (0, 0, 0)


@pytest.mark.parametrize(("scoring_ns", "late"), [(0, 0), (150_000_000, 1)])
def test_only_scoring_makes_a_gpu_canary_late(tmp_path: Path, scoring_ns: int, late: int) -> None:
    bench = DemandBench(tmp_path, needs_gpu=True)
    bench.add_canary()
    bench.reply = ForwardReply(bench.reply.result, scoring_ns)

    async def run() -> None:
        with pytest.raises(DeadlinePassed):  # a cold start is not a failure either
            await bench.predict(timeout_s=0.15)
        asyncio.get_running_loop().call_later(0.2, bench.is_gpu_up.set)
        await bench.predict()

    asyncio.run(run())
    tally = bench.predictor.evidence("late")["arms"]["canary"]
    assert (tally["requests"], tally["failed"], tally["late"]) == (1, 0, late)


def test_a_gpu_replica_gets_only_the_time_that_the_sender_still_waits(tmp_path: Path) -> None:
    """If it runs out there, the fallback responds."""
    bench = DemandBench(tmp_path, needs_gpu=True, constant=0.5)
    bench.reply = ForwardReply(DeadlinePassed("too slow"))

    async def run() -> None:
        request = asyncio.create_task(bench.predict(timeout_s=100))
        await asyncio.wait_for(bench.has_sent.wait(), 30)
        first_us = bench.timers[0]()
        bench.is_gpu_up.set()
        assert (await request)["predictions"] == [0.5]
        assert 50 * SECOND < bench.timers[0]() < first_us < 80 * SECOND

    asyncio.run(run())


@pytest.mark.parametrize("constant", [None, 0.5])
def test_the_requests_that_wait_for_a_gpu_are_limited(tmp_path: Path, constant: Any) -> None:
    bench = DemandBench(
        tmp_path, needs_gpu=True, tier=1, deadline_us=30 * SECOND, constant=constant
    )

    async def run() -> None:
        waiters = []
        for _ in range(MAX_WAITERS):
            waiters.append(asyncio.create_task(bench.predict()))
            await asyncio.wait_for(bench.has_sent.wait(), 30)
            bench.has_sent.clear()
        if constant is None:
            with pytest.raises(Overloaded, match="already waiting"):
                await bench.predict()
        else:
            assert (await bench.predict())["predictions"] == [constant]
        assert len(bench.timers) == MAX_WAITERS
        bench.is_gpu_up.set()
        await asyncio.gather(*waiters)
        assert (await bench.predict())["predictions"] == [GPU_SCORE]

    asyncio.run(run())
