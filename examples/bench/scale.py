"""Measures how time and memory scale with rows, workers and retained snapshots.

Object storage and PostgreSQL are also measured if they are configured.
"""

from __future__ import annotations

import os
import random
import tempfile
import time
import uuid
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from statistics import median

import numpy as np
import psutil
import pyarrow as pa

from tondo.app.installation.compose import Platform
from tondo.app.installation.postgres import PostgresSchema
from tondo.app.installation.settings import StateSettings
from tondo.examples.bench import gallery
from tondo.examples.bench.local_servers import start_local_ray
from tondo.examples.bench.report import (
    Json,
    build_report,
    measure,
    resolve_size,
    run_in_new_process,
)
from tondo.examples.bench.synthetic_events import (
    SEED,
    SOURCE,
    JoinInput,
    plan_for_task,
    write_input,
)
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize
from tondo.features.system.clock import SystemClock
from tondo.features.system.storage import open_storage
from tondo.training.gallery.sql import SqlGallery

EVENT_COUNT = 10_000_000
_EVENTS_PER_KEY = 10
_WORKER_COUNTS = (1, 2, 4)
_SNAPSHOT_COUNTS = (10, 1_000)
_TIMED_COMMITS = 10
_TABLE = TableSpec("lake.landed", pa.schema([("k", pa.string())]), "k", 4, ("k",))
_VERSION_COUNT, _READ_COUNT, _ROUNDS = 2_000, 1_000, 3


def run(platform: Platform, size: int | None = None) -> Json:
    """Times joins and materialization at ``size`` and ``size / 10`` events, plus small commits.

    Raises BadInput below 10,000 events, Unavailable if a process fails.
    """
    events, settings = resolve_size(size, EVENT_COUNT, 10_000), platform.settings
    worker_counts = [count for count in _WORKER_COUNTS if count <= (os.cpu_count() or 1)]
    server_stats: Json = {}
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        large_input, small_input = (
            _create_input(Path(folder, str(count)), count) for count in (events, events // 10)
        )
        stats_by_workers = {
            count: run_in_new_process(_measure_on_ray, large_input, count)
            for count in worker_counts
        }
        small_results = run_in_new_process(_measure_on_ray, small_input, worker_counts[-1])
        if settings.storage.url:
            server_stats |= _time_storage_join(settings.storage.url, small_input)
        if settings.state.url:
            server_stats |= _measure_postgres_registry(settings.state)
        commit_stats = _measure_commits(
            Path(folder, "lake"),
            max(_SNAPSHOT_COUNTS[0] + 1, _SNAPSHOT_COUNTS[1] * events // EVENT_COUNT),
        )
    serial_stats, parallel_stats = stats_by_workers[1], stats_by_workers[worker_counts[-1]]
    ratios = {
        "landing_with_many_snapshots": commit_stats["landing_ms_many"]
        / commit_stats["landing_ms_few"],
        "join_from_storage": None,
    }
    if "join_seconds_storage" in server_stats:
        ratios["join_from_storage"] = (
            server_stats["join_seconds_storage"] / server_stats["join_seconds_disk"]
        )
    for task in ("join", "materialize"):
        ratios[f"{task}_speedup"] = (
            serial_stats[f"{task}_seconds"] / parallel_stats[f"{task}_seconds"]
        )
        for metric in (f"{task}_seconds", f"{task}_memory_bytes"):
            ratios[f"{metric}_vs_tenth"] = parallel_stats[metric] / small_results[metric]
    return build_report(
        "scale",
        seed=SEED,
        baseline="one worker process; a tenth of the rows; few retained snapshots",
        values={
            "events": events,
            **{
                f"{name}_{n}": value
                for n, stats in stats_by_workers.items()
                for name, value in stats.items()
            },
            **{f"tenth_{name}": value for name, value in small_results.items()},
            **commit_stats,
            **server_stats,
        },
        ratios=ratios,
        packages=("pyarrow", "ray"),
    )


def _create_input(folder: Path, events: int) -> JoinInput:
    return write_input(folder, events, events // 5, keys=events // _EVENTS_PER_KEY)


def _measure_on_ray(data: JoinInput, workers: int) -> Json:
    """Joins and materializes events on a local Ray cluster with ``workers`` CPUs.

    Returns the duration and peak worker memory of each task.
    """
    start_local_ray(workers)
    import ray

    from tondo.features.on_ray.runner import join_on_ray
    from tondo.features.on_ray.task_runner import TaskRunner

    plan, now = plan_for_task("latest"), SystemClock().now()
    store = LmdbStore(data.folder / f"on-{workers}")
    tasks: dict[str, Callable[[], object]] = {
        "join": partial(
            join_on_ray, plan, data.folder / "lake", data.spine, "t",
            out=data.folder / f"on-{workers}.parquet",
        ),
        "materialize": partial(
            materialize, plan.views[0].view, data.lake, store, now, now=now,
            run=TaskRunner("materialize"), scratch=data.folder,
        ),
    }  # fmt: skip
    values = {}
    for name, task in tasks.items():
        usage = measure(task, _max_worker_memory, interval_s=0.1)[1]
        values[f"{name}_seconds"] = round(usage.seconds, 2)
        values[f"{name}_memory_bytes"] = usage.peak_memory_bytes
    ray.shutdown()
    return values


def _max_worker_memory() -> int:
    """Returns the largest private memory size of any Ray worker, in bytes."""
    sizes = [0]
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            if process.name().startswith("ray::"):
                memory = process.memory_info()
                sizes.append(int(memory.rss - getattr(memory, "shared", 0)))
    return max(sizes)


def _measure_commits(folder: Path, snapshots: int) -> Json:
    """Measures commit latency with few and with many retained snapshots."""
    lake = IcebergLake(folder)
    lake.create(_TABLE)
    rows = pa.table({"k": ["a", "b"]}, schema=_TABLE.schema)
    times = []
    for _ in range(snapshots + _TIMED_COMMITS):
        append = partial(lake.append, _TABLE.name, rows, digest=str(uuid.uuid4()))
        times.append(1_000 * _seconds(append))
    early_commits = slice(_SNAPSHOT_COUNTS[0], _SNAPSHOT_COUNTS[0] + _TIMED_COMMITS)
    return {
        "snapshots_kept": snapshots,
        "landing_ms_few": round(median(times[early_commits]), 2),
        "landing_ms_many": round(median(times[-_TIMED_COMMITS:]), 2),
    }


def _time_storage_join(url: str, data: JoinInput) -> Json:
    """Times a join from local disk and from a temporary copy in object storage."""
    name, plan = f"bench-{uuid.uuid4().hex[:12]}", plan_for_task("latest")
    remote_lake = IcebergLake(LakeLocation(data.folder / "stored", f"{url.rstrip('/')}/{name}"))
    times: dict[str, list[float]] = {"disk": [], "storage": []}
    try:
        ingest(remote_lake, SOURCE, [data.events])
        for _ in range(_ROUNDS):
            for kind, lake in (("disk", data.lake), ("storage", remote_lake)):
                output_path = data.folder / "joined.parquet"
                join = partial(join_local, plan, lake, data.spine, output_path, time_column="t")
                times[kind].append(_seconds(join))
    finally:
        open_storage(url).remove(name)
    return {f"join_seconds_{kind}": round(median(samples), 2) for kind, samples in times.items()}


def _measure_postgres_registry(settings: StateSettings) -> Json:
    """Measures registry write rate and read latency in temporary PostgreSQL schemas."""
    catalog_db, registry_db = (
        PostgresSchema(settings.url, f"tondo_bench_{name}", settings.password_file)
        for name in ("catalog", "gallery")
    )
    _drop_schemas(catalog_db, registry_db)  # a killed benchmark may have left them
    try:
        creation_stats = gallery.create_versions(catalog_db, registry_db, _VERSION_COUNT)
        with SqlGallery(registry_db, SystemClock(), read_only=True) as versions:
            rng, times = random.Random(SEED), []
            for _ in range(_READ_COUNT):
                family = gallery.family_name(
                    rng.randrange(_VERSION_COUNT // gallery.VERSIONS_PER_FAMILY)
                )
                number = rng.randint(1, gallery.VERSIONS_PER_FAMILY)
                times.append(1_000 * _seconds(partial(versions.get, family, number)))
    finally:
        _drop_schemas(catalog_db, registry_db)
    return {
        "registry_errors": creation_stats["errors"],
        "registry_creations_per_s": creation_stats["creations_per_s"],
        "registry_read_p99_ms": round(float(np.percentile(times, 99)), 2),
    }


def _drop_schemas(*schemas: PostgresSchema) -> None:
    for schema in schemas:
        with closing(schema.connect()) as connection:
            connection.execute(f"DROP SCHEMA IF EXISTS {schema.name} CASCADE".encode())


def _seconds(function: Callable[[], object]) -> float:
    start_time = time.perf_counter()
    function()
    return time.perf_counter() - start_time
