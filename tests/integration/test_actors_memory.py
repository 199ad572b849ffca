"""A long-lived actor frees cycles that its collector would never reach."""

import gc
import weakref

import pytest
import ray

from tests.support.app.installation import assert_eventually
from tondo.actors import memory

pytestmark = pytest.mark.usefixtures("ray_session")


def test_cycles_are_freed_although_the_threshold_is_never_reached():
    @ray.remote(num_cpus=0)
    class Worker:
        def __init__(self):
            gc.set_threshold(10**9)
            memory._MIN_INTERVAL_S, memory._MAX_CPU_SHARE = 0.1, 1
            memory.keep_memory_low()
            self.cycle = weakref.ref(type("RefersToItself", (), {}))

        def is_freed(self):
            return self.cycle() is None

    worker = Worker.remote()
    assert_eventually(lambda: ray.get(worker.is_freed.remote()), 120, "the cycle is freed")
