"""Copies a topic's messages into an event log exactly once, even across crashes.

Each append ends with a marker row that stores the feed's progress. Appends are atomic and markers
are never erased, so a new process can resume from the log's last row. Messages that predate the
source are backfilled directly into the lake if their availability time is known.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import asdict, replace
from typing import Any, Protocol

from tondo.features.durations import SECOND
from tondo.features.errors import Conflict, Unavailable
from tondo.features.stream.classifier import POSITIONS_FIELD, PROBLEM_FIELD
from tondo.features.stream.log import EventLog
from tondo.features.stream.topics import offsets
from tondo.features.stream.topics.accounting import (
    MAX_CONSECUTIVE_INVALID,
    FeedBatch,
    MessageAccounting,
)
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.dead_letters import mark_replayed
from tondo.features.stream.topics.decoding import KafkaMessage
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.missing_fields import missing_field_alert, missing_field_counts
from tondo.features.stream.topics.progress import FeedProgress

_BATCH_SIZE, _HISTORY_BATCH_SIZE = 2_000, 100_000
_POLL_TIMEOUT_S, _CHECK_INTERVAL_S = 0.5, 10.0
"""How long to wait for messages, and how often to check an idle topic for changes."""
_MAX_REASONS = 5


class FeedReader(Protocol):
    """The part of the ``TopicReader`` interface that a feed uses."""

    def describe(self) -> tuple[str, int]: ...
    def ends(self, partition: int) -> tuple[int, int]: ...
    def go_to(self, positions: Mapping[int, int]) -> None: ...
    def read(self, limit: int, seconds: float) -> Sequence[KafkaMessage]: ...
    def is_at_end(self) -> bool: ...
    def show(self, positions: Mapping[int, int]) -> None: ...
    def close(self) -> None: ...

    def reached(self) -> Mapping[int, int]:
        """Returns the end offset reached in each partition, including transaction markers."""
        return {}


class TopicFeed:
    """Copies messages from the assigned topic partitions into one log partition.

    Topic partitions are assigned modulo the log's partition count. After an error, the next call
    resumes from the stored progress. Only ``report`` is thread-safe.
    """

    def __init__(
        self,
        log: EventLog,
        partition: int,
        reader: FeedReader,
        converter: MessageConverter,
        history: TopicHistory,
    ) -> None:
        self._log: Any = log
        self._partition, self._source = partition, history.source
        self._reader, self._converter, self._history = reader, converter, history
        self._accounting = MessageAccounting(converter, history)
        self._progress, self._log_end = FeedProgress(), 0
        self._buffered_messages: list[KafkaMessage] = []
        self._topic_info, self._checked_at = ("", 0), 0.0
        self._start_positions: Mapping[int, int] = {}
        self._is_connected = False

    @property
    def is_reading(self) -> bool:
        """Whether the feed has advanced or reached the end of the topic since it connected."""
        if self._progress.replay_from is not None:
            return True
        has_moved = self._progress.positions != self._start_positions
        return self._is_connected and (has_moved or self._reader.is_at_end())

    def step(self) -> int:
        """Copies the available messages and returns the number of rows appended.

        Blocks briefly if the topic is idle. Raises Stopped if an operator must intervene.
        """
        with self._reconnect_on_error():
            if not self._is_connected:
                self._connect()
            if (start_number := self._progress.replay_from) is not None:
                if self._progress.has_history:
                    time.sleep(
                        _POLL_TIMEOUT_S
                    )  # the worker stores the dead letters, then calls replay
                else:
                    self._replay_from(start_number)
                return 0
            read_at = self._history.clock.now()
            messages = self._reader.read(_BATCH_SIZE, _POLL_TIMEOUT_S)
            if self._has_topic_changed(is_idle=not messages):  # they may be from another topic
                self._connect()
                return 0
            if not self._progress.has_history:
                if all(map(self._converter.has_available_time, messages)):
                    self._add_to_history(messages)
                    return 0
                self._copy(self._buffered_messages, {}, ends_history=True)
                if not self._is_connected:
                    return 0
            row_count = self._copy(messages, self._reader.reached())
            if self._has_caught_up():
                # A dead connection looks like an idle topic until the next check.
                self._accounting.caught_up_at = read_at - int(_CHECK_INTERVAL_S * SECOND)
            return row_count

    def replay(self, first: int = 0) -> dict[str, Any]:
        """Retries the dead letters in the lake, starting at sequence number ``first``.

        Returns a dict with the ``replayed`` and ``left`` counts and the most common failure
        ``reasons``.
        """
        with self._reconnect_on_error():
            self.settle()
            if not self._progress.has_history:
                raise Unavailable("the topic's history is still being read", "Run `tondo status`.")
            replayed_before = self._progress.counts.replayed
            reasons = self._replay_from(first)
        if (
            not first
            and (missing_count := self._progress.counts.dead_letters - reasons.total()) > 0
        ):
            reasons["erased, expired, or stored in a previous dead-letter table"] = missing_count
        return {
            "replayed": self._progress.counts.replayed - replayed_before,
            "left": self._progress.counts.dead_letters,
            "reasons": dict(reasons.most_common(_MAX_REASONS)),
        }

    def resume(self, start: str = "", *, dry_run: bool = False) -> list[str]:
        """Resumes a stopped feed, acknowledges its notices, and returns the actions taken.

        Raises BadInput if the stored offsets are invalid and ``start`` does not replace them.
        """
        self._is_connected = False
        progress, offset_ranges = self._reconcile_with_topic()
        topic_id = self._topic_info[0]
        if not start:
            offsets.require_continuity(self._source, progress, topic_id)
        actions = offsets.reset_offsets(self._source, progress, topic_id, offset_ranges, start)
        for partition, cursor in progress.cursors.items():
            if cursor.misfits >= MAX_CONSECUTIVE_INVALID and not start:
                cursor.misfits, cursor.tolerated_until = 0, offset_ranges[partition][1]
                actions.append(
                    f"partition {partition} will store invalid messages as dead letters "
                    f"until offset {cursor.tolerated_until}"
                )
        if not start:
            actions += [f"acknowledged that {text}" for text in progress.notices.values()]
            if "snapshot" in progress.notices:
                for partition, cursor in progress.cursors.items():
                    cursor.tolerated_until = offset_ranges[partition][1]
            progress.notices = {}
        if not dry_run:
            self._save_progress(progress)
        return actions

    def report(self) -> dict[str, Any]:
        """Returns the feed's message counts, ``alert`` and ``replay_from`` position.

        The report is empty until the stored progress has been loaded.
        """
        progress = self._progress
        replay_from = progress.replay_from if progress.has_history else None
        notices = [*progress.notices.values()]
        if notices:
            notices.append(f"To clear the alert, run `tondo features resume {self._source.name}`.")
        report = {
            **asdict(progress.counts),
            "missing": missing_field_counts(self._source, progress),
            "alert": " ".join([*notices, missing_field_alert(self._source, progress)]).strip(),
            "replay_from": replay_from,
        }
        return report if progress.topic else {}

    def settle(self) -> None:
        """Determines whether an unacknowledged append was committed. Raises Unavailable."""
        if not self._is_connected:
            self._load()

    def close(self) -> None:
        """Closes the broker connections and releases the log for other writers."""
        try:
            self._reader.close()
        finally:
            self._log.close()

    @contextmanager
    def _reconnect_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self._is_connected = False
            raise

    def _add_to_history(self, messages: Sequence[KafkaMessage]) -> None:
        self._buffered_messages += messages
        is_at_end = self._reader.is_at_end()
        if is_at_end or len(self._buffered_messages) >= _HISTORY_BATCH_SIZE:
            self._copy(self._buffered_messages, self._reader.reached(), ends_history=is_at_end)

    def _copy(
        self,
        messages: Sequence[KafkaMessage],
        end_offsets: Mapping[int, int],
        *,
        ends_history: bool = False,
    ) -> int:
        progress, self._buffered_messages = deepcopy(self._progress), []
        batch = self._accounting.take(messages, progress)
        if self._accounting.changes.needs_earlier_messages:
            self._is_connected = False
            return 0
        if progress.replay_from is not None:
            self._is_connected = False  # the rest of the messages is read again after the replay
        elif not (batch.stop or any(cursor.rewound for cursor in progress.cursors.values())):
            progress.has_history |= ends_history
            for partition, cursor in progress.cursors.items():
                cursor.next = max(cursor.next, end_offsets.get(partition, 0))
        self._save_progress(progress, batch)
        if messages:
            self._reader.show(progress.positions)
        offsets.require_continuity(self._source, progress, progress.topic)
        if batch.stop:
            raise batch.stop
        return len(batch.rows)

    def _replay_from(self, start_number: int) -> Counter[str]:
        """Replays dead letters starting at ``start_number``, and counts the failures by reason."""
        reasons = Counter[str]()
        for page in self._history.letters.iter_pages(start_number, self._progress.replayed):
            reasons.update(self._replay_page(page))
        if self._progress.replay_from is not None and start_number <= self._progress.replay_from:
            self._save_progress(replace(self._progress, replay_from=None))
        return reasons

    def _replay_page(self, page: Mapping[int, KafkaMessage]) -> list[str]:
        """Copies the messages that are now valid, and returns the remaining failure reasons."""
        progress, batch, numbers, reasons = deepcopy(self._progress), FeedBatch(), [], []
        rows_by_message = self._accounting.convert(
            [*page.values()], is_history=not progress.has_history, is_replay=True
        )
        for number, rows in zip(page, rows_by_message, strict=True):
            if rows and PROBLEM_FIELD in rows[0]:
                reasons.append(rows[0][PROBLEM_FIELD])
                continue
            numbers.append(number)
            batch.rows += rows
            batch.times += [page[number].time] * len(rows)
            progress.counts.events += bool(rows)
            progress.counts.tombstones += not rows
        if numbers:
            progress.counts.dead_letters -= len(numbers)
            progress.counts.replayed += len(numbers)
            progress.replayed = mark_replayed(progress.replayed, numbers)
            self._save_progress(progress, batch)
        return reasons

    def _save_progress(self, progress: FeedProgress, batch: FeedBatch | None = None) -> None:
        if progress == self._progress:
            return
        batch = batch or FeedBatch()
        if not self._progress.has_history:
            self._history.add(batch.rows, batch.times, progress)
        elif self._log.end(self._partition) == self._log_end:
            rows = [*batch.rows, {POSITIONS_FIELD: progress.to_data()}]
            self._log_end = self._log.append(self._partition, rows)
        else:
            raise Conflict("another process has copied messages into this partition", "Try again.")
        self._progress = progress

    def _has_caught_up(self) -> bool:
        """Whether no message has followed the end that the reader last saw in each partition."""
        ends, positions = self._reader.reached(), self._progress.positions
        return self._reader.is_at_end() and all(positions[p] <= end for p, end in ends.items())

    def _has_topic_changed(self, *, is_idle: bool) -> bool:
        """Returns whether the topic was recreated or its partition count changed."""
        now = time.monotonic()
        if is_idle and now < self._checked_at + _CHECK_INTERVAL_S:
            return False
        self._checked_at = now
        return self._reader.describe() != self._topic_info

    def _connect(self) -> None:
        progress, offset_ranges = self._reconcile_with_topic()
        self._save_progress(progress)
        if progress.has_history:
            lake_progress = self._history.load_progress()
            if not lake_progress.has_history or lake_progress.topic != progress.topic:
                self._history.add([], [], progress)  # the source has another table or topic
        offsets.require_continuity(self._source, progress, self._topic_info[0])
        start_positions, changes = progress.positions, self._accounting.changes
        changes.restart(len(start_positions))
        self._accounting.caught_up_at = 0  # the connection may have been dead for a while
        for partition, cursor in progress.cursors.items():
            if cursor.last and cursor.last[0] >= (first_offset := offset_ranges[partition][0]):
                start_positions[partition] = max(first_offset, cursor.last[0] - changes.lookback)
        self._reader.go_to(start_positions)
        self._buffered_messages, self._start_positions, self._is_connected = (
            [],
            progress.positions,
            True,
        )

    def _reconcile_with_topic(self) -> tuple[FeedProgress, offsets.OffsetRanges]:
        """Returns the stored progress, reconciled with the topic, and the topic's offset ranges."""
        self._load()
        self._topic_info, self._checked_at = self._reader.describe(), time.monotonic()
        topic_id, partition_count = self._topic_info
        assigned_partitions = range(self._partition, partition_count, self._log.partitions)
        offset_ranges = {
            partition: self._reader.ends(partition) for partition in assigned_partitions
        }
        progress = deepcopy(self._progress)
        offsets.detect_duplicate_streams(
            self._source, progress, self._history.find_other_streams(topic_id)
        )
        if not progress.copied_by:
            progress.topic = progress.topic or topic_id
        if progress.topic == topic_id and not progress.copied_by:
            offsets.reconcile_offsets(progress, offset_ranges)
            progress.partitions = partition_count
        return progress, offset_ranges

    def _load(self) -> None:
        self._log.append(self._partition, [])  # settles earlier appends
        end_offset = self._log.end(self._partition)
        progress_data = (
            self._log.read(self._partition, end_offset - 1, 1)[0].row.get(POSITIONS_FIELD)
            if end_offset
            else None
        )
        self._progress = (
            FeedProgress.from_data(progress_data)
            if progress_data
            else self._history.load_progress()
        )
        self._log_end = end_offset
