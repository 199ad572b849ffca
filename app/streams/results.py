"""Results of the operations on streams. Times are RFC 3339 in UTC."""

from typing import NotRequired

from typing_extensions import TypedDict


class TopicCounts(TypedDict):
    """A topic's message counts by outcome. ``missing`` counts events without each field."""

    messages: int
    events: int
    tombstones: int
    dead_letters: int
    replayed: int
    unread: int
    missing: dict[str, int]
    alert: str


class StreamWorkerHealth(TypedDict):
    """The latest metrics of a partition's worker; ``failing`` is its current error, or empty."""

    failing: str
    is_starting: bool
    lag_seconds: float
    backlog_events: int
    behind_seconds: float
    quarantined_events: int
    offset: int
    duplicates: int
    rejected_after_copy: int
    topic: NotRequired[TopicCounts]


class StreamPartition(TypedDict):
    """A partition of a stream; ``state`` is null if its worker does not respond."""

    partition: int
    state: StreamWorkerHealth | None


class StreamedSource(TypedDict):
    """A source with the partitions of its stream."""

    source: str
    stream: str
    project: str
    partitions: list[StreamPartition]


class ListedStream(StreamedSource):
    """A stream; ``landed`` is the time of the last commit to its table, or null if none."""

    landed: str | None
    deadLetters: int


DeadLetterReason = TypedDict("DeadLetterReason", {"reason": str, "events": int, "from": str | None})
DeadLetterReason.__doc__ = "A rejection reason, with its event count and an example origin."


class StreamDetails(ListedStream):
    """A stream with the reasons for its dead letters, most frequent first."""

    reasons: list[DeadLetterReason]


class ReplayRejection(TypedDict):
    """The number of messages that are still rejected for one reason."""

    reason: str
    messages: int


class ReplayedTopic(TypedDict):
    """The number of dead letters that were replayed, and the number ``left``."""

    source: str
    replayed: int
    left: int
    reasons: list[ReplayRejection]


class ResumedTopic(TypedDict):
    """The ``actions`` taken to resume a topic, if any were needed."""

    source: str
    actions: list[str]


class PartitionAppend(TypedDict):
    """The events appended to one partition, starting at ``offset``."""

    partition: int
    offset: int
    events: int


class AppendedEvents(TypedDict):
    """Confirms that events are durable in a stream's log."""

    stream: str
    events: int
    partitions: list[PartitionAppend]
    remarks: NotRequired[list[str]]
