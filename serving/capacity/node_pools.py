"""Selects the nodes that may run replicas and their supporting actors."""

from __future__ import annotations

from typing import Any

from tondo.serving.capacity.dedicated_replicas import ReplicaResources

POOL_LABEL = "tondo-pool"
SERVING_POOL = "serving"
RESERVED_TIER, RESERVED_POOL = 1, "tier-1"
RESERVED_CPU = "tondo-reserved-cpu"
"""The Ray resource that reserved nodes offer instead of ``CPU``.

Ray has no taints. Hiding a node's CPUs keeps other tasks off it, including those of users' jobs.
"""
UNRESERVED_NODE_SELECTOR = {POOL_LABEL: f"!{RESERVED_POOL}"}
"""A Ray label selector for work that requests no CPU, and would otherwise fit a reserved node."""
SERVING_NODE_SELECTOR = {
    POOL_LABEL: f"!in(training,batch,jobs,{RESERVED_POOL})",
    "tondo-spot": "!true",
    "ray.io/market-type": "!spot",
}
"""A Ray label selector that excludes the nodes for jobs and for tier 1, and spot nodes.

Nodes without labels may have replicas.
"""


def replica_actor_options(
    resources: ReplicaResources, default_cpus: float, is_pool_reserved: bool = False
) -> dict[str, Any]:
    """Returns a replica's Ray actor options. GPU replicas may also run on training nodes.

    ``is_pool_reserved`` says that the serving nodes, like those of tier 1, offer ``RESERVED_CPU``.
    """
    cpus = resources.cpus or default_cpus
    options: dict[str, Any] = {"num_cpus": cpus, "label_selector": SERVING_NODE_SELECTOR}
    if resources.gpus:
        options["num_gpus"] = resources.gpus
        options["label_selector"] = SERVING_NODE_SELECTOR | UNRESERVED_NODE_SELECTOR
    if resources.node_pool:
        options["label_selector"] = {POOL_LABEL: resources.node_pool}
    pool = resources.node_pool or (None if resources.gpus else SERVING_POOL)
    if pool == RESERVED_POOL or (is_pool_reserved and pool == SERVING_POOL):
        options |= {"num_cpus": 0, "resources": {RESERVED_CPU: cpus}}
    elif is_pool_reserved and pool is None:  # the GPU may be on a node of either kind
        options["num_cpus"] = 0
    if resources.gpu_type:
        options["accelerator_type"] = resources.gpu_type
    if resources.memory_gb:
        options["memory"] = resources.memory_gb * 1e9
    return options
