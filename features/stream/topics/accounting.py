"""Classifies and counts messages as events, tombstones or dead letters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import compress
from typing import Any

from tondo.features.definitions.sources import APPENDED_AT_COLUMN, RECEIVED_AT_COLUMN
from tondo.features.reading.json_rows import column_values
from tondo.features.reading.table import with_keys
from tondo.features.stream.classifier import ACCEPTED, LATE, OUTCOME_FIELD, PROBLEM_FIELD
from tondo.features.stream.log import Event
from tondo.features.stream.message_letters import MESSAGE_FIELD
from tondo.features.stream.topics.changes import SNAPSHOT_FIELD
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import KafkaMessage
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.missing_fields import track_missing_fields
from tondo.features.stream.topics.offsets import Stopped, message_fingerprint
from tondo.features.stream.topics.progress import FeedProgress, PartitionCursor
from tondo.features.stream.topics.redeliveries import CHANGE_FIELD, RecentChanges

MAX_CONSECUTIVE_INVALID = 100
Row = dict[str, Any]


@dataclass(slots=True)
class FeedBatch:
    """Rows to store, their message times, and the error that stopped the batch, if any."""

    rows: list[Row] = field(default_factory=list)
    times: list[int] = field(default_factory=list)
    stop: Stopped | None = None


class MessageAccounting:
    """Converts a feed's messages to rows and updates its counts and cursors."""

    def __init__(self, converter: MessageConverter, history: TopicHistory) -> None:
        self._conversion, self._history, self._source = converter, history, history.source
        self.changes = RecentChanges()
        self.caught_up_at = 0
        """A time (UTC µs) at which the topic had none of the messages that are still unread."""

    def convert(
        self, messages: Sequence[KafkaMessage], *, is_history: bool, is_replay: bool = False
    ) -> list[list[Row]]:
        """Converts each message to rows. An invalid message yields one row with an error field.

        A redelivered change or a message of an erased entity yields none, like a tombstone.
        """
        rows_by_message, source = self._conversion(messages), self._source
        for message, images in zip(messages, rows_by_message, strict=True):
            change = images[0].pop(CHANGE_FIELD, None) if images else None
            if change and not is_replay and self.changes.is_redelivered(change, message):
                images.clear()
        self._drop_erased_rows(messages, rows_by_message)
        if source.lateness_columns and not is_history:
            self._add_receive_times(
                messages, rows_by_message, 0 if is_replay else self.caught_up_at
            )
        has_limits = source.lateness is not None or source.available_at != APPENDED_AT_COLUMN
        # The two images of an update are judged separately later, and cannot be replayed alone.
        if source.before_image is None and (has_limits or source.expect is not None):
            now = self._history.clock.now()
            rows = [
                (row, self._history.known_at(row, message.time) if is_history else now)
                for message, message_rows in zip(messages, rows_by_message, strict=True)
                for row in message_rows
                if PROBLEM_FIELD not in row
            ]
            self._flag_rejected_rows(rows)
        return rows_by_message

    def take(self, messages: Sequence[KafkaMessage], progress: FeedProgress) -> FeedBatch:
        """Converts messages to a batch and advances ``progress``.

        Stops early if a partition was rewound, dead letters must be replayed first, or too many
        consecutive messages are malformed.
        """
        batch, counts, last_messages = FeedBatch(), progress.counts, dict[int, KafkaMessage]()
        rows_by_message = self.convert(messages, is_history=not progress.has_history)
        events: list[Row] = []
        stored_dead_letters = {
            (partition_id, dead_letter_offset)
            for partition_id, cursor in progress.cursors.items()
            for dead_letter_offset in cursor.set_aside
        }
        for message, rows in zip(messages, rows_by_message, strict=True):
            partition, offset = message.partition, message.offset
            cursor = progress.cursors[partition]
            if offset < cursor.next:
                if cursor.last and (
                    offset < cursor.last[0] or message_fingerprint(message) == cursor.last
                ):
                    continue  # it was read again to remember its change, or to verify it
                cursor.rewound = f"now has a different message at offset {offset}"
                break
            if not (stored_dead_letters and (partition, offset) in stored_dead_letters):
                if (
                    cursor.misfits >= MAX_CONSECUTIVE_INVALID
                    and rows
                    and not _is_malformed(rows[0])
                ):
                    # Replay the preceding dead letters first, to preserve message order.
                    progress.replay_from, cursor.misfits = cursor.first_misfit, 0
                    break
                try:
                    self._update_counts(message, rows, cursor, progress)
                except Stopped as stop:
                    batch.stop = stop
                    break
                counts.messages += 1
                if rows and PROBLEM_FIELD not in rows[0]:
                    events.append(rows[-1])
                batch.rows += rows
                batch.times += [message.time] * len(rows)
            cursor.next, last_messages[partition] = offset + 1, message
        for partition, message in last_messages.items():
            cursor = progress.cursors[partition]
            cursor.last = message_fingerprint(message)
            cursor.set_aside = [offset for offset in cursor.set_aside if offset >= cursor.next]
        track_missing_fields(self._source, events, progress)
        return batch

    def _update_counts(
        self,
        message: KafkaMessage,
        rows: list[Row],
        cursor: PartitionCursor,
        progress: FeedProgress,
    ) -> None:
        counts = progress.counts
        if not rows:
            counts.tombstones += 1
            return
        row = rows[0]
        if SNAPSHOT_FIELD in row:
            self._track_snapshot(message, row.pop(SNAPSHOT_FIELD), cursor, progress)
        elif PROBLEM_FIELD not in row:
            cursor.is_in_snapshot = False
        if _is_malformed(row):
            self._count_malformed(
                message, row[PROBLEM_FIELD], cursor, counts.next_dead_letter_number
            )
        else:
            cursor.misfits = 0
        cursor.late = cursor.late + 1 if row.get(OUTCOME_FIELD) == LATE else 0
        if cursor.late == MAX_CONSECUTIVE_INVALID:
            progress.notices["late"] = (
                f"{MAX_CONSECUTIVE_INVALID} consecutive messages were late and became "
                "dead letters. "
                "To include them, increase lateness= and "
                f"run `tondo features replay {self._source.name}`."
            )
        if PROBLEM_FIELD in row:
            row[MESSAGE_FIELD] = self._history.letters.describe(
                message, counts.next_dead_letter_number
            )
            counts.dead_letters += 1
        else:
            counts.events += 1

    def _track_snapshot(
        self,
        message: KafkaMessage,
        snapshot_marker: str,
        cursor: PartitionCursor,
        progress: FeedProgress,
    ) -> None:
        """Tracks Debezium snapshots, and raises Stopped if one may duplicate earlier rows."""
        was_in_snapshot, id_columns = cursor.is_in_snapshot, self._source.id_columns
        has_stable_ids = id_columns and not any(
            n.startswith(("source.", "kafka.", "ts_")) for n in id_columns
        )
        stage, _, table = snapshot_marker.partition(" ")
        has_restarted = stage.startswith("first") and table in cursor.snapshot_tables
        if table not in cursor.snapshot_tables:
            cursor.snapshot_tables.append(table)
        is_deduplicated = has_stable_ids and self._source.duplicate_window is None
        is_accepted = is_deduplicated or message.offset < cursor.tolerated_until
        if (was_in_snapshot is False or has_restarted) and not is_accepted:
            text = (
                f"Debezium started another snapshot at offset {message.offset} of partition "
                f"{message.partition}, so previously sent rows would count twice"
            )
            progress.notices["snapshot"] = text
            raise Stopped(
                text,
                "If that affects your features, take a snapshot into a new topic, and read it "
                f"into a new table. Otherwise, run: tondo features resume {self._source.name}",
            )
        # An incremental snapshot does not mark its end, so it ends where it was accepted.
        is_last = stage == "incremental" and message.offset + 1 == cursor.tolerated_until
        cursor.is_in_snapshot = not (is_last or stage == "last")

    def _count_malformed(
        self, message: KafkaMessage, reason: str, cursor: PartitionCursor, dead_letter_number: int
    ) -> None:
        if message.offset < cursor.tolerated_until:
            return
        if cursor.misfits >= MAX_CONSECUTIVE_INVALID:
            name = self._source.name
            raise Stopped(
                f"{MAX_CONSECUTIVE_INVALID} messages in a row do not match {name}, and "
                "neither does offset "
                f"{message.offset} of partition {message.partition}: {reason}",
                "Fix and apply the source to retry these messages. To store them as dead letters "
                f"instead, run `tondo features resume {name}`.",
            )
        if not cursor.misfits:
            cursor.first_misfit = dead_letter_number
        cursor.misfits += 1

    def _add_receive_times(
        self, messages: Sequence[KafkaMessage], rows_by_message: list[list[Row]], earliest: int
    ) -> None:
        """Records when the brokers had each message. A producer's own timestamp can be any time."""
        now = self._history.clock.now()
        for message, rows in zip(messages, rows_by_message, strict=True):
            for row in rows if message.time > 0 else ():
                row[RECEIVED_AT_COLUMN] = min(max(message.time, earliest), now)

    def _drop_erased_rows(
        self, messages: Sequence[KafkaMessage], rows_by_message: list[list[Row]]
    ) -> None:
        if not (messages and (erased := self._history.erasures.erased_keys(self._source))):
            return
        history, horizon, candidates = self._history, erased.horizon, list[Event]()
        keys, records = erased.undeclared_keys, list[Row]()
        for index, (message, rows) in enumerate(zip(messages, rows_by_message, strict=True)):
            sent_at = message.time if message.time > 0 else history.clock.now()
            for number, row in enumerate(rows):
                known_at = min(sent_at, history.known_at(row, sent_at))
                if min(known_at, row.get(self._source.event_time) or horizon) <= horizon:
                    candidates.append(Event(index, known_at, row))
                    if keys:
                        records.append(self._conversion.record(message, number))
        if candidates:  # new events skip this conversion
            values = {name: column_values(records, name) for name in keys}
            events = with_keys(history.screen(candidates).events, values, keys, self._source.format)
            for event in compress(candidates, erased.mask(events)):
                rows = rows_by_message[event.offset]
                rows[:] = [row for row in rows if row is not event.row]

    def _flag_rejected_rows(self, rows: Sequence[tuple[Row, int]]) -> None:
        """Flags rows that the stream processor would reject.

        This runs in the feed because the original Kafka messages are still available there.
        """
        if not rows:
            return
        block = self._history.screen(
            [Event(n, timestamp, row) for n, (row, timestamp) in enumerate(rows)]
        )
        for index, reason in block.reasons.items():
            if (outcome := int(block.outcomes[index])) != ACCEPTED:
                rows[index][0].update({PROBLEM_FIELD: reason, OUTCOME_FIELD: outcome})


def _is_malformed(row: Row) -> bool:
    """Returns whether a row is unparsable, rather than late or in violation of a rule."""
    return PROBLEM_FIELD in row and OUTCOME_FIELD not in row
