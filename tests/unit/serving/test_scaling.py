"""How many replicas: by the work that comes, what was refused included, and with patience."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import cloudpickle
import pytest

from tests.support.serving.admission import Door
from tests.support.serving.scaling import Scaled
from tondo.features.durations import MILLISECOND, SECOND
from tondo.serving.capacity import autoscaling as scaling
from tondo.serving.capacity import cpu_affinity
from tondo.serving.capacity.autoscaling import ByBusyTime
from tondo.serving.capacity.busy import BUSY_LOOP, BusyLoop, UtilizationMeter, utilization
from tondo.serving.capacity.queueing import QueueMeter
from tondo.serving.errors import Overloaded
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state


def test_load_adds_replicas_and_its_end_takes_them_away() -> None:
    """Not at once, but after the delays; and never more or fewer than allowed."""
    scaled = Scaled()
    assert [scaled.after(1, 1.0), scaled.after(8, 1.0), scaled.after(2, 1.0)] == [1, 1, 2]
    assert [scaled.after(5, 0.9, 0.9), scaled.after(10, 0.9, 0.9)] == [2, 3]
    assert [scaled.after(1, 0.0, 0.0, 0.0), scaled.after(58, 0.0, 0.0, 0.0)] == [3, 3]
    assert scaled.after(2, 0.0, 0.0, 0.0) == 1
    scaled.after(1, 99.0)
    assert scaled.after(10, 99.0) == 8


@pytest.mark.parametrize(
    ("free_cores", "replicas"), [(0, 1), (0.4, 1), (0.6, 2), (2.9, 4), (60, 8)]
)
def test_a_single_machine_gets_only_replicas_that_have_a_core(free_cores, replicas):
    scaled = Scaled()
    scaled.policy, scaled.free_cores = ByBusyTime(min_free_cores=0.5), free_cores
    assert [scaled.after(10, 99.0, queue=2) for _ in range(3)] == [1, replicas, replicas]


@pytest.mark.parametrize(("free_cores", "replicas"), [(0.6, 1), (0.8, 1), (0.9, 2)])
def test_a_new_replica_does_not_get_the_core_that_another_can_still_use(free_cores, replicas):
    scaled = Scaled()
    scaled.policy, scaled.free_cores = ByBusyTime(min_free_cores=0.5), free_cores
    assert [scaled.after(10, 0.65) for _ in range(3)][-1] == replicas


def test_a_full_machine_keeps_its_replicas_and_their_redundancy():
    scaled = Scaled()
    scaled.policy = ByBusyTime(redundant=2, min_free_cores=0.5)
    assert [scaled.after(10, 1.0, important=1) for _ in range(2)][-1] == 2
    assert [scaled.after(600, 1.0, 1.0) for _ in range(2)] == [2, 2]


def test_free_cores_are_those_that_are_idle_or_run_background_work(monkeypatch):
    times = namedtuple("times", "user nice idle")
    samples = [3 * [times(0, 0, 0)], [times(10, 0, 0), times(2, 3, 5), times(0, 0, 10)]]
    monkeypatch.setattr(cpu_affinity.psutil, "cpu_times", lambda percpu: samples.pop(0))
    monkeypatch.setattr(cpu_affinity, "pinnable_cores", lambda: {0, 1})
    assert cpu_affinity.FreeCoreMeter()() == 0.8


def test_queueing_adds_one_replica_at_a_time_at_low_cpu() -> None:
    """The next is added only once the last one runs, and none leaves while a queue remains."""
    scaled = Scaled(most=3)
    assert [scaled.after(seconds, 0.1, queue=1.5) for seconds in (1, 10, 600)] == [1, 2, 2]
    assert [scaled.after(600, 0.1, 0.1, queue=0.5) for _ in range(2)] == [2, 2]
    assert [scaled.after(10, 0.1, 0.1, queue=2) for _ in range(2)] == [2, 3]
    assert [scaled.after(10, 0.1, 0.1, 0.1, queue=2) for _ in range(2)] == [3, 3]
    assert [scaled.after(60, 0.1, 0.1, 0.1) for _ in range(2)] == [3, 1]


def test_queue_pressure_comes_from_the_loop_and_from_batch_queues() -> None:
    """Each sample covers the time since the last one."""
    loop = BusyLoop()
    meter = QueueMeter(loop, iter(range(0, 10_000, 1_000)).__next__)
    loop.lag_ns += 250
    assert meter() == (1, 0)
    loop.model_queue_ns, loop.model_busy_ns = 750, 900
    assert [meter(), meter()] == [(1.5, 0.9), (0, 0)]


def test_a_busy_loop_counts_as_queueing() -> None:
    """Admission control reports the lag that it measures."""

    async def run() -> None:
        before = BUSY_LOOP.lag_ns
        with Door().enter("m4", 100):
            busy_until = time.thread_time() + 0.05
            while time.thread_time() < busy_until:
                pass
        await asyncio.sleep(0.001)
        assert BUSY_LOOP.lag_ns - before > 30_000_000

    asyncio.run(run())


def test_an_important_model_gets_a_second_replica_without_load() -> None:
    """The replica is removed again some time after the model."""
    scaled = Scaled()
    assert [scaled.after(seconds, 0.0, important=1.0) for seconds in (1, 10, 600)] == [1, 2, 2]
    assert [scaled.after(seconds, 0.0, 0.0) for seconds in (1, 58, 2)] == [2, 2, 1]


def test_who_says_nothing_changes_nothing() -> None:
    """As long as no replica has reported, there are as many as before."""
    scaled = Scaled(replicas=3)
    assert {scaled.after(100) for _ in range(5)} == {3}


def test_a_controller_that_forgot_is_patient_as_well() -> None:
    """What is there counts as what was wanted until now."""
    scaled = Scaled(replicas=4)
    assert [scaled.after(0, 0.1), scaled.after(59, 0.1), scaled.after(1, 0.1)] == [4, 4, 1]


def test_the_policy_needs_nothing_of_ours() -> None:
    """Serve's controller unpickles it, and may not find this platform's code."""
    cloudpickle.register_pickle_by_value(scaling)
    try:
        sent = cloudpickle.dumps(ByBusyTime)
    finally:
        cloudpickle.unregister_pickle_by_value(scaling)
    assert b"tondo.serving.capacity.busy" not in sent
    assert b"features" not in sent


def test_what_was_refused_is_work_as_well() -> None:
    """A request that there was no time for counts with what such a request takes its model."""
    door = Door()

    async def works() -> None:
        for cost, length in ((400, 100), (200, 100), *[(50 * MILLISECOND, 90_000)] * 200):
            door.enter("m4", length).end(cost)
        door.admission.shedding.close(0, door.clock.now())
        for length, cost in ((100, 300), (90_000, 50 * MILLISECOND)):
            before = BUSY_LOOP.refused
            with pytest.raises(Overloaded):
                door.enter("m4", length)
            assert BUSY_LOOP.refused - before == pytest.approx(cost * 1_000, rel=0.01)

    asyncio.run(works())


def test_a_share_is_of_one_core() -> None:
    """Waiting for a store is work of the loop; what else the process does takes its processor."""
    second = SECOND * 1_000
    nothing = (0, 0, 0, 0)
    assert utilization(nothing, (second, second // 2, second // 4, 0)) == 0.5
    assert utilization(nothing, (second, second // 4, second // 2, 0)) == 0.5
    assert utilization(nothing, (second, second, 0, second)) == 2.0
    assert utilization(nothing, nothing) == 0.0
    moments = iter([nothing, (second, second, 0, 0), (2 * second, second, 0, 0)])
    busy = UtilizationMeter(lambda: next(moments))
    assert [busy(), busy()] == [1.0, 0.0], "since it was asked last"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the wait for a core")
def test_a_long_request_that_shares_its_core_counts_in_full() -> None:
    """Beside three other processes, its CPU time alone would be a quarter of the core."""

    def work() -> float:
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # of this thread and its children
        with ExitStack() as stack:
            for _ in range(3):
                other = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
                stack.callback(other.kill)
            meter, end = UtilizationMeter(), time.thread_time() + 0.1
            with BUSY_LOOP.working_beside():
                while time.thread_time() < end:
                    pass
            return meter()

    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(work).result() > scaling.TARGET_LOAD


def test_a_replica_hears_of_what_was_pushed_while_it_started(replica: Any, tmp_path: Path) -> None:
    """Nobody told it, but it lies in the file; what is older or the same changes nothing."""
    made = replica.replica
    state = DesiredState((DesiredModel("later", 1, "/p", "d1"),), (), 99)
    save_state(made.state_file, state)
    made.catch_up()
    assert made.slots.desired == state
    save_state(made.state_file, DesiredState((), (), 98))
    made.catch_up()
    assert made.slots.desired == state
