"""Compares measured and theoretical feature cache hit rates, using a simulated clock.

Requests run through the production code without Redis or Ray. The setup has two replicas with
separate L1 caches, a shared L2 cache, a cache actor and an in-memory store. A second run adds
a stream of events, whose entities are as skewed as the requests'.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.features import Entity, FeatureService, FeatureView, Source, count
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import SECOND
from tondo.features.online.change_list import OPEN_PAGE_KEY, ChangeList
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.invalidation import MAX_LAG_US, ChangeFeed
from tondo.features.online.store import OnlineReads
from tondo.features.online.tiers.cached import CachedReads, MemoryTier, shared_cache_ttl
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes
from tondo.serving.capacity.caches import hit_probability

SEED = 11
ENTITY_COUNT, ZIPF_EXPONENT = 50_000, 1.1
REQUESTS_BY_RATE = {100: 150_000, 500: 150_000, 2_000: 600_000, 10_000: 150_000}
"""The number of requests to send at each rate (per second). More requests reduce noise."""
EVENT_SHARE, STREAMED_RATES = 0.01, (2_000, 10_000)
"""The events per request, and the request rates at which they are added."""
L1_TTL_US, SHARED_TTL_US = 60 * SECOND, 300 * SECOND
_START_TIME = 1_000_000 * SECOND
_TICK_US, _POLL_US = SECOND // 5, MAX_LAG_US // 3
_ENTITY = Entity("entity", key="entity", type=int)
_SOURCE = Source("seen", table="lake.seen", event_time="at", schema={"entity": int, "at": "time"})

Array = np.ndarray[Any, Any]


class CountingStore(MemoryStore):
    """An in-memory store that counts reads of entities."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0

    def read(self, entities: Sequence[tuple[str, bytes]], at: int) -> list[EntityCells]:
        """Reads from the in-memory store and counts the read."""
        self.reads += sum(not key.startswith(OPEN_PAGE_KEY) for _, key in entities)
        return super().read(entities, at)


class ReadPath:
    """A fully populated online store and two replicas that read it through every cache tier."""

    def __init__(self) -> None:
        self.clock, self.store = ManualClock(_START_TIME), CountingStore()
        view = FeatureView("seen", entity=_ENTITY, source=_SOURCE, features={"n": count()})
        plan = resolve(Library.from_definitions([view, FeatureService("seen", [view])]), "seen")
        self._version = version = Version(view_id(view), 1, 0, partitions=1)
        self._change_list, self._offset = ChangeList(), 0
        self._cell = cell = EntityState(ViewAlgebra(view).slots).pack()
        self.keys = [key_bytes([entity]) or b"" for entity in range(ENTITY_COUNT)]
        self.store.write_tail(version, ((key, cell) for key in self.keys))
        self.store.publish(version)
        self._feeds = [ChangeFeed(self.store, self.clock) for _ in range(3)]
        actor_cache = self._add_cache(self.store, "cache actor", self._feeds[0])
        shared_tier = MemoryTier(self.clock)
        self.replicas = [
            FeatureReader(
                plan,
                self._add_cache(actor_cache, "L2", feed, shared_tier),
                cache_us=L1_TTL_US,
                clock=self.clock,
                changes=feed,
            )
            for feed in self._feeds[1:]
        ]
        self._feeds[0].watch(version.view)
        self.stream([])

    def _add_cache(
        self, backend: OnlineReads, name: str, feed: ChangeFeed, tier: MemoryTier | None = None
    ) -> CachedReads:
        tier = tier or MemoryTier(self.clock)
        return CachedReads(
            backend, tier, self.clock, name=name, life_us=SHARED_TTL_US, changes=feed
        )

    def stream(self, entities: Sequence[int]) -> None:
        """Writes the entities of new events as a stream worker does, and lets the caches poll."""
        keys, self._offset = {self.keys[each] for each in entities}, self._offset + len(entities)
        cells = [(key, self._cell) for key in keys] + self._change_list.append(keys, self._offset)
        self.store.write_head(self._version, 0, cells, Head(self._offset, None, self.clock.now()))
        for feed in self._feeds:
            feed.poll()

    def read(self, replica: int, entity: int) -> tuple[str, int]:
        """Sends one request; returns the tier that served it and the value's age (µs)."""
        (served_row,) = self.replicas[replica].read([{"entity": entity}], [self.clock.now()])
        return served_row.tiers["seen"]


def run(platform: Platform, size: int | None = None) -> Json:
    """Measures the hit rate at each request rate, with ``size`` requests per rate."""
    weights, hit_rates, expected_hit_rates, max_age = (
        _zipf_weights(),
        dict[int, float](),
        dict[int, float](),
        0,
    )
    request_counts = {
        rate: resolve_size(size, default, 1_000, "requests")
        for rate, default in REQUESTS_BY_RATE.items()
    }
    for rate in REQUESTS_BY_RATE:
        hit_rates[rate], age = _measure_hit_rate(weights, rate, request_counts[rate])
        expected_hit_rates[rate] = float(
            (weights * hit_probability(weights * rate, SHARED_TTL_US / SECOND)).sum()
        )
        max_age = max(max_age, age)
    streamed_hit_rates = {
        rate: _measure_hit_rate(weights, rate, request_counts[rate], rate * EVENT_SHARE)[0]
        for rate in STREAMED_RATES
    }
    return build_report(
        "cache",
        seed=SEED,
        baseline="Σ p·λT/(1+λT), the theoretical hit rate of an unbounded cache, T = 300 s",
        values={
            **{f"hit_rate_{rate}": round(hit_rates[rate], 4) for rate in REQUESTS_BY_RATE},
            **{
                f"expected_hit_rate_{rate}": round(expected_hit_rates[rate], 4)
                for rate in REQUESTS_BY_RATE
            },
            **{f"streamed_hit_rate_{n}": round(each, 4) for n, each in streamed_hit_rates.items()},
            "max_age_s": round(max_age / SECOND, 3),
            "requests": sum(request_counts.values()),
            "entities": ENTITY_COUNT,
            "started_from": "the theoretical steady state",
        },
        ratios={
            f"hit_rate_vs_formula_{rate}": hit_rates[rate] / expected_hit_rates[rate]
            for rate in REQUESTS_BY_RATE
        },
        packages=("numpy",),
    )


def _zipf_weights() -> Array:
    """Returns each entity's fraction of the requests under Zipf's law."""
    weights = np.arange(1, ENTITY_COUNT + 1) ** -ZIPF_EXPONENT
    fractions: Array = weights / weights.sum()
    return fractions


def _measure_hit_rate(
    weights: Array, rate: int, request_count: int, event_rate: float = 0
) -> tuple[float, int]:
    """Returns the cache hit rate and the age of the oldest value served (µs)."""
    rng, read_path = np.random.default_rng([SEED, rate]), ReadPath()
    _warm_caches(read_path, rng, weights, rate)
    read_path.store.reads = 0
    entities = rng.choice(ENTITY_COUNT, request_count, p=weights).tolist()
    timestamps = _START_TIME + (rng.exponential(SECOND / rate, request_count).cumsum()).astype(
        np.int64
    )
    replicas, max_age = rng.integers(0, 2, request_count).tolist(), 0
    polled_at = 0
    for now, replica, entity in zip(timestamps.tolist(), replicas, entities, strict=True):
        read_path.clock.set(now)
        if now - polled_at >= _POLL_US:
            polled_at, event_count = now, rng.poisson(event_rate * _POLL_US / SECOND)
            read_path.stream(rng.choice(ENTITY_COUNT, event_count, p=weights).tolist())
        max_age = max(max_age, read_path.read(replica, entity)[1])
    return 1 - read_path.store.reads / request_count, max_age


def _warm_caches(read_path: ReadPath, rng: np.random.Generator, weights: Array, rate: int) -> None:
    """Warms the caches to their steady state, with a random age for each entry."""
    ttls = np.array([shared_cache_ttl(SHARED_TTL_US, key) for key in read_path.keys])
    is_cached = rng.random(ENTITY_COUNT) < hit_probability(weights * rate, ttls / SECOND)
    ages = (rng.random(ENTITY_COUNT) * ttls / _TICK_US).astype(np.int64) * _TICK_US
    for age in np.unique(ages)[::-1].tolist():
        read_path.clock.set(_START_TIME - age)
        read_path.stream([])
        rows = [{"entity": entity} for entity in np.flatnonzero((ages == age) & is_cached).tolist()]
        read_path.replicas[age // _TICK_US % 2].read(rows, [read_path.clock.now()] * len(rows))
