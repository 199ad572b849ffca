"""The planner's formulas beside simulations that play each request."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from tests.support.app.capacity import LOAD
from tondo.app.cluster.capacity.service.measurements import load_measurements
from tondo.app.cluster.capacity.service.serving import (
    REPLICA_CACHE_TTL_S,
    SHARED_CACHE_TTL_S,
    plan_reads,
)
from tondo.serving.capacity.caches import PopularityDistribution

ENTITIES, RATE, WARM_S, LASTS_S = 3_000, 250.0, 60.0, 600.0


def played(views: int, replicas: int) -> tuple[float, float]:
    """The shares of predictions that read the shared cache, and the store.

    A request goes to any of the replicas and asks for an entity of each view. Caches keep what the
    store said for their own time, the replica's no longer than the shared one, which begins with
    entities of any age, as after a long time.
    """
    random = np.random.default_rng([views, replicas])
    weights = np.arange(1, ENTITIES + 1) ** -LOAD.exponent
    in_time = RATE * SHARED_CACHE_TTL_S * weights / weights.sum()
    times = random.exponential(1 / RATE, int(RATE * (WARM_S + LASTS_S))).cumsum()
    asked = random.choice(ENTITIES, (len(times), views), p=weights / weights.sum()).tolist()
    own = [dict[tuple[int, int], float]() for _ in range(replicas)]
    shared = {
        (view, entity): SHARED_CACHE_TTL_S * random.random()
        for view in range(views)
        for entity in np.flatnonzero(random.random(ENTITIES) < in_time / (1 + in_time)).tolist()
    }
    beyond, stored, counted = 0, 0, 0
    answering = random.integers(0, replicas, len(times)).tolist()
    for now, replica, entities in zip(times.tolist(), answering, asked, strict=True):
        cache = own[replica]
        missing = [key for key in enumerate(entities) if cache.get(key, 0) <= now]
        unknown = [key for key in missing if shared.get(key, 0) <= now]
        shared.update(dict.fromkeys(unknown, now + SHARED_CACHE_TTL_S))
        cache.update({key: min(now + REPLICA_CACHE_TTL_S, shared[key]) for key in missing})
        if now > WARM_S:
            beyond, stored, counted = beyond + bool(missing), stored + bool(unknown), counted + 1
    return beyond / counted, stored / counted


@pytest.mark.thorough
@pytest.mark.parametrize(("views", "replicas"), [(1, 4), (3, 2)])
def test_reads_are_as_in_a_simulation(views: int, replicas: int) -> None:
    """The share of predictions that reach each tier, for any number of views and replicas."""
    load = replace(LOAD, predictions_per_s=RATE, entities=ENTITIES, views=views, hit_rate=None)
    found = plan_reads(
        load,
        PopularityDistribution.zipf(ENTITIES, LOAD.exponent),
        load_measurements(),
        replicas,
        has_cassandra=True,
    )
    beyond, stored = played(views, replicas)
    assert found.redis.read_by == pytest.approx(beyond, rel=0.05)
    assert found.cassandra.read_by == pytest.approx(stored, rel=0.05)
