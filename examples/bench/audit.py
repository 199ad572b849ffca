"""Measures the CPU time that the audit of reads adds to a replica's requests.

One replica serves the same requests with and without the audit, in many short pairs of rounds. The
network is left out, so the share of a whole request is smaller.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from contextvars import Context
from pathlib import Path
from statistics import median

import orjson

from tondo.app.cluster.service.replica import create_replica
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.synthetic_replicas import write_installation
from tondo.features.system import fibers
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.inputs.call import Call, RequestGroup
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.replica import Replica

_PAIRS, _MIN_PAIRS, _ROUND_REQUESTS, _MODEL = 1_000, 20, 16, "tier-4"


def run(platform: Platform, size: int | None = None) -> Json:
    """Reports the median ratio of ``size`` pairs of rounds, for each kind of request."""
    pairs, values, ratios = resolve_size(size, _PAIRS, _MIN_PAIRS, "pairs"), {}, {}
    with tempfile.TemporaryDirectory(prefix="tb-") as folder:
        rows = write_installation(Path(folder))[:_ROUND_REQUESTS]
        # Cached requests are the cheapest, so the audit's share is largest in them.
        variables = {"TONDO_HOME": folder, "TONDO_ONLINE_CACHE_S": "600"}
        platform = Platform(load_settings(None, variables))
        headers = {b"authorization": f"Bearer {platform.keys().create('bench')}".encode()}
        with closing(create_replica(platform, NullExporter())) as replica:
            replica.start()
            plan, predict = replica.predictor.model(_MODEL).plan, f"/v1/models/{_MODEL}/predict"
            sections = {"entities": plan.keys, "request": plan.fields}
            bodies = [
                orjson.dumps({s: {f.name: row[f.name] for f in sections[s]} for s in sections})
                for row in rows
            ]
            for name, path, group_size in (
                ("prediction", predict, 0),
                ("pass_of_1", predict, 1),
                ("pass_of_16", predict, _ROUND_REQUESTS),
                ("lookup", f"/v1/features/{plan.service}", 0),
            ):
                calls = [Call(path, headers, body) for body in bodies]
                times = asyncio.run(_measure_pairs(replica, calls, group_size, pairs))
                values[f"{name}_us"] = round(median(off for off, _ in times), 2)
                values[f"{name}_added_us"] = round(median(on - off for off, on in times), 2)
                ratios[name] = median(on / off for off, on in times)
    return build_report("audit", seed=0, baseline=BASELINES["audit"], values=values, ratios=ratios)


async def _measure_pairs(
    replica: Replica, calls: Sequence[Call], group_size: int, pairs: int
) -> list[tuple[float, float]]:
    """Returns the µs per request of each pair of rounds, without and with the audit."""
    counter, results = replica.predictor.reads, list[tuple[float, float]]()
    for pair in range(10 * pairs):
        times = {}
        for is_audited in (False, True) if pair % 2 else (True, False):
            replica.predictor.reads = counter if is_audited else None
            await BUSY_LOOP.wait_until_unblocked()
            start_ns = time.thread_time_ns()
            if Context().run(_serve, replica, calls, group_size):
                times[is_audited] = (time.thread_time_ns() - start_ns) / 1_000 / len(calls)
        replica.predictor.reads = counter
        if len(times) == 2:
            results.append((times[False], times[True]))
        if len(results) == pairs:
            return results
    raise Unavailable("too few requests took the fast path", "Try again on an idle machine.")


def _serve(replica: Replica, calls: Sequence[Call], group_size: int) -> bool:
    """Serves requests as a connection does. Returns whether all succeeded on the intended path."""
    is_complete = True
    for start in range(0, len(calls), size := group_size or 1):
        group = RequestGroup([Call(c.path, c.headers, c.body) for c in calls[start : start + size]])
        if group_size:
            first = group.requests[0]
            replica.app.at_once(Call(first.path, first.headers, first.body, group=group))
        for call in (each for each in group.requests if each not in group.predictions):
            response = fibers.start(replica.app.at_once, call)
            is_complete &= not group_size and isinstance(response, tuple) and response[0] == 200
    return is_complete
