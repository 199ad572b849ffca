"""Places the things of a lineage graph in columns, and the lines between them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.app.discovery.results import LineageGraph, LineageLink, LineageNode

_WIDE, _GAP, _HIGH, _MARGIN = 140, 24, 44, 24
"""The width of a column, the space between two, the height of a line, and that of the titles."""
_MOST = 40
"""The things that are drawn in a column."""
_SWEEPS = 4


@dataclass(frozen=True, slots=True)
class Box:
    """One thing with its place; ``x`` and ``y`` are its left and its middle."""

    thing: str
    kind: str
    name: str
    x: int
    y: int

    @property
    def place(self) -> str:
        """What the name begins with: the view of a feature, the source of a column, a project."""
        return self.name.removesuffix(self.label)[:-1]

    @property
    def label(self) -> str:
        """The rest of the name."""
        return self.name.partition(":" if self.kind == "feature" else ".")[2] or self.name


@dataclass(frozen=True, slots=True)
class Picture:
    """The boxes and lines of a graph. ``left_out`` counts what has no place in its column."""

    width: int
    height: int
    boxes: Sequence[Box]
    lines: Sequence[str]
    left_out: int

    box_width = _WIDE


def picture_of(graph: LineageGraph) -> Picture:
    """Places what is connected side by side, so that few lines cross."""
    columns: defaultdict[int, list[LineageNode]] = defaultdict(list)
    for each in graph["things"]:
        columns[each["depth"]].append(each)
    order = [columns[depth] for depth in sorted(columns)]
    _untangle(order, graph["links"])
    rows = min(max(map(len, order)), _MOST)
    boxes = {
        each["thing"]: Box(
            each["thing"],
            each["kind"],
            each["name"],
            number * (_WIDE + _GAP),
            _MARGIN + round((place + (rows - min(len(column), _MOST)) / 2 + 0.5) * _HIGH),
        )
        for number, column in enumerate(order)
        for place, each in enumerate(column[:_MOST])
    }
    lines = [
        _line(boxes[link["from"]], boxes[link["to"]])
        for link in graph["links"]
        if link["from"] in boxes and link["to"] in boxes
    ]
    width = len(order) * (_WIDE + _GAP) - _GAP
    left_out = len(graph["things"]) - len(boxes)
    return Picture(width, _MARGIN + rows * _HIGH, tuple(boxes.values()), lines, left_out)


def _untangle(columns: Sequence[list[LineageNode]], links: Sequence[LineageLink]) -> None:
    """Sorts each column by the mean place of what its things are connected with."""
    near = defaultdict(list)
    for link in links:
        near[link["from"]].append(link["to"])
        near[link["to"]].append(link["from"])
    for _ in range(_SWEEPS):
        for column in columns:
            places = {
                each["thing"]: (place + 0.5) / len(other)
                for other in columns
                if other is not column
                for place, each in enumerate(other)
            }
            column.sort(key=lambda each: (_mean(near[each["thing"]], places), each["thing"]))


def _mean(things: Sequence[str], places: Mapping[str, float]) -> float:
    known = [places[each] for each in things if each in places]
    return round(sum(known) / len(known), 6) if known else 0.5


def _line(start: Box, end: Box) -> str:
    left, right = start.x + _WIDE, end.x
    middle = (left + right) // 2
    return f"M{left} {start.y}C{middle} {start.y} {middle} {end.y} {right} {end.y}"
