"""Reads the capacity of the connected Ray cluster."""

from __future__ import annotations

import json
import os
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import ray

from tondo.features.system.capacity import Capacity, Node, parse_node_types
from tondo.features.system.ray_internals.cluster import SharedValues, detached_actor_resources
from tondo.features.values.yaml_text import parse_unquoted, read_yaml_text

_CLUSTER_FILE = "~/ray_bootstrap_config.yaml"
"""Ray has no API for its autoscaler's node types. ``ray up`` and the Helm chart write them here."""
_AUTOSCALED_VARIABLE = "RAY_CLOUD_INSTANCE_ID"
_SHARED, _NODE_TYPES_KEY = SharedValues(b"tondo"), "node-types"


def read_capacity() -> Capacity:
    """Returns the nodes that the cluster has, and those that it may get."""
    held = defaultdict[str, dict[str, float]](lambda: defaultdict(float))
    for node_id, resources in detached_actor_resources():
        for name, amount in resources.items():
            held[node_id][name] += amount

    def convert(node: Mapping[str, Any]) -> Node:
        return Node(node["Resources"], node.get("Labels") or {}, dict(held[node["NodeID"]]))

    nodes = ray.nodes()
    live_nodes = {node["NodeID"]: node for node in nodes if node["Alive"]}
    this_node = live_nodes[ray.get_runtime_context().get_node_id()]
    node_types = _read_node_types("node:__internal_head__" in this_node["Resources"])
    return Capacity([*map(convert, live_nodes.values())], node_types)


def _read_node_types(is_head: bool) -> list[Node] | None:
    """Only the head has the file, so it passes the node types on to the work that it starts."""
    if is_head:
        path = Path(_CLUSTER_FILE).expanduser()
        config = parse_unquoted(read_yaml_text(path.read_text() if path.exists() else "")) or {}
        is_known = "available_node_types" in config or _AUTOSCALED_VARIABLE not in os.environ
        node_types = parse_node_types(config) if is_known else None
        _SHARED.put(_NODE_TYPES_KEY, json.dumps(node_types, default=asdict).encode())
        return node_types
    data = json.loads(_SHARED.get(_NODE_TYPES_KEY) or "null")
    return None if data is None else [Node(**each) for each in data]
