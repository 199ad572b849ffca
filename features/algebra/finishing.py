# compiled with mypyc
"""Computes an entity's point-in-time feature values from its cells: a tail and its heads."""

from __future__ import annotations

from typing import Final, final

from tondo.features.algebra.bytes import BinaryReader, damaged_partial_error
from tondo.features.algebra.cells import OpenCell
from tondo.features.algebra.interface import Partial
from tondo.features.algebra.rows import ALWAYS, ValueWriter
from tondo.features.algebra.storage import Slot, round_down

_DECODE_ERRORS: Final = (ArithmeticError, LookupError, MemoryError, TypeError, ValueError)
"""The exceptions that a damaged partial can raise."""


@final
class WindowReader:
    """Computes aggregations that have one group and one window. All times are in µs."""

    def __init__(self, slots: list[Slot], ttl: int | None = None) -> None:
        self.slots: Final = slots
        self._group: Final = slots[0].group
        self._lookback: Final = slots[0].lookback
        self._ending: Final = slots[0].ending
        self._count = 0
        for slot in slots:
            self._count = max(self._count, int(slot.place) + 1)
        self._ttl: Final = ALWAYS if ttl is None or self._lookback else ttl
        self._is_in_order: Final = all(
            slot.is_owner and int(slot.place) == index for index, slot in enumerate(slots)
        )

    def read(self, cells: list[OpenCell], query_time: int, out: ValueWriter) -> None:
        """Appends the values. Without cells, they are ``absent``. Raises DamagedData."""
        try:
            parts = self._locate(cells, query_time, out)
            is_single = len(parts) == 1 and self._is_in_order
            is_single = is_single and all(cell.waiting is None for cell in cells)
            partials = None if is_single else self._merge(parts)
            for slot in self.slots:
                if partials is None:
                    value, state = slot.algebra.read_result(parts[0])
                else:
                    partial = self._with_due_events(slot, partials[slot.place], cells, query_time)
                    value, state = slot.algebra.result(partial)
                if self._ttl < ALWAYS and self._is_expired(slot, cells, query_time, out):
                    value, state = None, "expired"
                out.add(value, state if len(cells) else "absent")
        except _DECODE_ERRORS:
            raise damaged_partial_error() from None

    def partial(self, cells: list[OpenCell], query_time: int) -> Partial:
        """Returns the partial of the first aggregation. Raises DamagedData."""
        slot = self.slots[0]
        try:
            stored = self._merge(self._locate(cells, query_time, ValueWriter()))[slot.place]
            return self._with_due_events(slot, stored, cells, query_time)
        except _DECODE_ERRORS:
            raise damaged_partial_error() from None

    def _merge(self, parts: list[BinaryReader]) -> list[Partial]:
        """Merges the entries' partials, up to the last place that is needed."""
        partials: list[Partial] = [None] * self._count
        for place in range(self._count):
            algebra = self._group.mergers[place]
            partial = algebra.read(parts[0]) if len(parts) else algebra.empty()
            for index in range(1, len(parts)):
                partial = algebra.merge(partial, algebra.read(parts[index]))
            partials[place] = partial
        return partials

    def _locate(
        self, cells: list[OpenCell], query_time: int, out: ValueWriter
    ) -> list[BinaryReader]:
        """Finds the entries to merge, and limits ``out`` to the times that they hold for."""
        group, hop, parts = self._group, self._group.hop, list[BinaryReader]()
        start, end = self._window(query_time)
        for cell in cells:
            if cell.waiting is not None:
                out.limit(query_time, query_time + 1)
            if group.segment:
                cell.locate_between(group, start, end, parts)
                # The two edges move at different times, unless the length is a multiple of the hop.
                out.limit(start + self._lookback, start + self._lookback + hop)
                out.limit(end + self._ending, end + self._ending + hop)
            elif hop:
                oldest = cell.locate_since(group, start, parts)
                ends = ALWAYS if oldest is None else oldest + self._lookback + hop
                out.limit(start + self._lookback, ends)
            elif (reader := cell.unwindowed(group)) is not None:
                parts.append(reader)
        return parts

    def _window(self, query_time: int) -> tuple[int, int]:
        hop = self._group.hop
        start = round_down(query_time - self._lookback, hop) if hop else -ALWAYS
        is_shifted = self._group.segment > 0
        return start, round_down(query_time - self._ending, hop) if is_shifted else query_time

    def _with_due_events(
        self, slot: Slot, partial: Partial, cells: list[OpenCell], query_time: int
    ) -> Partial:
        for cell in cells:
            if cell.waiting is not None:
                start, end = self._window(query_time)
                for order, values in cell.waiting:
                    if start <= order[0] < end and values[slot.index] is not None:
                        partial = slot.algebra.for_reading().add(partial, values[slot.index], order)
        return partial

    def _is_expired(
        self, slot: Slot, cells: list[OpenCell], query_time: int, out: ValueWriter
    ) -> bool:
        newest = -ALWAYS
        for cell in cells:
            newest = max(newest, cell.newest_time(slot))
            if cell.waiting is not None:
                for order, values in cell.waiting:
                    value = values[slot.index]
                    if order[0] < query_time and value is not None and slot.advances_time(value):
                        newest = max(newest, order[0])
        expires = ALWAYS if newest == -ALWAYS else newest + self._ttl + 1
        if query_time < expires:
            out.limit(-ALWAYS, expires)
            return False
        out.limit(expires, ALWAYS)
        return True
