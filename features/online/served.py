"""Result types for online feature reads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, NamedTuple, overload


class Position(NamedTuple):
    """Identifies exactly which events a view's values were computed from.

    The tail of ``version`` contributes the events with ``available_at < cut`` (UTC µs). Each stream
    partition contributes the later events whose log offset is below ``offsets[partition]``.
    """

    version: int
    cut: int
    offsets: tuple[int, ...] = ()


NOWHERE = Position(0, 0)
"""The position of a view that was never materialized."""


@dataclass(slots=True)
class Served:
    """The features served for one row, in the plan's output order.

    See docs/reference/semantics.md, section 7, for the meaning of states and substitutes.

    Attributes:
        values: The feature values.
        states: ``value``, ``empty``, ``absent``, ``expired`` or ``error`` for each value.
        substitutes: ``none``, ``stale``, ``default`` or ``snapshot`` for each value.
        positions: Each view's position, by role.
        at: The query time (UTC µs), advanced past the newest head event if necessary.
        tiers: The cache or store that served each role, and the data's age in µs.
        is_plain: True guarantees that no value failed or was substituted. False means unknown.
    """

    values: list[Any]
    states: list[str]
    substitutes: list[str]
    positions: Mapping[str, Position]
    at: int = 0
    tiers: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    is_plain: bool = False


EntityOutputs = tuple[list[Any], list[str], Position | None, tuple[str, int] | None]
"""The outputs of one entity: values, states, position and tier.

Outputs computed from request fields have neither position nor tier.
"""


@dataclass(frozen=True, slots=True)
class OutputGroup:
    """The outputs that one view contributes to a batch.

    ``role`` is empty for outputs computed from request fields. ``outputs`` are indexes into the
    plan's outputs, and ``places`` maps each row to an index into ``entities``.
    """

    role: str
    outputs: tuple[int, ...]
    entities: list[EntityOutputs]
    places: list[int]

    def part(self, rows: slice) -> OutputGroup:
        """Returns a copy restricted to a slice of rows and the entities that they reference."""
        indexes = self.places[rows]
        new_indexes = {index: new_index for new_index, index in enumerate(dict.fromkeys(indexes))}
        entities = [self.entities[index] for index in new_indexes]
        return OutputGroup(
            self.role, self.outputs, entities, [new_indexes[index] for index in indexes]
        )


class ServedBatch(Sequence[Served]):
    """The features served for a batch as of ``at`` (UTC µs), with no errors or substitutes."""

    __slots__ = ("_size", "at", "groups")

    def __init__(self, groups: Sequence[OutputGroup], at: int, size: int) -> None:
        self.groups = groups
        self.at = at
        self._size = size

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, rows: int) -> Served: ...

    @overload
    def __getitem__(self, rows: slice) -> ServedBatch: ...

    def __getitem__(self, rows: int | slice) -> Served | ServedBatch:
        if isinstance(rows, int):
            return self._build_row(rows)
        size = len(range(self._size)[rows])
        if size == self._size:
            return self
        return ServedBatch([group.part(rows) for group in self.groups], self.at, size)

    def states(self) -> tuple[list[str], list[str]]:
        """Returns the batch's value states as two flat lists.

        The first list covers entities whose states are all ``value``, and the second covers the
        remaining entities.
        """
        value_count = 0
        other_states: list[str] = []
        for group in self.groups:
            has_other_state = [
                states.count("value") < len(states) for _, states, *_ in group.entities
            ]
            other_indexes = (
                [index for index in group.places if has_other_state[index]]
                if any(has_other_state)
                else []
            )
            value_count += (len(group.places) - len(other_indexes)) * len(group.outputs)
            other_states += chain.from_iterable(group.entities[index][1] for index in other_indexes)
        return ["value"] * value_count, other_states

    def _build_row(self, row: int) -> Served:
        count = sum(len(group.outputs) for group in self.groups)
        values: list[Any] = [None] * count
        states = [""] * count
        positions, tiers = {}, {}
        for group in self.groups:
            entity_values, entity_states, position, tier = group.entities[group.places[row]]
            for output, value, state in zip(
                group.outputs, entity_values, entity_states, strict=True
            ):
                values[output], states[output] = value, state
            if position is not None and tier is not None:
                positions[group.role], tiers[group.role] = position, tier
        return Served(values, states, ["none"] * count, positions, self.at, tiers, is_plain=True)
