"""Compares replays of a month's requests with a point-in-time join of the same rows and features.

One replay only reproduces the log. The other also scores a second version, finds the outcomes and
compares both. Each runs in a new process, after a small run that loads the libraries.
"""

from __future__ import annotations

from pathlib import Path

import pyarrow.parquet as pq

from tondo.app.client.local import local_store
from tondo.app.errors import DamagedData
from tondo.examples.bench import report
from tondo.examples.bench.history.payment_log import (
    DEPLOYMENT,
    EVENTS_PER_REQUEST,
    LOG_START,
    SERVICE,
    PaymentLog,
    open_installation,
)
from tondo.examples.bench.report import Json, ResourceUsage, run_in_new_process
from tondo.features.durations import HOUR

_GROWTH = 10


def measure(folder: Path, requests: int, seed: int) -> tuple[Json, dict[str, float]]:
    """Replays a log of ``requests`` and one ten times as long, and returns values and ratios."""
    log = PaymentLog(folder, requests, seed)
    log.append(log.month)
    pq.write_table(log.month.drop_columns(["fraud"]), folder / "spine.parquet")
    join = run_in_new_process(_measure_join, folder)
    reproduction = run_in_new_process(_measure_replay, folder, requests, None)
    comparison = run_in_new_process(_measure_replay, folder, requests, 2)
    for _ in range(_GROWTH - 1):
        log.append(log.generate(requests))
    large = run_in_new_process(_measure_replay, folder, _GROWTH * requests, 2)
    values = {
        "replay_requests": requests,
        "replay_events": EVENTS_PER_REQUEST * requests,
        "join_s": round(join.seconds, 3),
        "replay_s": round(reproduction.seconds, 3),
        "replay_with_candidate_s": round(comparison.seconds, 3),
        "replay_10x_with_candidate_s": round(large.seconds, 3),
        "replay_peak_memory_bytes": comparison.peak_memory_bytes,
        "replay_10x_peak_memory_bytes": large.peak_memory_bytes,
    }
    return values, {
        "replay_vs_join": reproduction.seconds / join.seconds,
        "replay_with_candidate_vs_join": comparison.seconds / join.seconds,
        "replay_memory_at_10x": large.peak_memory_bytes / comparison.peak_memory_bytes,
    }


def _measure_join(folder: Path) -> ResourceUsage:
    store, spine, out = (
        local_store(open_installation(folder)),
        folder / "spine.parquet",
        folder / "joined.parquet",
    )
    store.join(pq.read_table(spine)[:100], SERVICE, time="at")
    return report.measure(lambda: store.write_join(spine, SERVICE, time="at", out=out))[1]


def _measure_replay(folder: Path, requests: int, version: int | None) -> ResourceUsage:
    store = local_store(open_installation(folder))
    store.replay_deployment(DEPLOYMENT, since=LOG_START, until=LOG_START + HOUR, version=version)
    result, usage = report.measure(
        lambda: store.replay_deployment(DEPLOYMENT, since=LOG_START, version=version)
    )
    if (reproduced := result["reproduction"]["reproduced"]) != requests:
        raise DamagedData(f"the replay reproduced {reproduced:,} of {requests:,} predictions")
    return usage
