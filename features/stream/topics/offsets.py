"""Checks a feed's positions against the topic, and resets them at an operator's request."""

from __future__ import annotations

import re
from collections.abc import Mapping
from zlib import crc32

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput
from tondo.features.stream.topics.decoding import KafkaMessage
from tondo.features.stream.topics.progress import FeedProgress, PartitionCursor

EARLIEST, LATEST = "earliest", "latest"
OffsetRanges = Mapping[int, tuple[int, int]]
"""The [start, end) offset range of each partition."""


class Stopped(BadInput):
    """Raised when a stream is blocked until its source is updated or an operator resumes it."""


def message_fingerprint(message: KafkaMessage) -> list[int]:
    """Returns a message's offset and checksum, used to detect that it was overwritten."""
    return [message.offset, crc32(message.value or b"", crc32(b"%d" % message.time + message.key))]


def reconcile_offsets(progress: FeedProgress, offset_ranges: OffsetRanges) -> None:
    """Reconciles ``progress`` with the topic, recording new partitions, gaps and rewinds."""
    for partition, (first_offset, end) in offset_ranges.items():
        is_new_partition = 0 < progress.partitions <= partition
        cursor = progress.cursors.setdefault(
            partition, PartitionCursor(0 if is_new_partition else first_offset)
        )
        # In the history each change is a commit to the lake, so only a doubled backlog counts.
        if progress.has_history or end - cursor.next > 2 * (cursor.end - cursor.next):
            cursor.end = max(cursor.end, end)
        if cursor.next > end and not cursor.rewound:
            cursor.rewound = f"ended at offset {end}, but had been read up to {cursor.next}"
        if cursor.next < first_offset and not cursor.rewound:
            progress.notices[f"gap {partition}"] = (
                f"offsets {cursor.next} to {first_offset - 1} of partition {partition} were "
                "removed before they were read. Load their rows from a file if you have them."
            )
            _skip_to(first_offset, cursor, progress)


def detect_duplicate_streams(
    source: Source, progress: FeedProgress, counts_by_stream: dict[str, int]
) -> None:
    """Records in ``progress`` whether another stream has copied this topic to the same table."""
    previous_counts = progress.other_copies
    if previous_counts is None:  # an earlier release did not record them
        previous_counts = counts_by_stream if progress.topic else {}
    streams = [
        name
        for name in counts_by_stream
        if counts_by_stream[name] != previous_counts.get(name) or name == progress.copied_by
    ]
    can_reread = source.id_columns and source.duplicate_window is None
    progress.copied_by = streams[0] if streams and not can_reread else ""
    progress.other_copies = counts_by_stream


def require_continuity(source: Source, progress: FeedProgress, topic_id: str) -> None:
    """Raises Stopped if resuming from the stored offsets could lose or duplicate messages."""
    command = f"tondo features resume {source.name} --from"
    if progress.copied_by:
        raise Stopped(
            f"{source.table} already contains this topic's messages from source "
            f"{progress.copied_by}, so reading them again would create duplicates",
            "Keep the original source name, or use a new table. "
            f"Alternatively, delete {progress.copied_by} and run "
            f"`{command} 0:OFFSET,1:OFFSET…` with the offsets of its consumer group, or skip all "
            f"unread messages with `--from {LATEST}`.",
        )
    if progress.topic != topic_id:
        raise Stopped(
            f"topic {source.topic} was recreated or replaced since it was last read, "
            "and any unread messages in the old topic are lost",
            f"If the topic contains only new messages, run `{command} {EARLIEST}`. If it contains "
            f"copies of earlier messages, run `{command} {LATEST}`.",
        )
    rewind_reasons = {
        partition: cursor.rewound
        for partition, cursor in progress.cursors.items()
        if cursor.rewound
    }
    if rewind_reasons:
        details = "; ".join(
            f"partition {partition} {reason}" for partition, reason in rewind_reasons.items()
        )
        positions = ",".join(f"{partition}:OFFSET" for partition in rewind_reasons)
        raise Stopped(
            f"offsets moved backward, so unread messages may be lost: {details}",
            f"Resume at the first new message with `{command} {positions}`, or skip all existing "
            f"messages with `{command} {LATEST}`.",
        )


def reset_offsets(
    source: Source, progress: FeedProgress, topic_id: str, offset_ranges: OffsetRanges, start: str
) -> list[str]:
    """Resets invalid positions to ``start`` and returns a description of each change.

    Raises BadInput if ``start`` is out of range or would miscount messages.
    """
    explicit_offsets, is_new_topic = (
        parse_offsets(start),
        progress.topic != topic_id or bool(progress.copied_by),
    )
    old_positions, is_takeover = progress.positions, bool(progress.copied_by)
    if is_new_topic:
        _switch_topic(progress, topic_id, offset_ranges, is_all_new=start == EARLIEST)
    actions = []
    for partition in [
        p for p, cursor in progress.cursors.items() if is_new_topic or cursor.rewound
    ]:
        first_offset, end = offset_ranges[partition]
        offset = {EARLIEST: first_offset, LATEST: end}.get(
            start, explicit_offsets.get(partition, -1)
        )
        if not first_offset <= offset <= end:
            raise BadInput(
                f"the offset for partition {partition} must be between {first_offset} and {end}",
                f"Add {partition}:OFFSET to --from, with the offset of its first new message.",
            )
        if start == EARLIEST and not (is_new_topic or source.id_columns):
            raise BadInput(
                f"source {source.name} has no event_id, so rereading would create duplicates",
                f"If the partition has only new messages, use --from {partition}:{first_offset}.",
            )
        if start == EARLIEST and not is_new_topic and source.duplicate_window is not None:
            raise BadInput(
                f"source {source.name} has duplicates_within=, so old messages would count again",
                f"If the partition has only new messages, use --from {partition}:{first_offset}.",
            )
        id_columns = set(source.id_columns) - {"kafka.partition", "kafka.key"}
        if id_columns == {"kafka.offset"} and offset < old_positions.get(partition, 0):
            raise BadInput(
                f"partition {partition} reuses offsets, so new messages would look like duplicates",
                "Remove event_id from the source and apply the change before resuming.",
            )
        if not (is_takeover and explicit_offsets):  # the other source has read what comes before
            _skip_to(offset, progress.cursors[partition], progress)
        progress.cursors[partition] = PartitionCursor(offset, is_in_snapshot=False)
        actions.append(f"partition {partition} continues at offset {offset}")
    return actions or (["switched to the new topic"] if is_new_topic else [])


def _switch_topic(
    progress: FeedProgress, topic_id: str, offset_ranges: OffsetRanges, *, is_all_new: bool
) -> None:
    """Resets the progress to the start of a new topic, and records any lost messages."""
    lost_count = sum(max(0, cursor.end - cursor.next) for cursor in progress.cursors.values())
    if lost_count and progress.topic != topic_id:
        progress.counts.unread += lost_count
        progress.notices["old topic"] = (
            f"at least {lost_count:,} offsets in the old topic were never read."
        )
    progress.topic, progress.copied_by = topic_id, ""
    progress.cursors = {
        p: PartitionCursor(0 if is_all_new else first_offset)
        for p, (first_offset, _) in offset_ranges.items()
    }
    reconcile_offsets(progress, offset_ranges)


def parse_offsets(start: str) -> dict[int, int]:
    """Parses a string such as ``0:120,1:95`` into offsets by partition. Raises BadInput."""
    if start in ("", EARLIEST, LATEST):
        return {}
    pairs = re.findall(r"(\d+):(\d+)", start)
    offsets = {int(partition): int(offset) for partition, offset in pairs}
    if not re.fullmatch(r"\d+:\d+(,\d+:\d+)*", start) or len(offsets) < len(pairs):
        raise BadInput(
            f"{start!r} is not a valid topic position",
            f"Use {EARLIEST}, {LATEST}, or one offset for each partition, as in 0:120,1:95.",
        )
    return offsets


def _skip_to(offset: int, cursor: PartitionCursor, progress: FeedProgress) -> None:
    dead_letter_count = sum(cursor.next <= position < offset for position in cursor.set_aside)
    progress.counts.unread += max(0, offset - cursor.next) - dead_letter_count
    cursor.next = offset
