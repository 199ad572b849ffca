"""Benchmarks Redis if it is installed, and Cassandra and the shared cache if they are configured.

Reports client and server CPU time, which determines the required number of replicas and servers and
is largely unaffected by background load.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import fmean
from typing import Any
from uuid import uuid4

import numpy as np
import psutil

from tondo.examples.bench.cpu import total_cpu_seconds
from tondo.examples.bench.local_servers import has_redis, run_redis
from tondo.examples.bench.report import Json
from tondo.examples.bench.synthetic_features import (
    head_cells,
    populate_store,
    random_events,
    request_rows,
)
from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.backends import OnlineSettings, cassandra_database
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head
from tondo.features.online.reader import FeatureReader
from tondo.features.online.store import OnlineReads, OnlineStore
from tondo.features.online.tiers.cached import CachedReads
from tondo.features.online.view_ids import view_id
from tondo.features.system.clock import SystemClock

_ENTITY_COUNT, _READ_COUNT, _REWRITE_COUNT = 1_000, 5_000, 10
_RATE, _DURATION_S = 200, 10.0
_WARM_UP_S = 15.0
"""Time for a newly started Cassandra to JIT-compile its hot code."""
_DROP_TIMEOUT_S = 60.0
_SAMPLE_KEYS = 200
_TTL_US = 3_600_000_000
_NO_CASSANDRA_MESSAGE = "not measured: Cassandra is not configured (TONDO_ONLINE_STORE=cassandra)"
_NO_REDIS_MESSAGE = "not measured: no shared cache is configured (TONDO_ONLINE_CACHE_REDIS_URL)"
_NO_REDIS_SERVER_MESSAGE = "not measured: redis-server or the extra redis is not installed"
Plans = Mapping[str, ServicePlan]
"""Service plans by name. Two sizes separate the per-request cost from the per-view cost."""
ServerCpuTimer = Callable[[], float | None]
"""Returns a server's cumulative CPU seconds, or None if unavailable."""


def measure_cassandra(settings: OnlineSettings, plans: Plans, events: int) -> Json:
    """Measures Cassandra's read latency and CPU cost in a temporary keyspace.

    The first plan must include every view that the other plans use. The latency is null if
    Cassandra is not configured.
    """
    if settings.store != "cassandra":
        return {"cassandra_p95_ms": None, "cassandra": _NO_CASSANDRA_MESSAGE}
    from tondo.features.online.cassandra import CassandraStore

    keyspace = f"tondo_bench_{uuid4().hex[:8]}"
    database = cassandra_database(settings.model_copy(update={"cassandra_keyspace": keyspace}))
    try:
        store = CassandraStore(database, clock=SystemClock())
        plan = next(iter(plans.values()))
        populate_store(store, plan, events, SystemClock().now())
        _run_open_loop(plan, store, _WARM_UP_S)
        latencies_ms = _run_open_loop(plan, store, _DURATION_S)
        values = {
            "cassandra": f"{_RATE} requests/s, open loop",
            "cassandra_p50_ms": round(float(np.percentile(latencies_ms, 50)), 2),
            "cassandra_p95_ms": round(float(np.percentile(latencies_ms, 95)), 2),
        }
        for name, read_plan in plans.items():
            values |= _measure_reads(
                f"cassandra_{name}", read_plan, store, lambda: _cassandra_cpu_s(settings)
            )
        return values | _measure_writes(
            "cassandra", plan, store, lambda: _cassandra_cpu_s(settings), events
        )
    finally:
        database.session.execute(f"DROP KEYSPACE IF EXISTS {keyspace}", timeout=_DROP_TIMEOUT_S)


def _run_open_loop(plan: ServicePlan, store: OnlineReads, seconds: float) -> list[float]:
    """Returns each request's latency (ms), measured from its scheduled time."""
    clock, rows = SystemClock(), request_rows(plan, _ENTITY_COUNT)
    reader = FeatureReader(plan, store, cache_us=0, clock=clock)
    start_time = time.perf_counter() + 0.05

    def read(number: int) -> float:
        scheduled_time = start_time + number / _RATE
        time.sleep(max(0.0, scheduled_time - time.perf_counter()))
        reader.read([rows[number % len(rows)]], [clock.now()])
        return 1_000 * (time.perf_counter() - scheduled_time)

    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(read, range(int(seconds * _RATE))))


def _cassandra_cpu_s(settings: OnlineSettings) -> float | None:
    """Returns the local Cassandra process's CPU seconds, or None if it is not found."""
    for process in psutil.process_iter():
        try:
            sockets: Sequence[Any] = process.net_connections("tcp")
            ports = {socket.laddr.port for socket in sockets if socket.status == "LISTEN"}
            if settings.cassandra_port in ports:
                return total_cpu_seconds([process])
        except psutil.Error:
            continue
    return None


def measure_redis(plans: Plans, events: int) -> Json:
    """Measures the CPU cost of a temporary Redis as the store, like ``measure_cassandra``."""
    if not has_redis():
        return {"redis": _NO_REDIS_SERVER_MESSAGE}
    from tondo.features.online.redis import RedisOptions, RedisStore, connect

    with tempfile.TemporaryDirectory() as folder, run_redis(Path(folder)) as address:
        client, plan = connect(RedisOptions(f"redis://{address}/0")), next(iter(plans.values()))
        store, get_cpu_s = RedisStore(client), partial(_redis_cpu_s, client)
        populate_store(store, plan, events, SystemClock().now())
        values: Json = {}
        for name, read_plan in plans.items():
            values |= _measure_reads(f"redis_{name}", read_plan, store, get_cpu_s)
        return values | _measure_writes("redis", plan, store, get_cpu_s, events)


def _redis_cpu_s(client: Any) -> float:
    times = client.info("cpu")
    return float(times["used_cpu_user"] + times["used_cpu_sys"])


def measure_cache(settings: OnlineSettings, plans: Plans, events: int) -> Json:
    """Measures reads from the shared Redis cache, or reports that it is not configured."""
    if not settings.cache_redis_url:
        return {"redis_cache": _NO_REDIS_MESSAGE}
    from tondo.features.online.redis import RedisOptions, RedisTier, connect

    password_file = settings.cache_redis_password_file
    client = connect(RedisOptions(settings.cache_redis_url, settings.deadline_s, password_file))

    get_redis_cpu_s = partial(_redis_cpu_s, client)
    values: Json = {"redis_cache": "cache hits only"}
    for name, plan in plans.items():
        store, clock = MemoryStore(), SystemClock()
        populate_store(store, plan, events, clock.now())
        prefix = f"tondo-bench-{uuid4().hex[:8]}"
        tier = RedisTier(client, prefix=prefix)
        try:
            cached_store = CachedReads(store, tier, clock, name="L2", life_us=_TTL_US)
            values |= _measure_reads(f"redis_cache_{name}", plan, cached_store, get_redis_cpu_s)
            keys = islice(client.scan_iter(f"{prefix}*", count=_SAMPLE_KEYS), _SAMPLE_KEYS)
            sizes: Any = [client.memory_usage(key) for key in keys]
            values[f"redis_cache_{name}_bytes_per_cell"] = round(fmean(sizes))
        finally:
            tier.clear()
    return values


def _measure_reads(
    name: str, plan: ServicePlan, store: OnlineReads, get_server_cpu_s: ServerCpuTimer
) -> Json:
    """Measures the CPU cost of sequential reads with the in-process cache disabled."""
    clock, rows = SystemClock(), request_rows(plan, _ENTITY_COUNT)
    reader = FeatureReader(plan, store, cache_us=0, clock=clock)

    def read(count: int) -> None:
        for number in range(count):
            reader.read([rows[number % _ENTITY_COUNT]], [clock.now()])

    read(_ENTITY_COUNT)
    return _measure_cpu(name, lambda: read(_READ_COUNT), _READ_COUNT, get_server_cpu_s)


def _measure_writes(
    name: str, plan: ServicePlan, store: OnlineStore, get_server_cpu_s: ServerCpuTimer, events: int
) -> Json:
    """Measures the CPU cost per cell of repeatedly writing stream updates."""
    now = SystemClock().now()
    views = {part.view.name: part.view for part in plan.views}.values()
    cells = [list(head_cells(view, random_events(view.source, events, now))) for view in views]
    versions = [store.versions(view_id(view))[0] for view in views]

    def write() -> None:
        for offset in range(events + 1, events + 1 + _REWRITE_COUNT):
            for version, batch in zip(versions, cells, strict=True):
                store.write_head(version, 0, batch, Head(offset, now, now))

    return _measure_cpu(
        f"{name}_cell_written", write, _REWRITE_COUNT * sum(map(len, cells)), get_server_cpu_s
    )


def _measure_cpu(
    name: str, operation: Callable[[], None], count: int, get_server_cpu_s: ServerCpuTimer
) -> Json:
    """Returns client and server CPU time per operation, in microseconds."""
    client_cpu_s, server_cpu_before = time.process_time(), get_server_cpu_s()
    operation()
    client_cpu_s, server_cpu_after = time.process_time() - client_cpu_s, get_server_cpu_s()
    server_cpu_s = (
        None
        if server_cpu_before is None or server_cpu_after is None
        else server_cpu_after - server_cpu_before
    )
    return {
        f"{name}_client_cpu_us": round(1e6 * client_cpu_s / count, 1),
        f"{name}_server_cpu_us": None
        if server_cpu_s is None
        else round(1e6 * server_cpu_s / count, 1),
    }
