"""Selects the nodes that may run replicas and their supporting actors."""

from __future__ import annotations

from typing import Any

from tondo.serving.capacity.dedicated_replicas import ReplicaResources

POOL_LABEL = "tondo-pool"
RESERVED_TIER, RESERVED_POOL = 1, "tier-1"
RESERVED_CPU = "tondo-reserved-cpu"
"""The Ray resource that reserved nodes offer instead of ``CPU``.

Ray has no taints. Hiding a node's CPUs keeps other tasks off it, including those of users' jobs.
"""
UNRESERVED_NODE_SELECTOR = {POOL_LABEL: f"!{RESERVED_POOL}"}
"""A Ray label selector for work that requests no CPU, and would otherwise fit a reserved node."""
SERVING_NODE_SELECTOR = {
    POOL_LABEL: f"!in(training,batch,{RESERVED_POOL})",
    "tondo-spot": "!true",
    "ray.io/market-type": "!spot",
}
"""A Ray label selector that excludes training, batch, reserved and spot nodes.

Nodes without labels may have replicas.
"""


def replica_actor_options(resources: ReplicaResources, default_cpus: float) -> dict[str, Any]:
    """Returns a replica's Ray actor options. GPU replicas may also run on training nodes."""
    cpus = resources.cpus or default_cpus
    options: dict[str, Any] = {"num_cpus": cpus, "label_selector": SERVING_NODE_SELECTOR}
    if resources.gpus:
        options["num_gpus"] = resources.gpus
        options["label_selector"] = SERVING_NODE_SELECTOR | UNRESERVED_NODE_SELECTOR
    if resources.node_pool:
        options["label_selector"] = {POOL_LABEL: resources.node_pool}
    if resources.node_pool == RESERVED_POOL:
        options |= {"num_cpus": 0, "resources": {RESERVED_CPU: cpus}}
    if resources.gpu_type:
        options["accelerator_type"] = resources.gpu_type
    if resources.memory_gb:
        options["memory"] = resources.memory_gb * 1e9
    return options
