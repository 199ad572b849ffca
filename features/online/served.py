"""Result types for online feature reads."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple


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
        substitutes: ``none``, ``stale``, ``ambiguous``, ``skewed``, ``default`` or ``snapshot``.
        positions: Each view's position, by role.
        at: The query time (UTC µs), advanced past the newest head event if necessary.
        tiers: The cache or store that served each role, and the data's age in µs.
        is_overdue: Whether an expired cache entry stood in for a store that did not respond.
        reason: Why values are stale or skewed.
    """

    values: list[Any]
    states: list[str]
    substitutes: list[str]
    positions: Mapping[str, Position]
    at: int = 0
    tiers: dict[str, tuple[str, int]] = field(default_factory=dict)
    is_overdue: bool = False
    reason: str = ""

    @property
    def is_degraded(self) -> bool:
        """Whether any value has failed or was substituted."""
        return "error" in self.states or self.substitutes.count("none") < len(self.substitutes)
