"""Measures the CPU time that the audit of reads adds to a replica's requests.

One replica serves the same requests with and without the audit, in many short pairs of rounds. This
counts its event loop, from reading a request to writing the response, but not HAProxy.
"""

from __future__ import annotations

import asyncio
import socket
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from select import select
from statistics import median

import orjson
import uvicorn
import uvloop
from uvicorn.server import ServerState

from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.processes import HOST
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.synthetic_replicas import write_installation
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.replica import Replica
from tondo.serving.web.shell import FastPathMiddleware
from tondo.serving.web.short_requests import ShortRequests

_PAIRS, _MIN_PAIRS, _ROUND_REQUESTS, _MODEL = 1_000, 20, 16, "tier-4"


def run(platform: Platform, size: int | None = None) -> Json:
    """Reports the median ratio of ``size`` pairs of rounds, for each kind of request."""
    pairs, values, ratios = resolve_size(size, _PAIRS, _MIN_PAIRS, "pairs"), {}, {}
    with tempfile.TemporaryDirectory(prefix="tb-") as folder:
        rows = write_installation(Path(folder))[:_ROUND_REQUESTS]
        # Cached requests are the cheapest, so the audit's share is largest in them.
        variables = {"TONDO_HOME": folder, "TONDO_ONLINE_CACHE_S": "600"}
        platform = Platform(load_settings(None, variables))
        key = platform.keys().create("bench")
        with closing(create_replica(platform, NullExporter())) as replica:
            replica.start()
            plan, predict = replica.predictor.model(_MODEL).plan, f"/v1/models/{_MODEL}/predict"
            sections = {"entities": plan.keys, "request": plan.fields}
            bodies = [
                orjson.dumps({s: {f.name: row[f.name] for f in sections[s]} for s in sections})
                for row in rows
            ]
            FastPathMiddleware.open(replica.http)
            for name, path, clients in (
                ("prediction", predict, 1),
                ("prediction_16_clients", predict, _ROUND_REQUESTS),
                ("lookup", f"/v1/features/{plan.service}", 1),
            ):
                head = f"POST {path} HTTP/1.1\r\nauthorization: Bearer {key}\r\n".encode()
                requests = [b"%bcontent-length: %d\r\n\r\n%b" % (head, len(b), b) for b in bodies]
                times = uvloop.run(_measure_pairs(replica, requests, clients, pairs))
                values[f"{name}_us"] = round(median(off for off, _ in times), 2)
                values[f"{name}_added_us"] = round(median(on - off for off, on in times), 2)
                ratios[name] = median(on / off for off, on in times)
    return build_report("audit", seed=0, baseline=BASELINES["audit"], values=values, ratios=ratios)


async def _measure_pairs(
    replica: Replica, requests: Sequence[bytes], clients: int, pairs: int
) -> list[tuple[float, float]]:
    """Returns the µs per request of each pair of rounds, without and with the audit."""
    counter, results = replica.predictor.reads, []
    config = uvicorn.Config(replica.app, log_config=None, timeout_keep_alive=600)
    protocol = partial(ShortRequests, config, ServerState(), {})
    server = await asyncio.get_running_loop().create_server(protocol, HOST, 0)
    with closing(server), ExitStack() as stack:
        address = server.sockets[0].getsockname()
        # A connection remembers its caller, so each side has its own.
        sockets = [
            stack.enter_context(socket.create_connection(address)) for _ in range(2 * clients)
        ]
        for pair in range(pairs):
            times = {}
            for side in (0, 1) if pair % 2 else (1, 0):
                replica.predictor.reads = counter if side else None
                times[side] = await _measure_round(sockets[side::2], requests)
            results.append((times[0], times[1]))
    replica.predictor.reads = counter
    return results


async def _measure_round(clients: Sequence[socket.socket], requests: Sequence[bytes]) -> float:
    """Returns the event loop's CPU time per request (µs), without the clients' reads and writes."""
    total_ns = 0
    for start in range(0, len(requests), len(clients)):
        for client, request in zip(clients, requests[start:], strict=False):
            client.sendall(request)
        while len(select(clients, [], [], 0)[0]) < len(clients):
            start_ns = time.thread_time_ns()
            await asyncio.sleep(0)
            total_ns += time.thread_time_ns() - start_ns
        for client in clients:
            if not (response := client.recv(1 << 20)).startswith(b"HTTP/1.1 200"):
                raise RuntimeError(f"the replica failed: {response[:300]!r}")
    return total_ns / 1_000 / len(requests)
