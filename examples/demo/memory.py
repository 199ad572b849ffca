"""Tracks the peak memory of all demo processes."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from tondo.app.cluster.lifecycle import cluster_processes
from tondo.app.installation.cluster import read_cluster
from tondo.app.installation.operating_system import memory_bytes


@dataclass(slots=True)
class PeakMemory:
    """The highest memory usage observed so far, in bytes."""

    bytes: int = 0


@contextmanager
def track_peak_memory(cluster_file: Path, interval_s: float = 2.0) -> Iterator[PeakMemory]:
    """Samples total memory usage in a background thread and yields the running peak."""
    peak, stop_event = PeakMemory(), threading.Event()

    def sample_memory() -> None:
        is_stopped = False
        while not is_stopped:
            peak.bytes = max(peak.bytes, platform_memory_bytes(cluster_file))
            is_stopped = stop_event.wait(interval_s)

    thread = threading.Thread(target=sample_memory, name="tondo:memory", daemon=True)
    thread.start()
    try:
        yield peak
    finally:
        stop_event.set()
        thread.join()


def platform_memory_bytes(cluster_file: Path) -> int:
    """Returns the total memory (bytes) of this process, its children and the cluster."""
    current_process = psutil.Process()
    processes = {current_process, *current_process.children(recursive=True)}
    try:
        cluster = read_cluster(cluster_file)
    except OSError:
        cluster = None
    return total_memory_bytes(
        processes if cluster is None else processes.union(cluster_processes(cluster))
    )


def total_memory_bytes(processes: Iterable[psutil.Process]) -> int:
    """Returns the processes' total memory in bytes, counting shared pages proportionally."""
    return sum(memory_bytes(process, with_share=True) for process in processes)
