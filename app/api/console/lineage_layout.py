"""Lays out a lineage graph's nodes in columns and draws its edges."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.app.data.discovery import LineageGraph, LineageLink, LineageNode

_BOX_WIDTH, _COLUMN_GAP, _ROW_HEIGHT, _MARGIN = 140, 24, 44, 24
"""The column width, column gap, row height and title height, in pixels."""
_MAX_ROWS = 40
"""The maximum number of nodes drawn in a column."""
_ORDERING_PASSES = 4


@dataclass(frozen=True, slots=True)
class NodeBox:
    """A positioned node; ``x`` is its left edge and ``y`` its vertical center."""

    thing: str
    kind: str
    name: str
    x: int
    y: int

    @property
    def place(self) -> str:
        """The name's prefix: a feature's view, a column's source, or a project."""
        return self.name.removesuffix(self.label)[:-1]

    @property
    def label(self) -> str:
        """The name without its prefix."""
        return self.name.partition(":" if self.kind == "feature" else ".")[2] or self.name


@dataclass(frozen=True, slots=True)
class LineageLayout:
    """The layout of a lineage graph. ``left_out`` counts nodes omitted for lack of space."""

    width: int
    height: int
    boxes: Sequence[NodeBox]
    lines: Sequence[str]
    left_out: int

    box_width = _BOX_WIDTH


def layout_lineage(graph: LineageGraph) -> LineageLayout:
    """Lays out a graph with connected nodes side by side, to reduce edge crossings."""
    columns: defaultdict[int, list[LineageNode]] = defaultdict(list)
    for node in graph["things"]:
        columns[node["depth"]].append(node)
    ordered_columns = [columns[depth] for depth in sorted(columns)]
    _reduce_crossings(ordered_columns, graph["links"])
    rows = min(max(map(len, ordered_columns)), _MAX_ROWS)
    boxes = {
        node["thing"]: NodeBox(
            node["thing"],
            node["kind"],
            node["name"],
            column_index * (_BOX_WIDTH + _COLUMN_GAP),
            _MARGIN + round((row + (rows - min(len(column), _MAX_ROWS)) / 2 + 0.5) * _ROW_HEIGHT),
        )
        for column_index, column in enumerate(ordered_columns)
        for row, node in enumerate(column[:_MAX_ROWS])
    }
    lines = [
        _edge_path(boxes[link["from"]], boxes[link["to"]])
        for link in graph["links"]
        if link["from"] in boxes and link["to"] in boxes
    ]
    width = len(ordered_columns) * (_BOX_WIDTH + _COLUMN_GAP) - _COLUMN_GAP
    omitted_count = len(graph["things"]) - len(boxes)
    return LineageLayout(
        width, _MARGIN + rows * _ROW_HEIGHT, tuple(boxes.values()), lines, omitted_count
    )


def _reduce_crossings(columns: Sequence[list[LineageNode]], links: Sequence[LineageLink]) -> None:
    """Sorts each column's nodes by the mean position of their neighbors."""
    neighbors = defaultdict(list)
    for link in links:
        neighbors[link["from"]].append(link["to"])
        neighbors[link["to"]].append(link["from"])
    for _ in range(_ORDERING_PASSES):
        for column in columns:
            positions = {
                node["thing"]: (row + 0.5) / len(other_column)
                for other_column in columns
                if other_column is not column
                for row, node in enumerate(other_column)
            }
            column.sort(
                key=lambda node: (
                    _mean_position(neighbors[node["thing"]], positions),
                    node["thing"],
                )
            )


def _mean_position(nodes: Sequence[str], positions: Mapping[str, float]) -> float:
    values = [positions[node] for node in nodes if node in positions]
    return round(sum(values) / len(values), 6) if values else 0.5


def _edge_path(start: NodeBox, end: NodeBox) -> str:
    start_x, end_x = start.x + _BOX_WIDTH, end.x
    middle_x = (start_x + end_x) // 2
    return f"M{start_x} {start.y}C{middle_x} {start.y} {middle_x} {end.y} {end_x} {end.y}"
