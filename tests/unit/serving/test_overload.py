"""A replica past its capacity, on a real event loop with simulated time."""

import asyncio
from random import Random
from statistics import quantiles

import pytest

from tests.support.serving.admission import Door
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import DeadlinePassed
from tondo.serving.admission import admission, shedding
from tondo.serving.capacity import busy
from tondo.serving.errors import Overloaded

TURN_US = 100


class Replica(Door):
    """Time passes only while a request runs, and a little with each turn of the loop."""

    def __init__(self, monkeypatch, cost_us, cpu_share=1.0):
        super().__init__()
        self.cost_us, self.busy, self.start = cost_us, busy.BusyLoop(), self.clock.now()
        self.served, self.refusals, self.headers = [], [], {}
        monkeypatch.setattr(admission, "BUSY_LOOP", self.busy)
        for module in (admission, busy):
            monkeypatch.setattr(module, "perf_counter_ns", lambda: self.now() * 1_000)
        monkeypatch.setattr(shedding.time, "thread_time", lambda: cpu_share * self.now() / SECOND)

    def now(self):
        return self.clock.now() - self.start + 1

    async def request(self, model, arrival):
        try:
            path = f"/v1/models/{model}/predict"
            admitted = await self.admission.admit(path, self.headers.get(model, {}), arrival * 1000)
        except Overloaded, DeadlinePassed:
            self.refusals.append(model)
            return
        self.clock.advance(self.cost_us)
        self.busy.record_work(0, self.cost_us * 1_000)
        admitted.__enter__().end(self.cost_us)
        self.served.append((model, arrival, self.now() - arrival))

    def run(self, on_turn, seconds):
        async def turns():
            asyncio.get_running_loop().time = lambda: self.now() / SECOND
            async with asyncio.TaskGroup() as tasks:
                while self.now() < seconds * SECOND:
                    for model, arrival in on_turn():
                        tasks.create_task(self.request(model, arrival))
                    self.clock.advance(TURN_US)
                    await asyncio.sleep(0)

        asyncio.run(turns())

    def run_open_loop(self, loads, seconds, seed):
        """``loads`` has each model's arrivals as a multiple of the capacity."""
        random, rate = Random(seed), sum(loads.values()) / self.cost_us
        due = 1

        def arrivals():
            nonlocal due
            while due <= self.now():
                yield random.choices([*loads], [*loads.values()])[0], due
                due += round(random.expovariate(rate))

        self.run(arrivals, seconds)


@pytest.mark.parametrize("seed", range(6))
def test_accepted_requests_stay_fast_and_use_the_capacity(monkeypatch, seed):
    random = Random(seed)
    replica = Replica(monkeypatch, random.randint(3_000, 10_000), random.uniform(0.1, 1))
    replica.run_open_loop({"m3": random.uniform(2, 4)}, 6, seed)
    latencies = [took for _, arrival, took in replica.served if arrival > 3 * SECOND]
    assert max(latencies) <= 20 * MILLISECOND + replica.cost_us
    assert len(latencies) * replica.cost_us > 0.75 * 3 * SECOND


def test_a_flood_of_tier_4_does_not_hold_up_tier_1(monkeypatch):
    replica = Replica(monkeypatch, 5_000)
    replica.run_open_loop({"m1": 0.2, "m4": 3}, 6, seed=1)
    assert set(replica.refusals) == {"m4"}
    latencies = [took for model, _, took in replica.served if model == "m1"]
    assert quantiles(latencies, n=20)[-1] < 4 * replica.cost_us


def test_a_client_with_many_threads_is_not_refused(monkeypatch):
    replica, sent = Replica(monkeypatch, 5_000), 0

    def keep_64_in_flight():
        nonlocal sent
        while sent - len(replica.served) - len(replica.refusals) < 64:
            sent += 1
            yield "m3", replica.now()

    replica.run(keep_64_in_flight, 3)
    assert not replica.refusals


def test_a_burst_that_allows_enough_time_is_not_refused(monkeypatch):
    replica, burst = Replica(monkeypatch, 10_000), iter([200 * [("m3", 1)]])
    replica.headers = {"m3": {admission.TIMEOUT: b"60"}}
    replica.run(lambda: next(burst, ()), 3)
    assert (len(replica.served), replica.refusals) == (200, [])


def test_a_short_timeout_does_not_get_other_requests_refused(monkeypatch):
    replica, sent = Replica(monkeypatch, 2_000), 0
    replica.headers = {"m3": {admission.TIMEOUT: b"0.2"}}

    def keep_30_in_flight():
        nonlocal sent
        while sent - len(replica.served) - len(replica.refusals) < 30:
            sent += 1
            yield "m3" if sent % 2 else "other", replica.now()

    replica.run(keep_30_in_flight, 2)
    assert not replica.refusals


def test_a_load_below_the_capacity_is_not_refused(monkeypatch):
    replica = Replica(monkeypatch, 8_000)
    replica.run_open_loop({"m3": 0.85}, 6, seed=2)
    assert not replica.refusals


def test_a_request_that_expired_in_the_queue_is_told_so(monkeypatch):
    replica = Replica(monkeypatch, 5_000)

    async def expire():
        await replica.request("m3", replica.now())
        arrival_ns = replica.now() * 1_000
        replica.clock.advance(6 * SECOND)
        replica.admission.enter("/v1/models/m3/predict", {}, arrival_ns)

    with pytest.raises(DeadlinePassed, match="waited 6000 ms for a busy replica"):
        asyncio.run(expire())
