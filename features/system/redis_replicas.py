"""Counts a Redis primary's replicas, so that a write can wait for all that might replace it."""

from __future__ import annotations

import time
from typing import Any
from weakref import WeakKeyDictionary

import redis

from tondo.features.system.redis_server import read_info

_PROBE_MS, _PROBE_INTERVAL_S = 50, 10
_MORE_THAN_ANY = 1_000
_probes = WeakKeyDictionary[Any, tuple[int, float]]()
"""For each server that denies INFO, its number of replicas and when to ask again."""


def count_replicas(server: Any, *, is_in_doubt: bool = False) -> int:
    """Returns how many replicas are connected and have finished their first copy.

    If the server denies INFO, counting is slow, so a recent count is reused unless ``is_in_doubt``.
    """
    probe = _probes.get(server)
    if probe is None and (info := read_info(server, "replication")):
        replicas = (value for value in info.values() if isinstance(value, dict))
        return sum(replica.get("state") == "online" for replica in replicas)
    if probe is None or is_in_doubt or time.monotonic() >= probe[1]:
        try:
            count = int(server.wait(_MORE_THAN_ANY, _PROBE_MS))
        except redis.ResponseError:  # it has no WAIT either, or is itself a replica
            count = 0
        probe = _probes[server] = count, time.monotonic() + _PROBE_INTERVAL_S
    return probe[0]
