"""Spreads workers evenly over the nodes: pure functions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping


def emptiest(places: Mapping[str, str], nodes: Collection[str]) -> str:
    """The node with the fewest workers, by ``places`` (worker → node); the first of several."""
    load = Counter(places.values())
    return min(sorted(nodes), key=lambda node: load[node])


def crowded(places: Mapping[str, str], nodes: Collection[str]) -> frozenset[str]:
    """The smallest set of workers to restart elsewhere so that the nodes are even.

    Workers that are on none of the ``nodes`` are among them.
    """
    load = Counter(places.values())
    share, more = divmod(len(places), max(len(nodes), 1))
    fullest = sorted(nodes, key=lambda node: (-load[node], node))
    allowed = {node: share + (rank < more) for rank, node in enumerate(fullest)}
    moving = set()
    for worker in sorted(places, reverse=True):
        node = places[worker]
        if load[node] > allowed.get(node, 0):
            load[node] -= 1
            moving.add(worker)
    return frozenset(moving)
