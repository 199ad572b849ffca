"""Serve's configurations can be built in several threads at once."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

from ray import cloudpickle
from ray.serve.config import RequestRouterConfig

from tondo.features.system.ray_internals.serve import allow_serve_calls_in_threads


def test_overlapping_threads_both_get_their_configuration(monkeypatch):
    barrier, dumps = threading.Barrier(2, timeout=60), cloudpickle.dumps

    def overlapping_dumps(value):
        barrier.wait()
        return dumps(value)

    monkeypatch.setattr(cloudpickle, "dumps", overlapping_dumps)
    # So that the original is put back after the test.
    monkeypatch.setattr(
        cloudpickle, "unregister_pickle_by_value", cloudpickle.unregister_pickle_by_value
    )
    allow_serve_calls_in_threads()
    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(lambda _: RequestRouterConfig(), range(2))
    assert first.get_request_router_class().__name__ == second.get_request_router_class().__name__
