"""Result types for stream operations. Timestamps are RFC 3339 in UTC."""

from typing import NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class TopicCounts(TypedDict):
    """A topic's message counts by outcome.

    ``missing`` maps each field to the number of events that did not include it.
    """

    messages: int
    events: int
    tombstones: int
    dead_letters: int
    replayed: int
    unread: int
    missing: dict[str, int]
    alert: str


class StreamWorkerHealth(TypedDict):
    """A stream worker's latest metrics. ``failing`` contains its current error, if any."""

    failing: str
    is_starting: bool
    is_paused: NotRequired[bool]
    lag_seconds: float
    backlog_events: int
    behind_seconds: float
    quarantined_events: int
    offset: int
    duplicates: int
    rejected_after_copy: int
    topic: NotRequired[TopicCounts]


class StreamPartition(TypedDict):
    """A stream partition's status. ``state`` is null if its worker is not responding."""

    partition: int
    state: StreamWorkerHealth | None


class StreamedSource(TypedDict):
    """A streaming source and the status of each partition."""

    source: str
    stream: str
    project: str
    partitions: list[StreamPartition]


class ListedStream(StreamedSource):
    """A stream's status. ``landed`` is the time of its last lake commit, if any."""

    landed: str | None
    deadLetters: int


DeadLetterReason = TypedDict("DeadLetterReason", {"reason": str, "events": int, "from": str | None})
DeadLetterReason.__doc__ = "A rejection reason, with its event count and an example origin."


class StreamDetails(ListedStream):
    """A stream's status and its dead-letter reasons, most frequent first."""

    reasons: list[DeadLetterReason]


class ReplayRejection(TypedDict):
    """A rejection reason and the number of replayed messages rejected for that reason."""

    reason: str
    messages: int


class ReplayedTopic(TypedDict):
    """The result of a replay: how many dead letters were ingested and how many remain."""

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
    """An acknowledgment that events were durably written to a stream's log.

    ``dropped`` counts further events that were not, because their entity was erased.
    """

    stream: str
    events: int
    partitions: list[PartitionAppend]
    dropped: NotRequired[int]
    findings: NotRequired[list[FindingData]]
