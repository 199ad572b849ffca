"""Concurrent requests share calls of a model without affecting each other."""

from __future__ import annotations

import asyncio
import gc
import json
import threading
import weakref
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from time import perf_counter, perf_counter_ns
from typing import Any

import numpy as np
import pytest

from tests.support.asgi_client import replies
from tests.unit.conftest import BODY, Bench
from tondo.features.errors import DeadlinePassed, Unavailable
from tondo.features.system import fibers
from tondo.features.system.deadline import Deadline, set_deadline
from tondo.features.testing import ManualClock
from tondo.serving.arms.evidence import Evidence
from tondo.serving.arms.split import Split, serving_name
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.errors import ModelHung, ModelQueueFull
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models import batching
from tondo.serving.models.batching import BatchingScorer, BatchProfile
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.forwarding import score_forwarded
from tondo.serving.models.model import LoadedModel
from tondo.serving.models.suspension import ModelCircuitBreaker

SLOW = BatchProfile(call_ns=2e6, unit_ns=1e3)


class GatedModel:
    """Doubles its input once ``gate`` is set, and fails on negative values."""

    def __init__(self, *, is_open: bool = True) -> None:
        self.gate, self.sizes, self.threads = threading.Event(), list[int](), set[int]()
        if is_open:
            self.gate.set()

    def predict(self, matrix: Any) -> Any:
        self.sizes.append(len(matrix))
        self.threads.add(threading.get_ident())
        assert self.gate.wait(30)
        if (matrix < 0).any():
            raise ValueError("negative")
        return matrix[:, 0].astype(np.float64) * 2


def submit(scorer: BatchingScorer, *values: float, timeout_s: float = 60) -> Any:
    """Starts a request, whose result is its scores or the class of its error."""

    def score() -> Any:
        set_deadline(Deadline(ManualClock(0), int(timeout_s * 1e6)))
        try:
            return scorer.predict(np.array(values, np.float32)[:, None]).tolist()
        except Exception as error:
            return type(error)

    return fibers.start(score)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.001)


def score_at_once(scorer: BatchingScorer, *values: float, timeout_s: float = 60) -> list[Any]:
    async def scenario() -> list[Any]:
        return await asyncio.gather(*(submit(scorer, v, timeout_s=timeout_s) for v in values))

    return asyncio.run(scenario())


def test_a_lone_request_starts_at_once_and_later_ones_share_a_call() -> None:
    model, before = GatedModel(is_open=False), (BUSY_LOOP.model_queue_ns, BUSY_LOOP.model_busy_ns)
    scorer = BatchingScorer(model, SLOW, 3_600e9)

    async def scenario() -> list[Any]:
        first = submit(scorer, 1)
        await until(lambda: model.sizes)
        others = submit(scorer, 2, 3), submit(scorer, 4)
        model.gate.set()
        return await asyncio.gather(first, *others)

    assert asyncio.run(scenario()) == [[2], [4, 6], [8]]
    assert model.sizes == [1, 3]
    assert BUSY_LOOP.model_queue_ns > before[0]
    assert BUSY_LOOP.model_busy_ns > before[1]


def test_fast_models_stay_on_the_event_loop() -> None:
    model = GatedModel()
    assert submit(BatchingScorer(model, BatchProfile(1e4, 1e3), 5e7), 1) == [2]  # no suspension
    assert score_at_once(BatchingScorer(model, BatchProfile(2e5, 1e3), 5e7), 1, 2) == [[2], [4]]
    assert (model.sizes, model.threads) == ([1, 2], {threading.get_ident()})


def test_a_batch_fits_into_the_target() -> None:
    model = GatedModel()
    score_at_once(BatchingScorer(model, BatchProfile(2e6, 1e9), 3.5e9), *range(8))
    assert (model.sizes[0], sum(model.sizes)) == (3, 8)


def test_a_batch_fits_into_the_earliest_deadline() -> None:
    model = GatedModel()
    scorer = BatchingScorer(model, BatchProfile(2e6, 4e9), 100e9)

    async def scenario() -> None:
        await asyncio.gather(submit(scorer, 1, timeout_s=10), submit(scorer, 2), submit(scorer, 3))

    asyncio.run(scenario())
    assert model.sizes == [1, 2]


def test_a_model_that_mixes_rows_scores_requests_separately() -> None:
    model = GatedModel()
    score_at_once(BatchingScorer(model, replace(SLOW, can_merge=False), 1e9), 1, 2, 3)
    assert model.sizes == [1, 1, 1]
    assert threading.get_ident() not in model.threads


def test_a_bad_row_fails_only_its_request_and_retains_no_model() -> None:
    model = GatedModel()
    reference = weakref.ref(model)
    gc.disable()
    try:
        results = score_at_once(BatchingScorer(model, SLOW, 1e9), 1, -1, 2, 3)
        assert (results, model.sizes[0]) == ([[2], ValueError, [4], [6]], 4)
        del model
        asyncio.run(until(lambda: reference() is None))
    finally:
        gc.enable()


def test_deadlines_hold_in_the_queue_and_during_the_batch() -> None:
    model = GatedModel(is_open=False)
    scorer = BatchingScorer(model, SLOW, 1e9)

    async def scenario() -> None:
        assert await submit(scorer, 1, timeout_s=0.02) is DeadlinePassed
        assert await submit(scorer, 2, 3, timeout_s=0.02) is ModelQueueFull
        assert submit(scorer, 4, timeout_s=0.001) is ModelQueueFull  # without waiting
        patient_request = submit(scorer, 5)
        model.gate.set()
        assert await patient_request == [10]

    asyncio.run(scenario())
    assert model.sizes == [1, 1]


def test_queueing_does_not_make_an_arm_late() -> None:
    model, evidence = GatedModel(is_open=False), Evidence(late_us=300_000)
    scorer = BatchingScorer(model, SLOW, 1e9)

    def predict() -> Any:
        return {"predictions": scorer.predict(np.ones((1, 1), "f")), "degradation": {"level": 0}}

    async def scenario() -> None:
        slow = fibers.start(evidence.observe, "slow", predict)
        await until(lambda: model.sizes)
        queued, start_time = fibers.start(evidence.observe, "queued", predict), perf_counter()
        await until(lambda: perf_counter() - start_time > 0.3)
        model.gate.set()
        await asyncio.gather(slow, queued)

    asyncio.run(scenario())
    assert {arm: data["late"] for arm, data in evidence.data().items()} == {"slow": 1, "queued": 0}


class BatchingReplica(Bench):
    """Serves the gated model as ``late`` and as its canary, and an ordinary one as ``other``."""

    def __init__(self, folder: Path, canary_share: float = 0) -> None:
        super().__init__(folder)
        self.model, self.watched = GatedModel(is_open=False), list[int]()
        self.scorer = BatchingScorer(self.model, SLOW, 1e9)
        models = (
            DesiredModel("late", 1, "/p", "d1"),
            DesiredModel(serving_name("late", "canary"), 2, "/p", "d2", "canary"),
            DesiredModel("other", 3, "/p", "d3"),
        )
        policy = ServingPolicy("late", tier=4, constant=0.5)
        split = Split("late", "s", shares={"canary": canary_share})
        self.slots.apply(DesiredState(models, (), 1, (policy,), (split,)))

    def load(self, wanted: DesiredModel) -> LoadedModel:
        model = super().load(wanted)
        if wanted.name == "other":
            return model
        return replace(model, runtime=self.scorer, watch=lambda m, _: self.watched.append(len(m)))

    async def post(self, name: str = "late", lines: int = 0, timeout: bytes = b"30") -> Any:
        body = (json.dumps(BODY) + "\n").encode() * max(lines, 1)
        kind = b"application/x-ndjson" if lines else b"application/json"
        headers = [(b"content-type", kind), (b"x-request-timeout-seconds", timeout)]
        path, messages = f"/v1/models/{name}/predict", [{"type": "http.request", "body": body}]
        start, *parts = await replies(self.app, path, messages, headers)
        return start["status"], b"".join(part["body"] for part in parts)


def test_batched_requests_are_logged_monitored_and_charged_separately(tmp_path: Path) -> None:
    replica = BatchingReplica(tmp_path)

    async def scenario() -> None:
        responses = asyncio.gather(*(replica.post() for _ in range(3)))
        await until(lambda: replica.model.sizes)
        assert (await replica.post("other"))[0] == 200
        replica.model.gate.set()
        assert [status for status, _ in await responses] == [200] * 3

    busy_before = BUSY_LOOP.model_busy_ns
    asyncio.run(scenario())
    replica.log.flush()
    assert len(replica.model.sizes) < 3
    assert replica.watched == [1, 1, 1]
    assert sum(table.num_rows for _, table in replica.sink.tables) == 4
    assert replica.app.admission.busy()["late"] >= (BUSY_LOOP.model_busy_ns - busy_before) // 1_000


@pytest.mark.parametrize("canary_share", [0, 1])
def test_overload_is_not_a_failure_of_the_model(tmp_path: Path, canary_share: float) -> None:
    replica = BatchingReplica(tmp_path, canary_share)

    async def scenario() -> None:
        blocker = submit(replica.scorer, 1)
        await until(lambda: replica.model.sizes)
        for _ in range(6):
            status, body = await replica.post(timeout=b"0.05")
            assert (status, b"too many queued" in body) == (503, True)
        replica.model.gate.set()
        await blocker
        assert json.loads((await replica.post())[1])["degradation"]["level"] == 0

    asyncio.run(scenario())
    assert [arm["failed"] for arm in replica.predictor.evidence("late")["arms"].values()] == [0]


def test_timeouts_in_the_queue_do_not_suspend_a_model() -> None:
    breaker = ModelCircuitBreaker(ManualClock(0), {"m": ServingPolicy("m", deadline_us=1)})

    def reject() -> None:
        raise ModelQueueFull("full")

    def scenario() -> str:
        set_deadline(Deadline(ManualClock(0), 0))
        breaker.record_latency("m", 10)  # from now on, every call is timed
        for _ in range(8):
            with pytest.raises(ModelQueueFull):
                breaker.call("m", None, reject)
        return breaker.call("m", None, lambda: "served")

    assert fibers.start(scenario) == "served"


def test_a_stream_slows_down_behind_a_full_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batching, "MAX_QUEUED_REQUESTS", 8)
    replica = BatchingReplica(tmp_path)

    async def scenario() -> bytes:
        others = [submit(replica.scorer, 1)]
        await until(lambda: replica.model.sizes)
        others += [submit(replica.scorer, 1) for _ in range(8)]
        stream = asyncio.create_task(replica.post(lines=100))
        await until(lambda: len(replica.reader.asked) > 64 or stream.done())  # it has retried
        replica.model.gate.set()
        await asyncio.gather(*others)
        return (await stream)[1]

    lines = [json.loads(line) for line in asyncio.run(scenario()).splitlines()]
    assert [(line["row"], line["prediction"]) for line in lines] == [(n, 3.0) for n in range(100)]
    assert sum(replica.watched) == 100


def test_an_idle_model_accepts_a_burst() -> None:
    """For example, all the requests that resume after a store has paused."""
    scorer = BatchingScorer(GatedModel(), SLOW, 1e9)
    assert score_at_once(scorer, *range(600)) == [[2 * n] for n in range(600)]


def test_a_hung_model_falls_back_until_it_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica, breaker = BatchingReplica(tmp_path), ModelCircuitBreaker(ManualClock(0), {})

    async def scenario() -> None:
        blocker = submit(replica.scorer, 1)
        await until(lambda: replica.model.sizes)
        queued = submit(replica.scorer, 2)
        monkeypatch.setattr(batching, "perf_counter_ns", lambda: perf_counter_ns() + 6 * 10**9)
        assert json.loads((await replica.post())[1])["predictions"] == [0.5]
        assert await queued is ModelHung
        for message in ["the model has stopped"] * 5 + ["is suspended"]:  # though its check passes
            with pytest.raises(Unavailable, match=message):
                await fibers.run(breaker.call, "m", float, replica.scorer.predict, np.ones((1, 1)))
        replica.model.gate.set()
        await blocker
        assert await submit(replica.scorer, 3) == [6]

    asyncio.run(scenario())


def forward(replica: BatchingReplica, rows: int) -> asyncio.Task[Any]:
    model, matrix = replica.predictor.loaded.models["late"], np.ones((rows, 1), "f")
    deadline = Deadline(ManualClock(0), 60_000_000)
    return asyncio.create_task(score_forwarded(replica.slots.cache, model, matrix, deadline))


def test_a_large_forwarded_matrix_does_not_delay_short_requests(tmp_path: Path) -> None:
    replica = BatchingReplica(tmp_path)

    async def scenario() -> None:
        large = forward(replica, 10_000)
        await until(lambda: replica.model.sizes)
        short = forward(replica, 1)
        await until(lambda: replica.model.sizes == [10_000, 1])
        replica.model.gate.set()
        assert [len(reply.result) for reply in await asyncio.gather(large, short)] == [10_000, 1]

    asyncio.run(scenario())


def test_an_abandoned_forwarded_matrix_is_not_scored(tmp_path: Path) -> None:
    replica = BatchingReplica(tmp_path)

    async def scenario() -> None:
        blocker = forward(replica, 1)
        await until(lambda: replica.model.sizes)
        abandoned, last = forward(replica, 2), forward(replica, 4)
        await until(lambda: len(replica.scorer._queue) == 2)
        abandoned.cancel()
        await until(abandoned.done)
        replica.model.gate.set()
        await asyncio.gather(blocker, last)

    asyncio.run(scenario())
    assert replica.model.sizes == [1, 4]
