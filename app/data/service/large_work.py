"""Runs large jobs on the cluster if it is running, and small jobs in-process."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.other_nodes import nodes_without_home
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import IngestReport, ingest
from tondo.features.offline.join import (
    Join,
    JoinReport,
    count_join_rows,
    create_local_join,
    snapshots_as_of,
    thread_runner,
)
from tondo.features.offline.staged_join import StageRunner
from tondo.features.reading.files import list_data_files
from tondo.features.system.progress import ProgressCallback

LARGE_ROWS = 1_000_000
"""The minimum row count for running a job on the cluster."""
_ESTIMATED_ROW_BYTES = 100
"""The assumed row size, for estimating a row count from a file size."""


def ingest_files(
    platform: Platform, source: Source, files: Sequence[Path], **options: Any
) -> IngestReport:
    """Loads files into a source's table. ``options`` are passed to ``ingest``."""
    cluster = platform.cluster()
    size = sum(file.path.stat().st_size for file in list_data_files(files))
    if cluster is None or size < LARGE_ROWS * _ESTIMATED_ROW_BYTES:
        return ingest(platform.lake(), source, files, **options)
    connect(cluster)
    from tondo.features.on_ray import ingest_on_ray

    must_read_locally = bool(nodes_without_home(platform.home))  # some nodes cannot read the files
    return ingest_on_ray(
        platform.lake_location, source, files, is_here=must_read_locally, **options
    )


def create_join(
    platform: Platform, on_progress: ProgressCallback | None = None, as_of: int | None = None
) -> Join:
    """Returns a join function that reads the lake as of ``as_of`` (UTC µs; default: now)."""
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


def _cluster_join(
    cluster: Cluster, platform: Platform, on_progress: ProgressCallback | None
) -> Join:
    def join(plan: ServicePlan, spine: Any, out: str | Path, **options: Any) -> JoinReport:
        connect(cluster)
        from tondo.features.on_ray import join_on_ray

        options |= {"progress": on_progress, "exchange": platform.exchange()}
        return join_on_ray(plan, platform.lake_location, spine, out=out, **options)

    return join


def select_runner(
    platform: Platform, job: str, row_count: int, on_progress: ProgressCallback
) -> tuple[StageRunner, str]:
    """Returns the task runner for a job of this size, and the URL for intermediate files.

    The URL is empty if all tasks can use the local disk.
    """
    cluster = platform.cluster()
    if cluster is None or row_count < LARGE_ROWS:
        return thread_runner(on_progress, job=job), ""
    connect(cluster)
    from tondo.features.on_ray.runner import RayRunner

    return RayRunner(job, on_progress), platform.exchange()
