"""Works out how a query shifts and rounds the times of its inputs."""

from __future__ import annotations

from typing import NamedTuple

from sqlglot import exp

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.lineage.query import InputColumn, Node, Query, Slice

# Months have one length here, so that rounding down to a month and adding one cancel out.
_DAYS = {"DAY": 1, "WEEK": 7, "MONTH": 30, "QUARTER": 90, "YEAR": 360}
_UNITS = {"SECOND": int(SECOND), "MINUTE": int(MINUTE), "HOUR": int(HOUR)} | {
    name: days * int(DAY) for name, days in _DAYS.items()
}


class Offset(NamedTuple):
    """A time that is between ``least`` and ``most`` µs after an input's time."""

    origin: InputColumn
    least: int = 0
    most: int = 0


def time_offset(query: Query, node: Node) -> Offset | None:
    """Returns the offset of a result column or an expression, or None if it is not that simple."""
    if isinstance(node, tuple):
        return Offset(node)
    if isinstance(node, str | exp.Column):
        offsets = {time_offset(query, each) for each in query.definitions(node)}
        return offsets.pop() if len(offsets) == 1 else None
    operand, shift, rounding = _step(node)
    if shift is None or rounding is None or (offset := time_offset(query, operand)) is None:
        return None
    return Offset(offset.origin, offset.least + shift - rounding, offset.most + shift)


def row_distance(part: Slice) -> int:
    """Returns how far (µs) window frames and joins may keep a result row from the rows it reads."""
    frames = (spec for each in part.queries.values() for spec in each.find_all(exp.WindowSpec))
    nodes = [spec.args.get("end") for spec in frames]
    for query in part.queries.values():
        nodes += [query.args.get("where"), *(query.args.get("joins") or ())]
    intervals = (
        each for node in nodes if hasattr(node, "find_all") for each in node.find_all(exp.Interval)
    )
    return max((_length(each) or 0 for each in intervals), default=0)


def _step(node: Node) -> tuple[Node, int | None, int | None]:
    """Returns an expression's time operand, what it adds to it, and what it rounds it down to."""
    if isinstance(node, exp.Add | exp.DateAdd):
        return node.this, _length(node.expression), 0
    if isinstance(node, exp.Sub):
        length = _length(node.expression)
        return node.this, length and -length, 0
    if isinstance(node, exp.TimestampTrunc | exp.DateTrunc):
        return node.this, 0, _unit(node)
    if isinstance(node, exp.DateBin):
        return node.expression, 0, _length(node.this)
    if isinstance(node, exp.Cast):
        return node.this, 0, _UNITS["DAY"] if node.is_type("date") else 0
    if isinstance(node, exp.Paren | exp.AtTimeZone | exp.Max):
        return node.this, 0, 0
    if isinstance(node, exp.Coalesce) and {each.name for each in node.expressions} == {
        node.this.name
    }:
        return node.this, 0, 0  # a column in USING
    return node, None, None


def _length(node: Node) -> int | None:
    """Returns the µs of an interval, or of the number of days that is added to a date."""
    is_interval = isinstance(node, exp.Interval)
    count = node.this if isinstance(node, exp.Interval | exp.ToDays) else node
    unit = _unit(node) if is_interval else _UNITS["DAY"]
    return int(count.name) * unit if unit and count.name.isdecimal() else None


def _unit(node: Node) -> int | None:
    return _UNITS.get(node.text("unit").upper().removesuffix("S"))
