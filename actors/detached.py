"""Options shared by named actors: detached lifetime, one namespace and unlimited restarts."""

from __future__ import annotations

from typing import Any

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

NAMESPACE = "tondo"


def detached_actor(actor: type, name: str, **options: Any) -> Any:
    """Wraps a class as a named actor; ``remote()`` starts it or returns the running one."""
    return ray.remote(actor).options(
        name=name,
        namespace=NAMESPACE,
        get_if_exists=True,
        lifetime="detached",
        max_restarts=-1,
        num_cpus=0,
        **options,
    )


def node_affinity(node: str = "", *, soft: bool = False) -> NodeAffinitySchedulingStrategy:
    """Returns a strategy that pins an actor to a node (default: the current node).

    With ``soft``, Ray may choose another node if that node is gone.
    """
    return NodeAffinitySchedulingStrategy(
        node or ray.get_runtime_context().get_node_id(), soft=soft
    )
