"""Compares tail latency and CPU time with a bare server's, in alternating runs."""

from __future__ import annotations

from statistics import median
from typing import NamedTuple

from tondo.examples.bench.cpu import ProcessGroup, measure_cpu, steal_time_s
from tondo.examples.bench.load import LoadTarget, OpenLoopLoad, run_open_loop
from tondo.examples.bench.report import Json

RATE = 2_000
_ROUNDS = 5


class Server(NamedTuple):
    """A server's requests, and the processes that serve them."""

    target: LoadTarget
    processes: ProcessGroup


def compare_with_bare(ours: Server, bare: Server, requests: int) -> tuple[Json, dict[str, float]]:
    """Returns both servers' medians over five open-loop runs at ``RATE``, and their ratios."""
    servers, steal_s = {"ours": ours, "bare": bare}, steal_time_s()
    runs: dict[str, list[Json]] = {name: [] for name in servers}
    for server in servers.values():
        _run(server, requests // 10)
    for _ in range(_ROUNDS):
        for name, server in servers.items():
            runs[name].append(_run(server, requests))
    values: Json = {"fixed_rate_stolen_cpu_s": round(steal_time_s() - steal_s, 2)}
    values["fixed_rate_errors"] = sum(run["errors"] for each in runs.values() for run in each)
    ratios = {}
    for figure in ("p50", "p95", "p99", "cpu"):
        medians = {name: median(run[f"{figure}_us"] for run in runs[name]) for name in servers}
        values |= {f"fixed_rate_{name}_{figure}_us": us for name, us in medians.items()}
        ratios[f"fixed_rate_{figure}_vs_bare"] = medians["ours"] / medians["bare"]
    return values, ratios


def _run(server: Server, requests: int) -> Json:
    load = OpenLoopLoad(RATE, requests)
    usage = measure_cpu(lambda: run_open_loop(server.target, load), {"": server.processes})
    return usage.measured | {"cpu_us": usage.us_per_request("")}
