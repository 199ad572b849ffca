"""One row of online features, each value with its state, its substitute and its position."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, NamedTuple, overload


class Position(NamedTuple):
    """The exact set of events behind a view's values.

    It has the events with ``available_at < cut`` (UTC µs) in the batch version ``version``, and
    from each partition of the view's stream those that became available at ``cut`` or later and are
    before ``offsets[partition]`` in the log.
    """

    version: int
    cut: int
    offsets: tuple[int, ...] = ()


NOWHERE = Position(0, 0)
"""The position of a view that was never materialized."""


@dataclass(slots=True)
class Served:
    """The answer for one row: values, states and substitutes in the order of the plan's outputs.

    A state is ``value``, ``empty``, ``absent``, ``expired`` or ``error``, a substitute ``none``,
    ``stale``, ``default`` or ``snapshot`` (docs/reference/semantics.md, section 7).

    ``positions`` and ``tiers`` (which cache or store answered, and the answer's age in µs) are by
    role. ``at`` is the time that the values are for, UTC µs: the query time, but later than the
    newest event in a head. ``is_plain`` says that no value is an error or was substituted; it may
    be false without need.
    """

    values: list[Any]
    states: list[str]
    substitutes: list[str]
    positions: Mapping[str, Position]
    at: int = 0
    tiers: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    is_plain: bool = False


Known = tuple[list[Any], list[str], Position | None, tuple[str, int] | None]
"""The outputs of one entity: values, states, position and tier.

What is computed from request fields has neither position nor tier.
"""


@dataclass(frozen=True, slots=True)
class Group:
    """What many rows have from one view, or, with the role "", from their request fields.

    ``outputs`` are the numbers of its outputs in the plan. ``places`` has the entity of each row.
    """

    role: str
    outputs: tuple[int, ...]
    entities: list[Known]
    places: list[int]

    def part(self, rows: slice) -> Group:
        """The same for some of the rows, with only their entities."""
        places = self.places[rows]
        numbers = {place: number for number, place in enumerate(dict.fromkeys(places))}
        entities = [self.entities[place] for place in numbers]
        return Group(self.role, self.outputs, entities, [numbers[place] for place in places])


class ServedMany(Sequence[Served]):
    """The answers as of ``at`` (UTC µs). None of their values is an error or was substituted."""

    __slots__ = ("_size", "at", "groups")

    def __init__(self, groups: Sequence[Group], at: int, size: int) -> None:
        self.groups = groups
        self.at = at
        self._size = size

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, rows: int) -> Served: ...

    @overload
    def __getitem__(self, rows: slice) -> ServedMany: ...

    def __getitem__(self, rows: int | slice) -> Served | ServedMany:
        if isinstance(rows, int):
            return self._row(rows)
        size = len(range(self._size)[rows])
        if size == self._size:
            return self
        return ServedMany([group.part(rows) for group in self.groups], self.at, size)

    def states(self) -> tuple[list[str], list[str]]:
        """Two lists that have the states of all values, the first one only ``value``."""
        plain = 0
        others: list[str] = []
        for group in self.groups:
            unusual = [states.count("value") < len(states) for _, states, *_ in group.entities]
            odd = [place for place in group.places if unusual[place]] if any(unusual) else []
            plain += (len(group.places) - len(odd)) * len(group.outputs)
            others += chain.from_iterable(group.entities[place][1] for place in odd)
        return ["value"] * plain, others

    def _row(self, row: int) -> Served:
        count = sum(len(group.outputs) for group in self.groups)
        values: list[Any] = [None] * count
        states = [""] * count
        positions, tiers = {}, {}
        for group in self.groups:
            of_entity, its_states, position, tier = group.entities[group.places[row]]
            for output, value, state in zip(group.outputs, of_entity, its_states, strict=True):
                values[output], states[output] = value, state
            if position is not None and tier is not None:
                positions[group.role], tiers[group.role] = position, tier
        return Served(values, states, ["none"] * count, positions, self.at, tiers, is_plain=True)
