"""Measures a server's CPU time, which other load on the machine hardly affects."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import psutil

from tondo.app.cluster.service.processes import processes_of
from tondo.app.installation.cluster import Cluster
from tondo.examples.bench.report import Json

Group = Sequence[psutil.Process]


@dataclass(frozen=True, slots=True)
class Cost:
    """The result of a load test, and the CPU seconds of each group of processes during it."""

    measured: Json
    cpu_s: Mapping[str, float]

    def us_per_answer(self, group: str) -> float:
        """The CPU microseconds of a group per request."""
        requests: int = self.measured["requests"]
        return round(1e6 * self.cpu_s[group] / max(1, requests), 1)


def cost(load: Callable[[], Json], groups: Mapping[str, Group]) -> Cost:
    """Runs a load test, and measures the CPU time of the processes during it."""
    before = {name: cpu_s(group) for name, group in groups.items()}
    measured = load()
    return Cost(measured, {name: cpu_s(groups[name]) - before[name] for name in groups})


def cpu_s(group: Group) -> float:
    """The CPU seconds of processes since their start."""
    times = [process.cpu_times() for process in group]
    return sum(each.user + each.system for each in times)


def serving_processes(cluster: Cluster) -> dict[str, Group]:
    """The platform's processes on this machine, in the groups ``replicas`` and ``haproxy``."""
    processes = processes_of(cluster)
    proxies = [process for process in processes if process.name() == "haproxy"]
    return {
        "replicas": replicas_of(processes),
        # After a change of its routes, the one before goes on only until its requests are answered.
        "haproxy": sorted(proxies, key=psutil.Process.create_time)[-1:],
    }


def replicas_of(processes: Group, application: str = "") -> Group:
    """Those that are replicas of Ray Serve, of all applications or of one."""
    title = f"ray::ServeReplica:{application}"
    return [process for process in processes if "".join(process.cmdline()[:1]).startswith(title)]
