"""Writes to the audit log from any node."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from tondo.app.installation.audit_log.reads import record_reads
from tondo.app.installation.cluster import require_connection
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.other_nodes import home_placement
from tondo.serving.reads import ReadCounter

_REMOTE_REPEAT_S = 300.0
"""A write from another node may start a process on the head, so repeats must not cause many."""


def create_read_counter(platform: Platform) -> ReadCounter:
    """Returns a counter that writes to the platform's log of reads."""
    write = partial(record_on_home_node, record_reads, platform)
    is_remote = platform.home.copied.exists()
    return ReadCounter(write, _REMOTE_REPEAT_S) if is_remote else ReadCounter(write)


def record_on_home_node[Counts](
    record: Callable[[Platform, Counts], None], platform: Platform, counts: Counts
) -> None:
    """Calls ``record``, in a Ray task on the home's node if this one has only a copy."""
    if not platform.home.copied.exists():
        record(platform, counts)
        return
    import ray

    if not ray.is_initialized():
        require_connection(platform.cluster())
    task = ray.remote(_record).options(num_cpus=0, **home_placement(platform.home))
    # No timeout: an abandoned task could still run, and the retry would count twice.
    ray.get(task.remote(record, str(platform.home.root), counts))


def _record[Counts](record: Callable[[Platform, Counts], None], home: str, counts: Counts) -> None:
    record(platform_at(Path(home)), counts)
