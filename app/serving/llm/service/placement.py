"""Chooses the nodes for the gateway's replicas on a cluster without a shared disk."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tondo.app.installation.other_nodes import HEAD_RESOURCE
from tondo.features.system.ray_internals.cluster import matches_selector
from tondo.features.system.ray_internals.serve import per_node_limit
from tondo.serving.capacity.node_pools import SERVING_NODE_SELECTOR

_NODE_LABEL = "ray.io/node-id"


@dataclass(frozen=True, slots=True)
class Placement:
    """Replicas run on at least two serving workers, or on the head while there are none."""

    head_id: str
    worker_count: int

    @classmethod
    def of(cls, nodes: Sequence[Mapping[str, Any]]) -> Placement:
        """Reads the result of ``ray.nodes()``."""
        live_nodes = [node for node in nodes if node["Alive"]]
        head = next(node for node in live_nodes if HEAD_RESOURCE in node["Resources"])
        workers = [
            n for n in live_nodes if n is not head and matches_selector(n, SERVING_NODE_SELECTOR)
        ]
        return cls(head["NodeID"], len(workers))

    @property
    def default_replicas(self) -> int:
        """The number of replicas if the configuration has none."""
        return 2 if self.worker_count else 1

    def actor_options(self, replicas: int) -> dict[str, Any]:
        """Returns the options of one rollout. They reserve no CPU, to fit beside any predictor."""
        if not self.worker_count:
            return {"num_cpus": 0, "resources": {HEAD_RESOURCE: 0.001}}
        return {
            "num_cpus": 0,
            "label_selector": SERVING_NODE_SELECTOR | {_NODE_LABEL: f"!{self.head_id}"},
            "resources": per_node_limit(math.ceil(replicas / 2)) if self.worker_count > 1 else {},
        }

    def requires_move(self, deployment: Mapping[str, Any]) -> bool:
        """Whether a deployment, as Serve describes it, has to be rolled out again.

        It never is right after a rollout, nor just because one of several workers is lost.
        """
        options = deployment["deployment_config"]["ray_actor_options"]
        excluded_head = (options.get("label_selector") or {}).get(_NODE_LABEL)
        if not excluded_head or not self.worker_count:
            return bool(excluded_head) != bool(self.worker_count)
        is_on_new_head = excluded_head != f"!{self.head_id}" and any(
            replica.get("node_id") == self.head_id for replica in deployment["replicas"]
        )
        return is_on_new_head or (self.worker_count > 1 and not options.get("resources"))
