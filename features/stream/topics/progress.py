"""Tracks a feed's topic offsets and message counts.

Progress is committed atomically with the copied rows, so it remains exact after a crash.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from tondo.features.errors import DamagedData

_FORMAT_VERSION = 2


@dataclass(slots=True)
class MessageCounts:
    """Message counts: ``messages`` is the sum of events, tombstones and dead letters.

    ``replayed`` counts recovered dead letters. ``unread`` counts the offsets that retention
    removed or an operator skipped.
    """

    messages: int = 0
    events: int = 0
    tombstones: int = 0
    dead_letters: int = 0
    replayed: int = 0
    unread: int = 0

    @property
    def next_dead_letter_number(self) -> int:
        """The sequence number for the next dead letter."""
        return self.dead_letters + self.replayed


@dataclass(slots=True)
class PartitionCursor:
    """A feed's read state for one topic partition."""

    next: int = 0
    last: list[int] = field(default_factory=list)
    """The offset and checksum of the last message, which show whether it was overwritten."""
    misfits: int = 0
    """The number of consecutive malformed messages."""
    first_misfit: int = 0
    """The dead letter number at which the current streak of malformed messages started."""
    tolerated_until: int = 0
    """Messages before this offset do not stop the stream."""
    set_aside: list[int] = field(default_factory=list)
    """Later offsets that an interrupted attempt has already stored as dead letters."""
    rewound: str = ""
    """The evidence that offsets moved backward, stored because new messages can hide it."""
    end: int = 0
    """A lower bound on the partition's end offset."""
    late: int = 0
    """The number of consecutive late messages."""
    is_in_snapshot: bool | None = None
    """Whether the last event was part of a Debezium snapshot; None before the first."""
    snapshot_tables: list[str] = field(default_factory=list)
    """The tables seen in snapshots; several if shards are routed into one topic."""


@dataclass(slots=True)
class FeedProgress:
    """A feed's persistent state. ``topic`` is the topic id, or empty before it first connects."""

    topic: str = ""
    cursors: dict[int, PartitionCursor] = field(default_factory=dict)
    has_history: bool = False
    """Whether the backfill of historical messages into the lake is complete."""
    counts: MessageCounts = field(default_factory=MessageCounts)
    notices: dict[str, str] = field(default_factory=dict)
    """Unacknowledged warnings about lost or repeated messages, by kind."""
    replayed: str = ""
    """A packed bitmap of the numbers of replayed dead letters."""
    replay_from: int | None = None
    """The first dead letter of a run that must be replayed before the stream continues."""
    partitions: int = 0
    """The topic's last known partition count; 0 if unknown."""
    other_copies: dict[str, int] | None = None
    """The last result of ``TopicHistory.other_copies``; None if unknown."""
    copied_by: str = ""
    """The name of another stream that copied this topic into the same table. Cleared on resume."""
    missing: dict[str, int] = field(default_factory=dict)
    """The number of events that lacked each field."""
    missing_runs: dict[str, int] = field(default_factory=dict)
    """The number of most recent consecutive events that lacked each field."""

    @property
    def positions(self) -> dict[int, int]:
        """The next offset of each partition."""
        return {partition: cursor.next for partition, cursor in self.cursors.items()}

    def to_data(self) -> dict[str, Any]:
        """Returns the progress as a JSON-serializable dict."""
        data = asdict(self)
        cursors = {str(partition): cursor for partition, cursor in data["cursors"].items()}
        return {**data, "cursors": cursors, "format": _FORMAT_VERSION}

    @classmethod
    def from_data(cls, data: Mapping[str, Any]) -> FeedProgress:
        """Parses stored progress. Raises DamagedData if its format is from a newer release."""
        fields = dict(data)
        version = fields.pop("format", 1)
        if version == 1:  # it had 0 for a partition without messages, wherever that began
            cursors = {
                int(name): PartitionCursor(offset)
                for name, offset in data["next"].items()
                if offset
            }
            return cls(data["topic"], cursors, data.get("whole", True))
        if version != _FORMAT_VERSION:
            raise DamagedData(
                f"the stored topic position has unknown format version {version}", "Upgrade Tondo."
            )
        fields["cursors"] = {
            int(name): PartitionCursor(**state) for name, state in data["cursors"].items()
        }
        fields["counts"] = MessageCounts(**data["counts"])
        return cls(**fields)
