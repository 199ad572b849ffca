"""Where the gateway's replicas run, and when they move."""

from __future__ import annotations

from itertools import product
from typing import Any

from tondo.app.installation.other_nodes import HEAD_RESOURCE
from tondo.app.serving.llm.service.placement import Placement


def deployed(placement: Placement, node: str = "worker") -> dict[str, Any]:
    """Serve's description of a rollout."""
    config = {"ray_actor_options": placement.actor_options(2)}
    return {"deployment_config": config, "replicas": [{"node_id": node}]}


def test_only_live_serving_workers_count() -> None:
    node = {"NodeID": "worker", "Alive": True, "Resources": {}, "Labels": {}}
    head = node | {"NodeID": "head", "Resources": {HEAD_RESOURCE: 1}}
    labels = [{"tondo-pool": pool} for pool in ("serving", "training", "batch", "tier-1")]
    nodes = [node | {"Labels": each} for each in (*labels, {"tondo-spot": "true"}, {})]
    lost_nodes = [each | {"Alive": False, "NodeID": "lost"} for each in (head, node)]
    assert Placement.of([*lost_nodes, head, *nodes]) == Placement("head", 2)


def test_replicas_move_when_they_can_spread_or_have_no_worker_left() -> None:
    moves = {
        (before, after)
        for before, after in product(range(4), repeat=2)
        if Placement("head", after).requires_move(deployed(Placement("head", before)))
    }
    assert moves == {(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (1, 0), (2, 0), (3, 0)}


def test_a_new_head_causes_a_move_only_if_a_replica_starts_there() -> None:
    old, new = Placement("old", 2), Placement("new", 2)
    assert not new.requires_move(deployed(old))
    assert new.requires_move(deployed(old, "new"))
    assert not new.requires_move(deployed(new, "new"))  # it is already being replaced
