"""More models than memory: each answers, in the version that is deployed, and disturbs no other."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.support.asgi_client import replies
from tests.unit.conftest import BODY, Bench
from tondo.features.errors import DamagedData
from tondo.serving import handler
from tondo.serving.inputs.fields import suggest_names
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.cache import ModelMemoryMetrics
from tondo.serving.models.desired import DesiredModel, DesiredState, NotLoaded

BUDGET = 100


def model(name: str, version: int = 1, *, tier: int = 3, size: int = 30) -> DesiredModel:
    """A model of which three find room."""
    return DesiredModel(name, version, "/p", f"{name}{version}", bytes=size, tier=tier)


class Crowded(Bench):
    """A replica with room for three models; the slow one is loaded once the gate is open."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, budget=BUDGET)
        self.gate, self.waiting = threading.Event(), threading.Event()
        self.gate.set()
        self.slow = ""
        self.generation = 0

    def load(self, wanted: DesiredModel) -> Any:
        """As always."""
        if wanted.digest.startswith(self.slow):
            self.waiting.set()
            assert self.gate.wait(60)
        return super().load(wanted)

    def push(self, *models: DesiredModel, policies: tuple[ServingPolicy, ...] = ()) -> Any:
        """The status of each model after a push."""
        self.generation += 1
        state = DesiredState(models, (), self.generation, policies)
        return {status.name: status for status in self.replica.set_models(state)}

    def answer(self, name: str) -> tuple[int, Any]:
        """The status of a prediction, and its version or what was wrong."""
        status, _, body = self.ask(f"/v1/models/{name}/predict")
        return status, body["model"]["version"] if status == 200 else body["detail"]


@pytest.fixture
def crowded(tmp_path: Path) -> Any:
    """A replica with room for three models."""
    made = Crowded(tmp_path)
    yield made
    made.cache.close()


def test_every_model_answers_whatever_fits(crowded: Crowded) -> None:
    """Three of nine are loaded at first, the others when somebody asks; never more than fit."""
    names = [f"m{i}" for i in range(9)]
    told = crowded.push(*(model(name) for name in names))
    assert [s.name for s in told.values() if s.loaded] == names[:3]
    assert all(status.ready for status in told.values())
    assert crowded.foreseen == names[3:], "their libraries are there before somebody asks"
    for name in [*names, *reversed(names)]:
        assert crowded.answer(name) == (200, 1)
        assert crowded.cache.counts().bytes <= BUDGET
    listed = crowded.ask("/v1/models", method="GET")[2]["models"]
    assert [m["name"] for m in listed] == names
    assert {m["name"] for m in listed if m["loaded"]} == {
        m["name"] for m in listed if "service" in m
    }


def test_clients_with_features_wait_the_same(crowded: Crowded) -> None:
    """The Open Inference Protocol loads a model for who asks, and says its metadata."""
    crowded.push(*(model(f"m{i}") for i in range(4)))
    assert crowded.ask("/v2/models/m3", method="GET")[2]["versions"] == ["1"]
    data = {"name": "features", "datatype": "FP32", "shape": [1, 2], "data": [1, 2]}
    body = {"inputs": [data]}
    assert crowded.ask("/v2/models/m0/infer", body)[2]["outputs"][0]["data"] == [2.0]


async def _while_loading(crowded: Crowded, name: str, meanwhile: Any) -> dict[str, Any]:
    """Asks for a model that is not there; what happens meanwhile happens before it is loaded."""
    crowded.gate.clear()
    crowded.waiting.clear()
    crowded.slow = f"{name}1"
    predictor = crowded.predictor
    with pytest.raises(NotLoaded) as absent:
        predictor.predict(name, BODY, "r")
    having = asyncio.ensure_future(predictor.having(absent.value.desired))
    assert await asyncio.to_thread(crowded.waiting.wait, 60)
    await meanwhile()
    crowded.gate.set()
    return (await having).predict(name, BODY, "r")


def test_others_go_on_while_one_loads(crowded: Crowded) -> None:
    """A load that takes long holds up those who wait for it, and nobody else."""
    crowded.push(*(model(f"m{i}") for i in range(4)))

    async def meanwhile() -> None:
        assert crowded.predictor.predict("m0", BODY, "r")["predictions"] == [2.5]

    answer = asyncio.run(_while_loading(crowded, "m3", meanwhile))
    assert answer["predictions"] == [2.5]


def test_who_waited_is_answered_by_what_is_deployed_then(crowded: Crowded) -> None:
    """A version that was replaced while it was loaded answers nobody."""
    before = [model(f"m{i}") for i in range(4)]
    crowded.push(*before)

    async def meanwhile() -> None:
        await asyncio.to_thread(crowded.push, *before[:3], model("m3", 2, size=10))

    answer = asyncio.run(_while_loading(crowded, "m3", meanwhile))
    assert answer["model"]["version"] == 2  # type: ignore[index]


def _lines(*rows: object) -> list[dict[str, Any]]:
    """Rows by the line, each in a part of its own."""
    parts = [{"type": "http.request", "body": orjson.dumps(row) + b"\n"} for row in rows]
    return [{**part, "more_body": part is not parts[-1]} for part in parts]


async def _streamed(crowded: Any, name: str, messages: list[dict[str, Any]]) -> list[Any]:
    """The lines of the answer to a stream of rows for a model."""
    kind = [(b"content-type", b"application/x-ndjson")]
    sent = await replies(crowded.app, f"/v1/models/{name}/predict", messages, kind)
    return [orjson.loads(line) for line in b"".join(m.get("body", b"") for m in sent).splitlines()]


def _forget_after_reading(crowded: Any, *kept: DesiredModel) -> None:
    """The next read of features is the last thing before other models leave the memory."""
    read = crowded.reader.read

    def read_once(*asked: Any) -> Any:
        crowded.reader.read = read
        found = read(*asked)
        crowded.cache.keep({one.key for one in kept})
        return found

    crowded.reader.read = read_once


def test_a_row_is_logged_once_though_its_model_leaves_amid_a_stream(crowded: Crowded) -> None:
    """What was answered before the model was loaded again is not asked, nor logged, again."""
    crowded.push(model("m0"))
    _forget_after_reading(crowded)
    (message,) = _lines(BODY)
    message["body"] = message["body"] + b"{\n" + message["body"]
    answers = asyncio.run(_streamed(crowded, "m0", [message]))
    assert [answer.get("status") for answer in answers] == [None, 400, None]
    assert crowded.loaded == ["m01", "m01"]
    assert crowded.log.flush().written == 2


def test_a_stream_that_waits_for_its_model_holds_up_no_other(crowded: Crowded) -> None:
    """Streams take turns at the work, not at the wait."""
    waits, goes_on = model("m0"), model("m1")
    crowded.push(waits, goes_on)
    _forget_after_reading(crowded, goes_on)

    async def both() -> tuple[list[Any], list[Any]]:
        crowded.gate.clear()
        crowded.slow = waits.digest
        slow = asyncio.ensure_future(_streamed(crowded, "m0", _lines(BODY, BODY)))
        try:
            assert await asyncio.to_thread(crowded.waiting.wait, 60)
            other = await asyncio.wait_for(_streamed(crowded, "m1", _lines(BODY, BODY)), 30)
        finally:
            crowded.gate.set()
        return await slow, other

    crowded.waiting.clear()
    assert [len(answers) for answers in asyncio.run(both())] == [2, 2]


def test_one_who_gives_up_takes_nobody_along(crowded: Crowded) -> None:
    """A client that goes away while a model waits for its load leaves it to the others."""
    crowded.push(*(model(f"m{i}") for i in range(9)))

    async def both() -> Any:
        crowded.gate.clear()
        wanted = [model(f"m{i}") for i in range(3, 9)]
        impatient = [asyncio.ensure_future(crowded.cache.loaded(one)) for one in wanted]
        patient = asyncio.ensure_future(crowded.cache.loaded(wanted[-1]))
        await asyncio.sleep(0)
        for task in impatient:
            task.cancel()
        crowded.gate.set()
        return await patient

    assert asyncio.run(both()).digest == "m81"


def test_one_that_does_not_load_says_why(crowded: Crowded) -> None:
    """503 with the reason for its clients, not ready in the status; the others go on."""
    crowded.push(*(model(f"m{i}") for i in range(4)))
    crowded.refused["m31"] = DamagedData("one byte is wrong", "h")
    status, said = crowded.answer("m3")
    assert (status, "one byte is wrong" in said) == (503, True)
    told = {each.name: each for each in crowded.slots.status()}
    assert (told["m3"].ready, "one byte is wrong" in told["m3"].reason) == (False, True)
    assert (told["m0"].ready, crowded.answer("m0")) == (True, (200, 1))


def test_a_stand_in_is_loaded_for_one_that_does_not_load(crowded: Crowded) -> None:
    """Neither is in memory: the client gets the stand-in's answer, and nobody pushes anything."""
    names = [f"m{i}" for i in range(5)]
    stand_in = ServingPolicy("m3", fallback="m4")
    crowded.push(*(model(name) for name in names), policies=(stand_in,))
    crowded.refused["m31"] = DamagedData("one byte is wrong", "h")
    status, _, said = crowded.ask("/v1/models/m3/predict")
    assert (status, said["predictions"]) == (200, [2.5])
    assert said["degradation"]["fallback"] == "m4"
    assert said["degradation"]["reason"] == "unavailable"


def test_the_first_tier_stays(crowded: Crowded) -> None:
    """It is loaded before all others, whatever their order, and leaves for none of them."""
    names = [f"m{i}" for i in range(6)]
    told = crowded.push(*(model(name) for name in names), model("vital", tier=1))
    assert told["vital"].loaded
    for name in names * 2:
        assert crowded.answer(name) == (200, 1)
    assert crowded.loaded.count("vital1") == 1


def test_a_service_is_the_same_whatever_is_in_memory(crowded: Crowded) -> None:
    """Replicas hold different models; each reads a service as it was defined last."""
    defined = crowded.load_service({})
    crowded.slots._load_service = lambda data: defined
    for number, models in enumerate([(), (model("m0"),)], 1):
        crowded.replica.set_models(DesiredState(models, ({},), number))
        assert crowded.predictor.loaded.services == {defined.plan.service: defined}
        assert crowded.predictor.loaded.services[defined.plan.service] is defined


def test_one_that_comes_into_the_first_tier_is_loaded(crowded: Crowded) -> None:
    """Its project became important while it was not in memory; nobody has to ask for it first."""
    others = [model(f"m{i}") for i in range(5)]
    assert not crowded.push(*others, model("vital"))["vital"].loaded
    told = crowded.push(*others, model("vital", tier=1))["vital"]
    assert (told.loaded, told.previous) == (True, None)


def test_a_new_version_is_tried_although_memory_is_full(crowded: Crowded) -> None:
    """One that does not load leaves the one before serving, be that in memory or not."""
    before = [model(f"m{i}") for i in range(6)]
    crowded.push(*before)
    crowded.refused["m52"] = DamagedData("one byte is wrong", "h")
    told = crowded.push(*before[:5], model("m5", 2))["m5"]
    assert (told.serving, told.ready, "one byte is wrong" in told.reason) == (1, False, True)
    assert crowded.answer("m5") == (200, 1)
    assert crowded.push(*before[:5], model("m5", 3))["m5"].loaded
    assert crowded.answer("m5") == (200, 3)


def test_one_larger_than_all_memory_is_refused_alone(crowded: Crowded) -> None:
    """Nobody leaves for a model that finds no room even so; its clients are told what to do."""
    crowded.push(model("m0"), model("m1"), model("huge", size=BUDGET + 1))
    status, said = crowded.answer("huge")
    assert (status, "not enough memory" in said) == (503, True)
    assert crowded.cache.counts().models == 2


def test_a_wait_for_a_model_is_no_work(crowded: Crowded, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others are let in meanwhile, and so is the next one who has little time."""
    crowded.push(*(model(f"m{i}") for i in range(4)))
    load, now = crowded.load, iter(range(0, 10**15, 1_000))
    monkeypatch.setattr(handler, "perf_counter_ns", lambda: next(now))

    def load_slowly(wanted: DesiredModel) -> Any:
        nonlocal now
        now = iter(range(next(now) + 10**9, 10**15, 1_000))
        return load(wanted)

    monkeypatch.setattr(crowded.cache, "_load", load_slowly)
    for _ in range(2):
        headers = [(b"x-request-timeout-seconds", b"0.05")]
        assert crowded.ask("/v1/models/m3/predict", headers=headers)[0] == 200


def test_metrics_say_what_becomes_of_the_memory(crowded: Crowded) -> None:
    """Each hit, load, failure, refusal and eviction is counted once; levels are those of now."""
    crowded.push(*(model(f"m{i}") for i in range(4)))
    metrics = ModelMemoryMetrics(crowded.cache.counts, crowded.exporter)
    metrics.flush()
    crowded.exporter.counts.clear()
    assert [crowded.answer(name)[0] for name in ("m3", "m3", "m3")] == [200] * 3
    metrics.flush()
    metrics.flush()
    counted = {labels["event"]: amount for _, amount, labels in crowded.exporter.counts}
    assert counted == {"hits": 2, "loads": 1, "evictions": 1}
    assert crowded.exporter.levels == {"tondo_models_loaded": 3, "tondo_model_bytes": 90}


def test_a_state_from_before_sizes_is_read(crowded: Crowded, tmp_path: Path) -> None:
    """A model without bytes and tier takes what its package suggests, at least one."""
    old = {"name": "m", "version": 1, "path": str(tmp_path / "p"), "digest": "d", "arm": "champion"}
    state = DesiredState.of({"models": [old], "services": [], "generation": 1})
    assert crowded.push(*state.models)["m"].ready
    assert crowded.cache.counts().bytes == 1
    (tmp_path / "p").mkdir()
    (tmp_path / "p" / "model.onnx").write_bytes(b"x" * 10)
    crowded.push(*DesiredState.of({"models": [{**old, "version": 2}], "services": [],
                                   "generation": 2}).models)  # fmt: skip
    assert crowded.cache.counts().bytes == 31


def test_the_log_holds_no_model(crowded: Crowded) -> None:
    """Memory of a model that was dropped is free before its predictions are written."""
    crowded.push(model("m0"))
    assert crowded.answer("m0") == (200, 1)
    assert crowded.log.counts().waiting == 1
    crowded.push()
    assert crowded.cache.counts().bytes == 0


def test_a_wrong_name_among_thousands_costs_nothing() -> None:
    """It is not compared with every other one, which would hold up all requests for long."""
    many = [f"team.model_{number}" for number in range(5_000)]
    assert suggest_names("team.model_5001", many) == (
        "Check the spelling. There are too many valid names to list (5,000)."
    )
