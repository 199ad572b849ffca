"""Brings the platform up beside Ray in the head's pod, and exits once it is up.

The chart passes its pools as JSON. It repeats this program if it fails, which happens if Ray passes
its health check long before this node has joined.
"""

from __future__ import annotations

import json
import string
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, TypedDict

from tondo.serving.capacity.node_pools import POOL_LABEL, RESERVED_CPU, RESERVED_POOL, SERVING_POOL

_ADDRESS = "127.0.0.1:6379"
_POLL_S, _FIRST_PAUSE_S, _MAX_PAUSE_S = 2, 5, 600
_QUANTITY_UNITS = {
    **{unit: 1000.0**power for power, unit in enumerate(["m", "", "k", "M", "G", "T", "P"], -1)},
    **{unit: 1024.0**power for power, unit in enumerate(["Ki", "Mi", "Gi", "Ti", "Pi"], 1)},
}


class Pool(TypedDict):
    """A group of workers: its size, and each pod's logical CPUs, labels and resource limits."""

    min: int
    max: int
    cpus: int
    reserved: bool
    labels: dict[str, str]
    limits: dict[str, str | float] | None


def start(pools: Mapping[str, Pool]) -> None:
    """Waits for Ray and the serving pods, and repeats ``tondo up`` until it succeeds."""
    while subprocess.call(["ray", "health-check", "--address", _ADDRESS]):
        time.sleep(_POLL_S)
    # Tondo reads from this file which work can ever run, as it does after `ray up`.
    node_types = {"available_node_types": {name: to_node_type(pools[name]) for name in pools}}
    (Path.home() / "ray_bootstrap_config.yaml").write_text(json.dumps(node_types))
    _await_workers(sum(pool["min"] for pool in pools.values() if _is_serving(pool["labels"])))
    pause_s = _FIRST_PAUSE_S
    while subprocess.call(["tondo", "up", "--address", _ADDRESS, "--take-over"]):
        print(f"tondo up failed; retrying in {pause_s} s", flush=True)
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, _MAX_PAUSE_S)  # each attempt pauses the old control plane


def to_node_type(pool: Pool) -> dict[str, Any]:
    """Describes a pool in the format of Ray's cluster launcher."""
    resources = {"CPU": 0, "GPU": 0, RESERVED_CPU if pool["reserved"] else "CPU": pool["cpus"]}
    for name, quantity in (pool["limits"] or {}).items():
        if name == "memory" or name.endswith("gpu") or name.startswith("nvidia.com/mig-"):
            resources[name if name == "memory" else "GPU"] = _parse_quantity(str(quantity))
    return {"max_workers": pool["max"], "resources": resources, "labels": pool["labels"]}


def _parse_quantity(text: str) -> int:
    number = text.rstrip(string.ascii_letters)
    return round(float(number) * _QUANTITY_UNITS[text.removeprefix(number)])


def _is_serving(labels: Mapping[str, str]) -> bool:
    return labels.get(POOL_LABEL) in (SERVING_POOL, RESERVED_POOL)


def _await_workers(count: int) -> None:
    """Waits for the serving pods, so that replicas are spread and a takeover can finish.

    A head that replaces another one does not wait, because its cluster already serves.
    """
    import ray

    with ray.init(_ADDRESS, logging_level="ERROR", log_to_driver=False):
        if ray.util.list_named_actors(all_namespaces=True):
            return
        print(f"waiting for {count} serving pods", flush=True)
        while sum(node["Alive"] and _is_serving(node["Labels"]) for node in ray.nodes()) < count:
            time.sleep(_POLL_S)


if __name__ == "__main__":
    start(json.loads(sys.argv[1]))
