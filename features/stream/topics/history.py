"""Backfills the lake with the messages that a topic held before its source was connected."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any

import orjson

from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import DAY
from tondo.features.erasures.erased_keys import ErasureWatcher
from tondo.features.errors import Unavailable
from tondo.features.offline.ingest import store_dead_letters
from tondo.features.offline.lake import (
    MARK_PREFIX,
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Lake,
    source_table_spec,
)
from tondo.features.stream.classifier import EventClassifier
from tondo.features.stream.log import Event
from tondo.features.stream.message_letters import stream_dead_letter_spec
from tondo.features.stream.topics.dead_letters import FeedDeadLetters
from tondo.features.stream.topics.progress import FeedProgress
from tondo.features.system.clock import Clock

_POLL_INTERVAL_S = 0.2
_PROGRESS_KEY_PATTERN = re.compile(rf"{re.escape(MARK_PREFIX)}(.+)\.\d+\.topic")


class TopicHistory:
    """Backfills one feed's historical messages into the lake exactly once.

    ``tolerance`` is how far in the future an event's available_at may be, in µs.
    """

    def __init__(
        self, source: Source, partition: int, lake: Lake, clock: Clock, tolerance: int = DAY
    ) -> None:
        self.source, self.clock, self._lake = source, clock, lake
        self.screen = EventClassifier(source, partition, tolerance=tolerance, quarantined={})
        self.letters = FeedDeadLetters(source, partition, lake)
        self.erasures = ErasureWatcher(lake, find_columns=list)  # a message may have any field
        self._progress_key = backfill_progress_key(source, partition)

    def load_progress(self) -> FeedProgress:
        """Loads the backfill progress, including dead letters from an interrupted commit."""
        progress = read_progress(self._lake, self.source, self._progress_key)
        if progress.has_history or not progress.topic:
            return progress
        counts = progress.counts
        for page in self.letters.iter_pages(counts.next_dead_letter_number):
            for number, message in page.items():
                progress.cursors[message.partition].set_aside.append(message.offset)
                new_count = number + 1 - counts.next_dead_letter_number
                counts.messages += new_count
                counts.dead_letters += new_count
        return progress

    def find_other_streams(self, topic_id: str) -> dict[str, int]:
        """Returns the other streams that copy this topic id into the same table.

        Each stream name maps to a counter that increases whenever the stream adds rows.
        """
        if self.source.table not in self._lake.tables():
            return {}
        summary, counts_by_stream = self._lake.describe(self.source.table).summary, Counter[str]()
        for key, text in summary.items():
            match = _PROGRESS_KEY_PATTERN.fullmatch(key)
            if match and match[1] != self.source.stream:
                progress = FeedProgress.from_data(orjson.loads(text))
                if progress.topic == topic_id:
                    committed_offset = int(summary.get(key.removesuffix(".topic"), 0))
                    counts_by_stream[match[1]] += progress.counts.events + committed_offset
        return dict(counts_by_stream)

    def add(
        self, rows: Sequence[Mapping[str, Any]], times: Sequence[int], to: FeedProgress
    ) -> None:
        """Commits rows to the lake together with the feed's updated progress.

        ``times`` contains each row's message timestamp in UTC µs.
        """
        progress_json = orjson.dumps(to.to_data())
        self._lake.create(source_table_spec(self.source))
        accepted_events: Any = []
        if rows:
            pairs = zip(rows, times, strict=True)
            block = self.screen(
                [Event(n, self.known_at(*pair), pair[0]) for n, pair in enumerate(pairs)]
            )
            dead_letters = block.letters(str(self.source.topic)).drop_columns(
                [PARTITION_COLUMN, OFFSET_COLUMN]
            )
            if dead_letters.num_rows:
                self._lake.create(stream_dead_letter_spec(self.source))
                digest = f"{self._progress_key}.{sha256(progress_json).hexdigest()}"
                store_dead_letters(self._lake, self.source, [dead_letters], digest)
            accepted_events = [
                block.accepted_events.drop_columns([PARTITION_COLUMN, OFFSET_COLUMN])
            ]
        self._lake.append(
            self.source.table, accepted_events, summary={self._progress_key: progress_json.decode()}
        )

    def known_at(self, row: Mapping[str, Any], appended_at: int) -> int:
        """Returns when a row became available: its declared time, or else its append time."""
        declared_time = None
        if self.source.available_at != APPENDED_AT_COLUMN:
            declared_time = row.get(self.source.available_at)
        return min(appended_at if declared_time is None else declared_time, self.clock.now())


def wait_for_history(lake: Lake, source: Source, timeout_s: float) -> None:
    """Waits until the topic's historical messages are all in the lake.

    Raises Unavailable if there is no progress for ``timeout_s`` seconds.
    """
    progress_keys = [
        backfill_progress_key(source, p) for p in range(source.partitions if source.topic else 0)
    ]
    previous_progress, deadline = list[FeedProgress](), time.monotonic() + timeout_s
    while True:
        current_progress = [read_progress(lake, source, key) for key in progress_keys]
        if all(progress.has_history for progress in current_progress):
            return
        if current_progress != previous_progress:
            previous_progress, deadline = current_progress, time.monotonic() + timeout_s
        if time.monotonic() > deadline:
            message = f"timed out waiting for the historical messages in {source.topic}"
            raise Unavailable(message, "Run `tondo status` to see why.")
        time.sleep(_POLL_INTERVAL_S)


def backfill_progress_key(source: Source, partition: int) -> str:
    """Returns the table summary key that stores a partition's backfill progress."""
    return f"{MARK_PREFIX}{source.stream}.{partition}.topic"


def read_progress(lake: Lake, source: Source, key: str) -> FeedProgress:
    """Loads backfill progress from ``key`` in the table summary, defaulting to empty."""
    if source.table not in lake.tables():
        return FeedProgress()
    progress_json = lake.describe(source.table).summary.get(key)
    if progress_json is None:
        return FeedProgress()
    return FeedProgress.from_data(orjson.loads(progress_json))
