"""Builds the lineage graph of a node's upstream and downstream dependencies."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from tondo.app.data.discovery.results import LineageGraph
from tondo.app.data.discovery.service.index import FeatureIndex
from tondo.app.errors import NotFound

_NODE_KINDS = ("column", "feature", "service", "model", "deployment")
"""The node kinds, from upstream to downstream."""
_RESOURCE_KINDS = {
    "source": "Source",
    "service": "FeatureService",
    "model": "ModelFamily",
    "deployment": "Deployment",
}


def build_lineage_graph(
    index: FeatureIndex, root: str, is_visible: Callable[[str], bool]
) -> LineageGraph:
    """Returns the lineage graph around a node, which is named ``kind/name``.

    ``hidden`` counts the nodes that the caller cannot access. Raises NotFound if the node itself is
    missing or hidden.
    """
    related_nodes = {root, *index.upstream_nodes(root), *index.downstream_nodes(root)}
    if len(related_nodes) == 1 or not is_visible(root):
        raise NotFound(
            f'"{root}" not found',
            "Use the format feature/VIEW:FEATURE or column/SOURCE.COLUMN.",
        )
    get_inputs = _expand_groups(index.edges_between(related_nodes))
    nodes = {node for node in related_nodes if not _is_group(node)}
    visible_nodes = {node for node in nodes if is_visible(node)}
    links = [
        (upstream, downstream)
        for downstream in sorted(visible_nodes)
        for upstream in sorted(get_inputs(downstream))
        if upstream in visible_nodes
    ]
    linked_nodes = {node for link in links for node in link} | ({root} & visible_nodes)
    depths = _assign_layers(linked_nodes, links)
    return {
        "of": root,
        "things": [
            {"thing": node, "kind": kind, "name": name, "depth": depths[node]}
            for node in sorted(linked_nodes, key=lambda node: (depths[node], node))
            for kind, _, name in [node.partition("/")]
        ],
        "links": [{"from": upstream, "to": downstream} for upstream, downstream in links],
        "hidden": len(nodes) - len(visible_nodes),
    }


def owner_addresses(node: str) -> tuple[str, ...]:
    """Lists the resources that may own a node, most likely first. Empty for request fields."""
    kind, _, name = node.partition("/")
    if kind == "feature":
        view = name.partition(":")[0]
        return f"FeatureView/{view}", f"RequestView/{view}"
    if kind == "column":
        parts = name.split(".")  # names of sources and of columns may contain dots
        sources = (".".join(parts[:end]) for end in range(len(parts) - 1, 0, -1))
        return () if parts[0] == "request" else tuple(f"Source/{source}" for source in sources)
    return (f"{_RESOURCE_KINDS.get(kind, kind)}/{name}",)


def _is_group(node: str) -> bool:
    """Checks whether a node represents an entire view or a view's key and timestamp columns."""
    return node.endswith(":*") or node.startswith("events/")


def _expand_groups(edges: list[tuple[str, str]]) -> Callable[[str], frozenset[str]]:
    """Returns a lookup of a node's inputs, with whole views expanded to their features.

    Key and time columns are omitted, because every feature needs them.
    """
    direct_inputs = defaultdict(list)
    for downstream, upstream in edges:
        if not upstream.startswith("events/"):
            direct_inputs[downstream].append(upstream)

    def iter_inputs(node: str) -> Iterator[str]:
        for upstream in direct_inputs[node]:
            if _is_group(upstream):
                yield from iter_inputs(upstream)
            else:
                yield upstream

    return lambda node: frozenset(iter_inputs(node))


def _assign_layers(nodes: set[str], links: list[tuple[str, str]]) -> Mapping[str, int]:
    """Assigns each node a layer. Nodes of one kind share a layer, unless they form a chain."""
    inputs = defaultdict(list)
    for upstream, downstream in links:
        inputs[downstream].append(upstream)

    ranks = {node: _NODE_KINDS.index(node.partition("/")[0]) for node in nodes}

    @cache
    def chain_length(node: str) -> int:
        """Returns the length of the longest chain of nodes of the same kind upstream of a node."""
        same_kind = (each for each in inputs[node] if ranks[each] == ranks[node])
        return max((1 + chain_length(each) for each in same_kind), default=0)

    layer_counts = [1] * len(_NODE_KINDS)
    for node, rank in ranks.items():
        layer_counts[rank] = max(layer_counts[rank], 1 + chain_length(node))
    return {node: sum(layer_counts[:rank]) + chain_length(node) for node, rank in ranks.items()}
