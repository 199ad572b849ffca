"""Keeps an actor that runs for months from holding on to memory that it no longer uses."""

from __future__ import annotations

import gc
import threading
import time

import ray

from tondo.features.system.operating_system import limit_memory_per_thread, release_memory

_MIN_INTERVAL_S = 60.0
_MAX_CPU_SHARE = 0.001


def keep_memory_low() -> None:
    """Starts to release unused memory regularly. Does nothing outside an actor's own process.

    The actors that raise the garbage collector's threshold would keep cycles for hours.
    """
    if ray.is_initialized() and ray.get_runtime_context().get_actor_id():
        limit_memory_per_thread()
        gc.freeze()  # scanning the modules would make each pause several times longer
        threading.Thread(target=_release_regularly, name="memory", daemon=True).start()


def _release_regularly() -> None:
    cost_s = 0.0
    while True:
        threading.Event().wait(max(_MIN_INTERVAL_S, cost_s / _MAX_CPU_SHARE))
        start = time.thread_time()
        gc.collect()
        release_memory()
        cost_s = time.thread_time() - start
