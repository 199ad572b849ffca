"""Background work runs in the idle class, unless it starves there."""

import os
import sys
import threading

from tondo.features.durations import MINUTE, SECOND
from tondo.features.system.idle_work import IdleWorker
from tondo.features.testing import ManualClock


def is_idle():
    if sys.platform == "linux":
        return os.sched_getscheduler(0) == os.SCHED_IDLE
    return threading.current_thread().name.startswith("tondo:idle")


def test_starved_work_continues_at_normal_priority_for_a_minute():
    clock = ManualClock(1)
    worker = IdleWorker(clock)

    def steps(*durations):
        for duration in durations:
            clock.advance(duration)
            yield is_idle()

    assert [*worker.iterate(steps(SECOND))] == [False]
    assert [*worker.iterate(steps(1, SECOND, 1, MINUTE))] == [True, True, False, False]
    assert [*worker.iterate(steps(1))] == [True]
