"""Pure functions that balance stream workers across nodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping


def least_loaded_node(placements: Mapping[str, str], nodes: Collection[str]) -> str:
    """Returns the node with the fewest workers. ``placements`` maps workers to nodes."""
    worker_counts = Counter(placements.values())
    return min(sorted(nodes), key=lambda node: worker_counts[node])


def workers_to_move(placements: Mapping[str, str], nodes: Collection[str]) -> frozenset[str]:
    """Returns the smallest set of workers to move to balance the nodes.

    Always includes workers whose node is not in ``nodes``.
    """
    worker_counts = Counter(placements.values())
    workers_per_node, remainder = divmod(len(placements), max(len(nodes), 1))
    nodes_by_load = sorted(nodes, key=lambda node: (-worker_counts[node], node))
    capacity = {
        node: workers_per_node + (rank < remainder) for rank, node in enumerate(nodes_by_load)
    }
    excess_workers = set()
    for worker in sorted(placements, reverse=True):
        node = placements[worker]
        if worker_counts[node] > capacity.get(node, 0):
            worker_counts[node] -= 1
            excess_workers.add(worker)
    return frozenset(excess_workers)
