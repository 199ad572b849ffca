# compiled with mypyc
"""Where a view's aggregations are stored in a cell. All times are in µs."""

from __future__ import annotations

from typing import Any, Final, final

from mypy_extensions import i64

from tondo.features.algebra.interface import Algebra


@final
class Group:
    """Aggregations that are stored and read together; ``members`` are their indexes.

    They share a ``hop``, and start ``window`` before the query time. Both are 0 without a time
    window. ``segment`` is 0 unless the window is shifted.
    """

    def __init__(
        self,
        number: i64,
        window: int,
        hop: int,
        segment: int,
        members: list[int],
        algebras: list[Algebra],
    ) -> None:
        self.number: Final = number
        self.window: Final = window
        self.hop: Final = hop
        self.segment: Final = segment
        self.members: Final = members
        self.algebras: Final = algebras
        self.mergers: Final = [algebra.for_reading() for algebra in algebras]

    def oldest_hop(self, query_time: int) -> int:
        """Returns the start of the oldest hop that a windowed group keeps at a time."""
        step = self.segment or self.hop
        return round_down(query_time - self.window, step)


@final
class Slot:
    """An aggregation, whose partial has a ``place`` in a group. Others may share that partial.

    Attributes:
        lookback: How long before the query time its window starts, or 0 without a time window.
        ending: How long before the query time its window ends, if the group is shifted.
        counts_nulls: Whether it has a window of events, in which nulls take a place.
    """

    def __init__(
        self,
        index: i64,
        algebra: Algebra,
        group: Group,
        place: i64,
        lookback: int,
        ending: int,
        counts_nulls: bool,
    ) -> None:
        self.index: Final = index
        self.algebra: Final = algebra
        self.group: Final = group
        self.place: Final = place
        self.lookback: Final = lookback
        self.ending: Final = ending
        self.counts_nulls: Final = counts_nulls
        self.is_owner: Final = group.members[place] == int(index)

    def advances_time(self, value: Any) -> bool:
        """Whether an input counts as an event for the TTL. A group with a null value does not."""
        return self.counts_nulls or not isinstance(value, tuple) or value[1] is not None


@final
class Storage:
    """A view's groups, and a slot for each of its aggregations."""

    def __init__(self, groups: list[Group], slots: list[Slot]) -> None:
        self.groups: Final = groups
        self.slots: Final = slots


def round_down(time: int, step: int) -> int:
    """Returns the latest multiple of ``step``. Compiled, a product this large would be boxed."""
    return time - time % step
