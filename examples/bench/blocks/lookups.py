"""Measures CPU time per row without a cache: a replica on each store, and Feast's server."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

import orjson
import psutil

from tondo.app.client.local import local_store
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.settings import Settings
from tondo.examples.bench.blocks.ranking import FAMILY, request
from tondo.examples.bench.cpu import measure_cpu
from tondo.examples.bench.load import LoadTarget, measure_peak_throughput, require_complete
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.synthetic_replicas import run_replica
from tondo.examples.bench.tail_latency import Server
from tondo.examples.bench.temporary_stores import Variables, open_installation, temporary_stores

_FEAST_SCRIPT = Path(__file__).parents[1] / "arms" / "feast_lookups.py"
_LOADS = {1: (600, 16), 500: (8, 1)}
"""The requests of one run and their connections, by the rows of a request."""
Servers = dict[int, Server]
"""One server, with requests of each size."""


def measure(
    folder: Path, home: Path, settings: Settings, entities: int, rounds: int
) -> dict[str, float]:
    """Returns medians of alternating rounds. ``home`` must have served the model before."""
    with ExitStack() as stack:
        stores = stack.enter_context(temporary_stores(folder / "stores", settings.online))
        servers = {name: _start_replica(stack, home, own, entities) for name, own in stores.items()}
        for name in stores.keys() - {"cassandra"} if settings.bench.feast_python else ():
            command = [settings.bench.feast_python, "-P", str(_FEAST_SCRIPT), str(folder)]
            servers[f"feast_{name}"] = _start_feast(stack, command, stores[name], entities)
        runs = [
            {
                (name, size): _cpu_us(servers[name][size], size)
                for name in servers
                for size in _LOADS
            }
            for _ in range(1 + rounds)
        ]
    times = {key: median(run[key] for run in runs[1:]) for key in runs[0]}
    figures = {f"{name}_{size}_us_per_row": us for (name, size), us in times.items()}
    for (name, size), us in times.items():
        if feast_us := times.get((f"feast_{name}", size)):
            figures[f"{name}_{size}_vs_feast"] = us / feast_us
    return figures


def _cpu_us(server: Server, size: int) -> float:
    load = partial(measure_peak_throughput, server.target, *_LOADS[size])
    usage = measure_cpu(load, {"": server.processes})
    require_complete(usage.measured)
    return usage.us_per_request("") / size


def _keys(size: int, entities: int) -> list[tuple[int, range]]:
    return [(n, range(n * size, (n + 1) * size)) for n in range(entities // size)]


def _start_replica(stack: ExitStack, home: Path, variables: Variables, entities: int) -> Servers:
    platform = open_installation(home, variables)
    for view in platform.library().views():
        local_store(platform).materialize(view.name, full=True)
    others = set(psutil.Process().children())
    url = stack.enter_context(run_replica(home, **variables, TONDO_ONLINE_CACHE_S="0"))
    processes, servers = [*set(psutil.Process().children()) - others], {}
    for size in _LOADS:
        bodies = [orjson.dumps(request(*each)) for each in _keys(size, entities)]
        timeout = ["X-Request-Timeout-Seconds: 10"]
        servers[size] = Server(
            LoadTarget(f"{url}/v1/models/{FAMILY}/predict", bodies, headers=timeout), processes
        )
    return servers


def _start_feast(
    stack: ExitStack, command: list[str], variables: Variables, entities: int
) -> Servers:
    port, address = find_free_port(), urlsplit(variables.get("TONDO_ONLINE_REDIS_URL", "")).netloc
    url, servers = f"http://{HOST}:{port}", {}
    process = stack.enter_context(
        run_server([*command, str(port), str(entities), address], f"{url}/health")
    )
    for size in _LOADS:
        keys = [
            {"customer_id": [str(customer)] * size, "item_id": [*map(str, items)]}
            for customer, items in _keys(size, entities)
        ]
        bodies = [orjson.dumps({"feature_service": "ranking", "entities": each}) for each in keys]
        servers[size] = Server(LoadTarget(f"{url}/get-online-features", bodies), [process])
    return servers
