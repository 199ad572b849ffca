"""Who is let in: deadlines, sizes, shares, and what a refusal says."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.serving.admission import TIMEOUT, Door
from tondo.features.durations import HOUR, MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed
from tondo.features.system.deadline import current_deadline
from tondo.features.testing import ManualClock
from tondo.serving.admission.shedding import LoopLag, Shedding
from tondo.serving.errors import OverItsShare, Overloaded, TooLarge
from tondo.serving.inputs.policy import ServingPolicy, index_by_model
from tondo.serving.models.desired import DesiredModel, DesiredState

PATH = "/v1/models/late/predict"


def on_a_loop(work: Callable[[], None]) -> None:
    """Does the work as a request handler would, on an event loop."""

    async def works() -> None:
        work()

    asyncio.run(works())


def test_every_request_has_a_deadline() -> None:
    """The header's, else the tier's; it is known wherever the request may have to wait."""
    door = Door()

    def work() -> None:
        door.enter("m1")
        assert current_deadline().left() == SECOND
        door.enter("m1", timeout="0.05")
        assert current_deadline().left() == 50 * MILLISECOND
        door.clock.advance(50 * MILLISECOND)
        with pytest.raises(DeadlinePassed):
            current_deadline().check()

    on_a_loop(work)


@pytest.mark.parametrize("timeout", ["", "0", "-1", "nan", "inf", "1e99", "soon", "1,5"])
def test_no_time_is_no_deadline(replica: Any, timeout: str) -> None:
    """What cannot be waited for is a bad request, not an endless one."""
    status, _, answer = replica.ask(PATH, headers=[(TIMEOUT, timeout.encode())])
    assert (status, "x-request-timeout-seconds" in answer["detail"]) == (400, True)


def test_a_request_that_comes_too_late_is_not_begun(replica: Any) -> None:
    """Its body took longer than it had: no feature is read for it."""

    class Slow(dict[str, Any]):
        def get(self, key: str, default: Any = None) -> Any:
            replica.clock.advance(9 * SECOND)
            return super().get(key, default)

    messages = [Slow(type="http.request", body=b"{}")]
    status, headers, answer = replica.ask(PATH, messages=messages)
    assert (status, answer["title"], headers["retry-after"]) == (504, "Deadline Passed", "1")
    assert replica.reader.asked == []


def test_a_body_is_refused_by_its_length(replica: Any) -> None:
    """Nobody keeps 17 MB to say that they are too many; what comes is read and dropped."""
    part = {"type": "http.request", "body": b"x", "more_body": True}
    left = iter([part, part, {"type": "http.request", "body": b"x"}])
    headers = [(b"content-length", b"17000000")]
    status, _, _ = replica.ask(PATH, messages=left, headers=headers)
    assert (status, list(left)) == (413, [])
    door = Door()
    with pytest.raises(TooLarge):
        door.enter("m1", length=10**30)


def test_what_always_takes_longer_is_refused_at_once() -> None:
    """With what it would take; now and then one is let in all the same, for costs change."""
    door = Door()

    def work() -> None:
        for _ in range(99):
            door.enter("m1", 9_000).end(100 * MILLISECOND)
        door.enter("m1", 9_000).end(100 * MILLISECOND)
        door.enter("m1", 90, timeout="0.01").end(100)
        with pytest.raises(DeadlinePassed, match="has only 10 ms"):
            door.enter("m1", 9_000, timeout="0.01")
        for _ in range(99):
            try:
                return door.enter("m1", 9_000, timeout="0.01").end(5 * MILLISECOND)
            except DeadlinePassed:
                pass
        raise AssertionError("never let in again")

    on_a_loop(work)


def test_one_model_leaves_room_for_others() -> None:
    """It may have half of all requests in flight; then it gets 429, and others go on."""
    door = Door()

    def work() -> None:
        mine = [door.enter("m2") for _ in range(256)]
        with pytest.raises(OverItsShare) as caught:
            door.enter("m2")
        assert caught.value.retry_after_s >= 1
        door.enter("m1")
        mine.pop().end(100)
        door.enter("m2")

    on_a_loop(work)


def test_under_pressure_the_least_important_goes_first() -> None:
    """Tier 4, then 3, then 2; tier 1 stays; and all come back when nobody waits any more."""
    door, gone = Door(), list[str]()

    def work() -> None:
        for _ in range(12):
            door.press(30 * MILLISECOND, 1)
            gone.extend(m for m in ("m1", "m2", "m3", "m4") if door.refused(m) and m not in gone)
        assert gone == ["m4", "m3", "m2"]
        door.press(0, 1)
        door.clock.advance(2 * SECOND)
        assert not any(door.refused(m) for m in ("m1", "m2", "m3", "m4"))
        assert door.admission.shedding.is_calm

    on_a_loop(work)


def test_of_equals_the_greedy_one_goes_first() -> None:
    """Under pressure, who used more than its share of the time makes room for its neighbour."""
    door = Door()
    door.policies = index_by_model(
        [ServingPolicy("greedy", tier=4), ServingPolicy("modest", tier=4)]
    )

    def work() -> None:
        door.press(30 * MILLISECOND, 1)
        door.enter("modest").end(100)
        door.enter("greedy").end(900 * MILLISECOND)
        assert [door.refused("greedy"), door.refused("modest")] == [True, False]

    on_a_loop(work)


def test_batches_that_queue_up_refuse_no_short_requests() -> None:
    """Those wait in another queue; further batches are refused, first of those less important."""
    door = Door()
    tiers = {"bulk": 3, "small": 3, "rest": 4}
    door.policies = index_by_model(ServingPolicy(name, tier=tier) for name, tier in tiers.items())

    def work() -> None:
        door.enter("bulk", 900_000).end(900 * MILLISECOND)
        door.enter("rest", 900_000).end(9 * MILLISECOND)
        with pytest.raises(Overloaded, match="would miss its deadline"):
            list(map(door.enter, ["bulk"] * 99, [900_000] * 99))
        with pytest.raises(Overloaded, match="rejecting tier 4 requests"):
            door.enter("rest", 900_000)
        assert not any(door.refused(name) for name in tiers)

    on_a_loop(work)


def test_a_single_pause_is_no_pressure() -> None:
    """Who comes after a long pause of the process does not wait, and nobody is refused."""
    shedding, clock = Shedding(), ManualClock()
    for _ in range(50):
        shedding.record_wait(250 * MILLISECOND, clock.advance(250 * MILLISECOND))
        for _ in range(9):
            shedding.record_wait(0, clock.advance(10 * MILLISECOND))
    assert shedding.is_calm
    for _ in range(3):
        shedding.record_wait(400 * MILLISECOND, clock.advance(400 * MILLISECOND))
    assert not shedding.is_calm, "but one pause after the other is"


def test_pressure_ends_though_the_clock_is_set_back() -> None:
    """Nobody is refused for as long as the step was."""
    shedding, clock = Shedding(), ManualClock()
    shedding.close(1, clock.now())
    clock.advance(-HOUR)
    assert shedding.open(clock.now()) == 1
    clock.advance(4 * SECOND)
    shedding.open(clock.now())
    assert shedding.is_calm


def test_who_came_in_by_his_headers_is_looked_at_with_his_body() -> None:
    """While bodies are on the way, as many may be let in as like: not all can stay."""

    def work() -> None:
        door, path = Door(), "/v1/models/m1/predict"
        came = [door.admission.enter(path, {b"content-length": b"100"}) for _ in range(600)]
        for _ in range(256):
            came.pop().check_cost(100).__enter__()
        with pytest.raises(OverItsShare):
            came.pop().check_cost(100)

    on_a_loop(work)


def test_what_a_packed_batch_costs_is_not_held_against_short_requests() -> None:
    """Its headers say how long it is packed; what it is worth is known once it is unpacked."""

    def work() -> None:
        door, path = Door(), "/v1/models/m1/predict"
        for _ in range(9):
            packed = door.admission.enter(path, {b"content-length": b"900"})
            packed.check_cost(900_000).__enter__().end(400 * MILLISECOND)
        door.enter("m1", 900, timeout="0.05").end(100)
        with pytest.raises(DeadlinePassed):
            door.enter("m1", 900_000, timeout="0.05")

    on_a_loop(work)


def test_a_refusal_says_when_to_come_back(replica: Any) -> None:
    """The more is closed, the later; and the refusal is counted."""
    policies = (ServingPolicy("late", tier=4),)
    models = (DesiredModel("late", 1, "/p", "d1"),)
    replica.replica.set_models(DesiredState(models, (), 2, policies))
    shedding = replica.app.admission.shedding
    shedding.close(0, replica.clock.now())
    status, headers, answer = replica.ask(PATH)
    assert (status, headers["retry-after"], answer["title"]) == (503, "2", "Overloaded")
    replica.clock.advance(SECOND)
    assert replica.ask(PATH)[1]["retry-after"] == "1"
    replica.metrics.flush()
    refused = [c for c in replica.exporter.counts if c[0] == "tondo_refused_total"]
    assert refused == [("tondo_refused_total", 2, {"reason": "Overloaded"})]


def lateness(hold: Callable[[], object]) -> int:
    """What is told (µs) of a loop that is held up once."""
    heard: list[int] = []

    async def works() -> None:
        done = asyncio.Event()

        def hears(wait: int) -> bool:
            heard.append(wait)
            if len(heard) == 2:
                done.set()
            return len(heard) < 2

        lag = LoopLag(hears)
        lag.schedule_measurement()
        assert lag.is_watching
        hold()
        await done.wait()
        assert not lag.is_watching

    asyncio.run(asyncio.wait_for(works(), 60))
    return heard[0]


def test_the_loop_says_how_late_its_work_makes_it() -> None:
    """Whoever came meanwhile has waited that long."""

    def works() -> None:
        began = time.thread_time()
        while time.thread_time() - began < 0.2:
            pass

    assert lateness(works) > 150 * MILLISECOND


def test_a_crowded_machine_is_no_pressure() -> None:
    """A process that others kept from running has no queue, and refuses nobody for it."""
    assert lateness(lambda: threading.Event().wait(0.3)) < 100 * MILLISECOND


def test_what_each_model_takes_is_known() -> None:
    """All that was worked for it, whichever way it was asked; feature services are no models."""
    door = Door()

    def work() -> None:
        for path, took in (("v1/models/m1", 300), ("v2/models/m1", 40), ("v1/features/m2", 5)):
            door.admission.enter(f"/{path}/x", {}).__enter__().end(took)

    on_a_loop(work)
    assert door.admission.busy() == {"m1": 340}


def test_the_service_levels_of_each_model_are_counted() -> None:
    """Answers, late ones, and failures that are not the client's; also after new policies."""
    door = Door()
    path = "/v1/models/m1/predict"

    def ask(took: int) -> None:
        with door.admission.enter(path, {}):
            door.clock.advance(took)

    def work() -> None:
        ask(10 * MILLISECOND)
        ask(51 * MILLISECOND)
        door.policies = index_by_model([ServingPolicy("m1", late_us=MILLISECOND)])
        ask(10 * MILLISECOND)
        with pytest.raises(ZeroDivisionError), door.admission.enter(path, {}):
            raise ZeroDivisionError

    on_a_loop(work)
    for status, timeout in (
        (500, "1"),
        (504, "1"),
        (429, ""),
        (504, "0.0005"),
        (422, ""),
        (404, ""),
    ):
        door.admission.failed(path, status, {TIMEOUT: timeout.encode()} if timeout else {})
    door.admission.failed("/v1/features/m2", 503, {})
    assert door.admission.outcomes() == {"m1": (3, 3, 2)}
