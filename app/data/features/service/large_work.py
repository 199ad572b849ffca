"""Runs large jobs on the cluster if it is running, and small jobs in-process."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import IngestReport, ingest
from tondo.features.offline.join import Join, create_local_join, join_table, run_join
from tondo.features.offline.joining.engine import JoinReport, count_join_rows, thread_runner
from tondo.features.offline.joining.snapshots import snapshots_as_of
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.shuffle.exchange import open_exchange
from tondo.features.offline.training_set import staging_folder
from tondo.features.reading.files import list_data_files
from tondo.features.system.progress import ProgressCallback

LARGE_ROWS = 1_000_000
"""The minimum row count for running a job on the cluster."""
_SMALL_TASK_ROWS = 250_000
_ESTIMATED_ROW_BYTES = 100
"""The assumed row size, for estimating a row count from a file size."""


def ingest_files(
    platform: OfflineStores, source: Source, files: Sequence[Path], **options: Any
) -> IngestReport:
    """Loads files into a source's table. ``options`` are passed to ``ingest``."""
    cluster = platform.cluster()
    size = sum(file.path.stat().st_size for file in list_data_files(files))
    if cluster is None or size < LARGE_ROWS * _ESTIMATED_ROW_BYTES:
        return ingest(platform.lake(), source, files, **options)
    connect(cluster)
    from tondo.features.on_ray.ingest import ingest_on_ray

    return ingest_on_ray(
        platform.lake_location, source, files, exchange=platform.exchange(), **options
    )


def create_join(
    platform: OfflineStores, on_progress: ProgressCallback | None = None, as_of: int | None = None
) -> Join:
    """Returns a join function that reads the lake as of ``as_of`` (UTC µs; default: now)."""
    wait_for_erasures(platform.home)
    cluster, lake = platform.cluster(), platform.lake()
    join_locally = create_local_join(lake, on_progress, as_of)
    if cluster is None:
        return join_locally
    join_on_cluster = _cluster_join(cluster, platform, on_progress)

    def join(plan: ServicePlan, spine: Any, out: str | Path, **options: Any) -> JoinReport:
        if count_join_rows(plan, lake, spine) < LARGE_ROWS:
            return join_locally(plan, spine, out, **options)
        if as_of is not None:
            options["snapshots"] = snapshots_as_of(plan, lake, as_of)
        return join_on_cluster(plan, spine, out, **options)

    return join


def join_in_small_tasks(
    platform: OfflineStores,
    plan: ServicePlan,
    spine: pa.Table,
    time_column: str,
    *,
    waits_for_erasures: bool = True,
) -> pa.Table:
    """Joins features onto a spine that fits in memory, without loading whole sources.

    A large join runs on the cluster if there is one, and otherwise one small task at a time.
    """
    cluster, lake = platform.cluster(), platform.lake()
    if not spine.num_rows:  # needs no events
        return join_table(plan, lake, spine, time_column=time_column)
    if waits_for_erasures:
        wait_for_erasures(platform.home)
    # Backups skip a staging folder, and an erasure removes any that a killed process left behind.
    with staging_folder(platform.home.training_sets) as folder:
        out = folder / "joined.arrow"
        if cluster is not None and count_join_rows(plan, lake, spine) >= LARGE_ROWS:
            _cluster_join(cluster, platform, None)(plan, spine, out, time_column=time_column)
        else:
            run_join(
                plan,
                lake,
                spine,
                out,
                _run_and_release_memory,
                workers=1,
                time_column=time_column,
                task_rows=_SMALL_TASK_ROWS,
            )
        return open_exchange(out).read_all()  # mapped into memory, so it outlasts the folder


def _run_and_release_memory[Work, Result](
    stage: str, task: Callable[[Work], Result], work: Sequence[Work]
) -> list[Result]:
    """A ``StageRunner`` that runs one task at a time in this process."""
    results = []
    for item in work:
        results.append(task(item))
        pa.default_memory_pool().release_unused()  # NumPy cannot reuse what Arrow retains
    return results


def _cluster_join(
    cluster: Cluster, platform: OfflineStores, on_progress: ProgressCallback | None
) -> Join:
    def join(plan: ServicePlan, spine: Any, out: str | Path, **options: Any) -> JoinReport:
        connect(cluster)
        from tondo.features.on_ray.runner import join_on_ray

        options |= {"progress": on_progress, "exchange": platform.exchange()}
        return join_on_ray(plan, platform.lake_location, spine, out=out, **options)

    return join


def select_runner(
    platform: Installation, job: str, row_count: int, on_progress: ProgressCallback, threads: int
) -> tuple[StageRunner, str]:
    """Returns the task runner for a job of this size, and the URL for intermediate files.

    The URL is empty if all tasks can use the local disk. ``threads`` apply without a cluster.
    """
    cluster = platform.cluster()
    if cluster is None or row_count < LARGE_ROWS:
        return thread_runner(on_progress, threads, job), ""
    connect(cluster)
    from tondo.features.on_ray.runner import RayRunner

    return RayRunner(job, on_progress), platform.exchange()
