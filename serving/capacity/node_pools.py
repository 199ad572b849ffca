"""Selects the nodes that may run replicas and their supporting actors."""

POOL_LABEL = "tondo-pool"
SERVING_NODE_SELECTOR = {
    POOL_LABEL: "!in(training,batch)",
    "tondo-spot": "!true",
    "ray.io/market-type": "!spot",
}
"""A Ray label selector that excludes training, batch and spot nodes.

Nodes without labels may have replicas.
"""
