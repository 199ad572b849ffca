"""The event log interface, and the checks and errors shared by its implementations."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Protocol

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound

MIN_TIMESTAMP = -(1 << 63)
"""A sentinel timestamp that sorts before every real ``appended_at``."""
ERASED_ROW: Mapping[str, Any] = MappingProxyType({})
"""The placeholder row for an erased event. It cannot be appended."""
_READ_BATCH_SIZE = 10_000
AppendHold = Callable[[], AbstractContextManager[object]]
"""Closes a log's writers, and keeps them from reopening it until the context exits."""


@dataclass(frozen=True, slots=True)
class Event:
    """One event in the log.

    ``appended_at`` is the append timestamp in UTC µs, which never decreases within a partition.
    ``row`` maps the source's columns to values, with timestamps in UTC µs. For an erased event,
    ``row`` is ``ERASED_ROW``.
    """

    offset: int
    appended_at: int
    row: Mapping[str, Any]

    @property
    def erased(self) -> bool:
        """Whether the event was erased."""
        return self.row is ERASED_ROW


class EventLog(Protocol):
    """An ordered, durable, replayable log for one stream. Partitions are numbered from 0."""

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        ...

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Durably appends rows in order and returns the next offset.

        ``appended_at`` is set to the current time, or to the previous event's timestamp if the
        clock moved backward. Raises BadInput if a row is not JSON-serializable, Conflict if another
        writer owns the partition, and Unavailable on a storage failure.

        A failed call appends nothing, unless only the server's response was lost. Such an append
        may still take effect, but never partially. An empty append resolves any pending append and
        returns the end offset.
        """
        ...

    def read(self, partition: int, offset: int, limit: int) -> Sequence[Event]:
        """Returns up to ``limit`` events starting at ``offset``; empty at the end of the log.

        Raises DamagedData for a corrupted event, NotFound for an offset that
        retention has removed.
        """
        ...

    def erase(self, offsets: Mapping[int, Collection[int]], hold: AppendHold = nullcontext) -> int:
        """Permanently erases the given events' rows and returns the number newly erased.

        ``offsets`` maps partitions to event offsets. An erased event retains its offset and
        ``appended_at``, but its row becomes ``ERASED_ROW``. Other events and the end offsets are
        unchanged. No copies survive, even in files left by a crash, except as reported by
        ``remains``.

        Others may append during most of the work, but not inside ``hold``. The call is idempotent.
        Raises Conflict if another process appends inside ``hold``, and Unavailable if the storage
        fails or cannot erase data. Retry the call to complete the erasure.
        """
        ...

    def remains(self) -> tuple[str, ...]:
        """Describes where the storage backend retains erased data, and for how long."""
        ...

    def end(self, partition: int) -> int:
        """Returns the offset that will be assigned to the partition's next event."""
        ...

    def offset_at(self, partition: int, appended_at: int) -> int:
        """Returns the offset of the first event appended at or after a timestamp (UTC µs).

        Returns the end offset if no such event exists.
        """
        ...


def first_retained_offset(log: EventLog, partition: int) -> int:
    """Returns the oldest retained offset, or the end offset if the partition is empty."""
    return log.offset_at(partition, MIN_TIMESTAMP)


def read_events(log: EventLog, partition: int, start: int | None = None) -> Iterator[Event]:
    """Yields a partition's events from ``start`` or the oldest one, until it has no more."""
    offset = first_retained_offset(log, partition) if start is None else start
    while events := log.read(partition, offset, _READ_BATCH_SIZE):
        yield from events
        offset = events[-1].offset + 1


def check_partition_count(partition_count: int) -> None:
    """Raises BadInput if the partition count is less than 1."""
    if partition_count < 1:
        raise BadInput(f"invalid partition count: {partition_count}", "Use at least 1 partition.")


def check_partition(partition: int, partition_count: int) -> None:
    """Raises NotFound if the partition number is out of range."""
    if not 0 <= partition < partition_count:
        raise NotFound(
            f"the log has no partition {partition}",
            f"Use a partition from 0 to {partition_count - 1}.",
        )


def expired_offset_error(offset: int, first_offset: int) -> NotFound:
    """Builds the error for an offset that retention has removed."""
    return NotFound(
        f"event {offset} is no longer retained", f"Start reading at event {first_offset}."
    )


def missing_event_error(offset: int, kind: str, name: str) -> DamagedData:
    """Builds the error for a gap in the log."""
    return DamagedData(
        f"event {offset} is missing from {name}",
        f"Restore the {kind} from a backup. No event was skipped.",
    )


def partition_count_error(log: object, actual_count: object, expected_count: int) -> Conflict:
    """Builds the error for a partition count mismatch."""
    return Conflict(
        f"log {log} has {actual_count} partitions, not {expected_count}",
        "Use the original partition count or create a new log. Logs cannot be repartitioned.",
    )
