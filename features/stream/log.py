"""The event log interface, and the checks and errors shared by its implementations."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Protocol

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound

NEVER = -(1 << 63)
"""An ``appended_at`` before all others."""
NO_ROW: Mapping[str, Any] = MappingProxyType({})
"""The row of an erased event; it cannot be appended."""


@dataclass(frozen=True, slots=True)
class Event:
    """One event in the log.

    ``appended_at`` is UTC µs by the log's clock and never decreases within a partition. ``row`` has
    the source's columns; times in it are UTC µs. The ``row`` of an erased event is NO_ROW.
    """

    offset: int
    appended_at: int
    row: Mapping[str, Any]

    @property
    def erased(self) -> bool:
        """Whether the event was erased."""
        return self.row is NO_ROW


class EventLog(Protocol):
    """An ordered, durable, replayable log of one stream; partitions count from 0."""

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        ...

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Adds rows in their order and returns the offset after the last one, once durable.

        ``appended_at`` is the clock's time, or the last event's if the clock went back. Raises
        BadInput for a row that cannot be written as JSON, Conflict if another process appends to
        the partition and only one may, Unavailable if the storage fails. Nothing is added then.
        The exception is a lost server response: the append may still take effect, but never
        partially. An empty append resolves any such pending append and returns the end offset.
        """
        ...

    def read(self, partition: int, offset: int, limit: int) -> list[Event]:
        """Returns up to ``limit`` events starting at ``offset``; empty at the end of the log.

        Raises DamagedData for a corrupted event, NotFound for an offset that
        retention has removed.
        """
        ...

    def erase(self, offsets: Mapping[int, Collection[int]]) -> int:
        """Permanently erases these events' rows and returns the number newly erased.

        ``offsets`` are by partition. Each event keeps its offset and ``appended_at``; reading it
        yields an event that is ``erased`` and has NO_ROW. Other events and the ends do not change.
        Afterwards the rows are not stored anywhere, not even in leftovers of a crash, except as
        ``remains`` says. Repeating the call does nothing. No other process may use the log
        meanwhile. Raises Conflict if one appends, Unavailable if the storage fails or cannot erase;
        then the same call finishes the work.
        """
        ...

    def remains(self) -> tuple[str, ...]:
        """Describes where the storage backend retains erased data, and for how long."""
        ...

    def end(self, partition: int) -> int:
        """The offset that the next event will have."""
        ...

    def offset_at(self, partition: int, appended_at: int) -> int:
        """The first offset of an event appended at that time (UTC µs) or later, or the end."""
        ...


def first_retained_offset(log: EventLog, partition: int) -> int:
    """The offset of the first event that retention has not removed, or the end."""
    return log.offset_at(partition, NEVER)


def check_partition_count(partitions: int) -> None:
    """Raises BadInput if the partition count is less than 1."""
    if partitions < 1:
        raise BadInput(f"a log cannot have {partitions} partitions", "Use at least one.")


def check_partition(partition: int, partitions: int) -> None:
    """Raises NotFound if the partition number is out of range."""
    if not 0 <= partition < partitions:
        raise NotFound(f"the log has no partition {partition}", f"Use 0 to {partitions - 1}.")


def expired_offset_error(offset: int, first: int) -> NotFound:
    """Builds the error for an offset that retention has removed."""
    return NotFound(f"event {offset} is no longer retained", f"Start reading at event {first}.")


def missing_event_error(offset: int, kind: str, name: str) -> DamagedData:
    """Builds the error for a gap in the log."""
    return DamagedData(
        f"event {offset} is missing from {name}",
        f"Restore the {kind} from a backup. No event was skipped.",
    )


def partition_count_error(log: object, actual: object, partitions: int) -> Conflict:
    """Builds the error for a partition count mismatch."""
    return Conflict(
        f"the log {log} has {actual} partitions, not {partitions}",
        "Use the original partition count or create a new log. Logs cannot be repartitioned.",
    )
