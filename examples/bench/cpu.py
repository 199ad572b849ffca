"""Measures server CPU time, which is largely unaffected by background load."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import psutil

from tondo.app.cluster.lifecycle.service.processes import cluster_processes
from tondo.app.installation.cluster import Cluster
from tondo.examples.bench.report import Json

ProcessGroup = Sequence[psutil.Process]


@dataclass(frozen=True, slots=True)
class CpuMeasurement:
    """A load test's results and the CPU seconds used by each process group."""

    measured: Json
    cpu_s: Mapping[str, float]

    def us_per_request(self, group: str) -> float:
        """Returns a process group's CPU time per request, in microseconds."""
        request_count: int = self.measured["requests"]
        return round(1e6 * self.cpu_s[group] / max(1, request_count), 1)


def measure_cpu(run_load: Callable[[], Json], groups: Mapping[str, ProcessGroup]) -> CpuMeasurement:
    """Runs a load test and measures the CPU time used by each process group."""
    cpu_before = {name: total_cpu_seconds(group) for name, group in groups.items()}
    results = run_load()
    return CpuMeasurement(
        results, {name: total_cpu_seconds(groups[name]) - cpu_before[name] for name in groups}
    )


def total_cpu_seconds(group: ProcessGroup) -> float:
    """Returns the total CPU seconds that the processes have used."""
    times = [process.cpu_times() for process in group]
    return sum(cpu_time.user + cpu_time.system for cpu_time in times)


def descendants_cpu_seconds() -> float:
    """Returns the CPU time of this process's descendants, whether running or finished."""
    seconds = sum(os.times()[2:4])
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def machine_cpu_seconds() -> float:
    """Returns the CPU time of all processes since the machine started."""
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system)


def steal_time_s() -> float:
    """Returns this virtual machine's CPU steal time since boot, in seconds.

    High steal time makes tail latencies unreliable.
    """
    return float(getattr(psutil.cpu_times(), "steal", 0.0))


def serving_processes(cluster: Cluster) -> dict[str, ProcessGroup]:
    """Returns the local serving processes, grouped into ``replicas`` and ``haproxy``."""
    processes = cluster_processes(cluster)
    control_api = replica_processes(processes, "tondo-api:")
    proxies = [process for process in processes if process.name() == "haproxy"]
    return {
        "replicas": [each for each in replica_processes(processes) if each not in control_api],
        # Use the newest process: after a reload, the old one only drains its requests.
        "haproxy": sorted(proxies, key=psutil.Process.create_time)[-1:],
    }


def replica_processes(processes: ProcessGroup, application: str = "") -> ProcessGroup:
    """Returns the Ray Serve replica processes, optionally for one application."""
    return actor_processes(processes, f"ServeReplica:{application}")


def actor_processes(processes: ProcessGroup, prefix: str) -> ProcessGroup:
    """Returns the processes of the Ray actors whose class name begins with ``prefix``."""
    title = f"ray::{prefix}"
    return [process for process in processes if "".join(process.cmdline()[:1]).startswith(title)]
