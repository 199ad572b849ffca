"""How far a feed has read its topic, and what became of the messages.

It is stored atomically with the rows that it describes, so it stays exact when a process dies.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from tondo.features.errors import DamagedData

_FORMAT = 2


@dataclass(slots=True)
class Counts:
    """Each of the ``messages`` is one of the ``events``, ``tombstones`` or ``dead_letters``.

    ``replayed`` messages were dead letters before. ``unread`` counts the offsets that retention
    removed or an operator skipped.
    """

    messages: int = 0
    events: int = 0
    tombstones: int = 0
    dead_letters: int = 0
    replayed: int = 0
    unread: int = 0

    @property
    def next_letter(self) -> int:
        """The number that the next dead letter gets."""
        return self.dead_letters + self.replayed


@dataclass(slots=True)
class Cursor:
    """The state of one partition of the topic."""

    next: int = 0
    last: list[int] = field(default_factory=list)
    """The offset and checksum of the last message, which show whether it was overwritten."""
    misfits: int = 0
    """How many messages in a row did not fit."""
    first_misfit: int = 0
    """The number of the first dead letter of that run."""
    tolerated_until: int = 0
    """Messages before this offset do not stop the stream."""
    set_aside: list[int] = field(default_factory=list)
    """Later offsets that an interrupted attempt has already stored as dead letters."""
    rewound: str = ""
    """How it showed that offsets went back. New messages may hide that, so it is remembered."""
    end: int = 0
    """An offset that the partition is known to have reached."""
    late: int = 0
    """How many messages in a row were late."""
    is_in_snapshot: bool | None = None
    """Whether the last event was part of a snapshot of Debezium; None before the first."""
    snapshot_tables: list[str] = field(default_factory=list)
    """The tables that snapshots had; several if shards are routed into one topic."""


@dataclass(slots=True)
class Progress:
    """The state of a feed. ``topic`` is the topic's id; empty before the first connection."""

    topic: str = ""
    cursors: dict[int, Cursor] = field(default_factory=dict)
    has_history: bool = False
    """Whether the messages from before the first connection are in the lake."""
    counts: Counts = field(default_factory=Counts)
    notices: dict[str, str] = field(default_factory=dict)
    """Unacknowledged warnings about lost or repeated messages, by kind."""
    replayed: str = ""
    """A packed bitmap of the numbers of replayed dead letters."""
    replay_from: int | None = None
    """The first dead letter of a run that must be replayed before the stream continues."""
    partitions: int = 0
    """How many partitions the topic had; 0 if unknown."""
    other_copies: dict[str, int] | None = None
    """The last result of ``History.other_copies``; None if unknown."""
    copied_by: str = ""
    """Another stream that has copied this topic into the same table, until somebody resumes."""
    missing: dict[str, int] = field(default_factory=dict)
    """How many events lacked each field."""
    missing_runs: dict[str, int] = field(default_factory=dict)
    """How many of the latest events in a row lacked it."""

    @property
    def positions(self) -> dict[int, int]:
        """The next offset of each partition."""
        return {partition: cursor.next for partition, cursor in self.cursors.items()}

    def to_data(self) -> dict[str, Any]:
        """The state as JSON."""
        data = asdict(self)
        cursors = {str(partition): cursor for partition, cursor in data["cursors"].items()}
        return {**data, "cursors": cursors, "format": _FORMAT}

    @classmethod
    def from_data(cls, data: Mapping[str, Any]) -> Progress:
        """The state from JSON of any format. Raises DamagedData for one of a later release."""
        fields = dict(data)
        version = fields.pop("format", 1)
        if version == 1:  # it had 0 for a partition without messages, wherever that began
            cursors = {int(name): Cursor(at) for name, at in data["next"].items() if at}
            return cls(data["topic"], cursors, data.get("whole", True))
        if version != _FORMAT:
            raise DamagedData(f"the position in the topic has format {version}", "Upgrade Tondo.")
        fields["cursors"] = {int(name): Cursor(**each) for name, each in data["cursors"].items()}
        fields["counts"] = Counts(**data["counts"])
        return cls(**fields)
