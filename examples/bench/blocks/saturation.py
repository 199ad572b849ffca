"""Saturates one replica behind HAProxy, and a bare server, with single cached rows."""

from __future__ import annotations

from functools import partial

from tondo.examples.bench.cpu import measure_cpu
from tondo.examples.bench.load import OpenLoopLoad, run_closed_loop, run_open_loop
from tondo.examples.bench.tail_latency import Server

_CONNECTIONS, _SECONDS = (16, 256, 1_024), 2.0


def measure_steady_round(ours: Server, bare: Server) -> dict[str, float]:
    """Compares CPU time with few connections. Run it before any round with more.

    After those, HAProxy takes about a minute to close its spare connections to the replica.
    """
    own_us, bare_us = (_saturate(each, _CONNECTIONS[0])[0] for each in (ours, bare))
    return {"cpu_us_steady": own_us, "cpu_steady_vs_bare": own_us / bare_us}


def measure_round(ours: Server, bare: Server) -> dict[str, float]:
    """Returns the figures for each number of connections, and for 70% of the first's rate."""
    figures, rates = dict[str, float](), []
    for count in _CONNECTIONS:
        cpu_us, rate, failed = _saturate(ours, count)
        rates.append(rate)
        figures |= {
            f"cpu_us_{count}": cpu_us,
            f"answers_per_s_{count}": rate,
            f"failed_share_{count}": failed,
            f"cpu_{count}_vs_bare": cpu_us / _saturate(bare, count)[0],
            f"answers_{count}_vs_{_CONNECTIONS[0]}": rate / rates[0],
        }
    rate = 0.7 * rates[0]
    run = run_open_loop(ours.target, OpenLoopLoad(rate, round(rate * _SECONDS)))
    return figures | {"failed_at_70_percent": run["errors"], "p95_us_at_70_percent": run["p95_us"]}


def _saturate(server: Server, connections: int) -> tuple[float, float, float]:
    """Returns the CPU µs per successful request, their rate, and the share of failures."""
    load = partial(run_closed_loop, server.target, connections, _SECONDS)
    usage = measure_cpu(load, {"": server.processes})
    run = usage.measured
    share = max(run["requests"] - run["errors"], 1) / max(run["requests"], 1)
    return usage.us_per_request("") / share, run["requests_per_s"] * share, 1 - share
