"""A Kafka topic in memory, with the feeds, the log and the lake behind it. All of them can fail."""

import json
from collections import Counter
from contextlib import suppress
from datetime import datetime

from tests.support.features.memory_log import MemoryLog
from tondo.features import Source
from tondo.features.errors import Unavailable
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.classifier import PROBLEM_FIELD, EventClassifier
from tondo.features.stream.conflicts import ConflictFinder
from tondo.features.stream.landing import LandingProgress, PartitionLakeWriter
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import KafkaMessage, decoder
from tondo.features.stream.topics.feed import FeedReader, TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.stream.topics.offsets import Stopped
from tondo.features.testing import ManualClock

AT = 1_735_689_600_000
SOURCE, CORRECTED = (
    Source(
        "orders",
        table="lake.orders",
        stream="kafka://b1:9092,b2/orders",
        event_time="at",
        schema={"id": int, "at": datetime, **more},
    )
    for more in ({"size": int}, {})
)


class Topic:
    """Each partition has the ids of its messages; None for those that have expired."""

    def __init__(self, partitions, is_appended):
        self.id, self.is_appended, self.connection = "first", is_appended, 0
        self.partitions = [[] for _ in range(partitions)]
        self.kinds = []

    def produce(self, kind, count, partition=0):
        """Adds messages. A ``fixable`` one only fits the CORRECTED source."""
        self.partitions[partition] += range(len(self.kinds), len(self.kinds) + count)
        self.kinds += [kind] * count

    def expire(self):
        """Removes all but the last message of each partition."""
        self.partitions = [[None] * len(ids[:-1]) + ids[-1:] for ids in self.partitions]

    def truncate(self):
        """Loses the last two messages of each partition, as an unclean election may."""
        self.partitions = [ids[: max(ids.count(None), len(ids) - 2)] for ids in self.partitions]
        self.connection += 1

    def recreate(self):
        """Replaces it with an empty topic."""
        self.id, self.partitions = f"{self.id}+", [[] for _ in self.partitions]

    def ids(self, *kinds):
        """The messages of these kinds that it still has."""
        return {
            n for ids in self.partitions for n in ids if n is not None and self.kinds[n] in kinds
        }

    def message(self, partition, offset):
        """The message at an offset. Its key is its id."""
        number = self.partitions[partition][offset]
        kind = self.kinds[number]
        row = json.dumps({"id": number, "at": AT, "size": "XL" if kind == "fixable" else 1})
        row = row.replace("size", "SIZE") if kind == "renamed" else row
        if kind.startswith("snapshot"):
            source = {"snapshot": kind.split()[-1], "table": kind.split()[0]}
            row = json.dumps({"op": "r", "after": json.loads(row), "source": source})
        value = {"garbage": b"\xff?", "tombstone": None}.get(kind, row.encode())
        return KafkaMessage(partition, offset, AT * 1_000, self.is_appended, b"%d" % number, value)


class MemoryReader(FeedReader):
    """Reads three messages of each partition at a time."""

    def __init__(self, topic):
        self._topic, self._at, self._connection = topic, {}, 0

    def describe(self):
        return self._topic.id, len(self._topic.partitions)

    def ends(self, partition):
        ids = self._topic.partitions[partition]
        return ids.count(None), len(ids)

    def go_to(self, positions):
        self._at, self._connection = dict(positions), self._topic.connection

    def read(self, limit, seconds):
        messages = []
        for partition, start in self._at.items():
            first, end = self.ends(partition)
            if self._connection != self._topic.connection or not first <= start <= end:
                raise Unavailable("disconnected, or out of range")
            self._at[partition] = min(start + 3, end)
            messages += [
                self._topic.message(partition, n) for n in range(start, self._at[partition])
            ]
        return messages

    def is_at_end(self):
        return all(at == len(self._topic.partitions[p]) for p, at in self._at.items())


class Failing:
    """Loses the next append to the log or the source's table, or its answer, when told to."""

    fails = ""

    def append(self, place, rows, **options):
        """Appends, unless it ``fails`` before that."""
        fails = ""
        if rows and place != "lake.orders_dead_letters":
            fails, self.fails = self.fails, ""
        result = None if fails == "before" else super().append(place, rows, **options)
        if fails:
            raise Unavailable("no answer")
        return result


class FailingLog(Failing, MemoryLog):
    """A log that can fail."""


class FailingLake(Failing, MemoryLake):
    """A lake that can fail."""


class Pipeline:
    """Drives feeds as workers and an operator would."""

    def __init__(self, partitions=1, feeds=1, *, is_appended=False, source=SOURCE):
        self.topic, self.source = Topic(partitions, is_appended), source
        self.clock = ManualClock(AT * 1_000 + 5)
        self.log, self.lake = FailingLog(feeds, self.clock), FailingLake()
        self.erased = []
        self.operate("restart")

    def fail(self, outage):
        """Arranges an outage, such as "log after"."""
        place, _, stage = outage.partition(" ")
        if stage:
            getattr(self, place).fails = stage
        else:
            self.topic.connection += 1

    def operate(self, action):
        """Does a ``step``, ``replay``, ``restart``, ``fix`` or ``erase`` for all feeds."""
        partitions = range(self.log.partitions)
        if action == "fix":
            self.source = CORRECTED
        if action in ("restart", "fix", "erase"):
            self.feeds = [self._feed(partition) for partition in partitions]
        for partition, feed in enumerate(self.feeds):
            if action == "step":
                self._replay_run(partition)
                self._step(feed)
            elif action == "replay":
                self._land(partition)
                feed.replay()
            elif action == "erase":
                last = self._logged(partition)[-1:]
                self.erased += [event.row["id"] for event in last]
                self.log.erase({partition: [event.offset for event in last]})

    def drain(self):
        """Reads the topic to its end with the first feed, lands that, and returns the feed."""
        for _ in range(len(self.topic.kinds) // 3 + 6):
            self.feeds[0].step()
            self._replay_run(0)
        self._land(0)
        return self.feeds[0]

    def counts(self):
        """The sum of the feeds' counts."""
        total = Counter()
        for feed in self.feeds:
            total.update({name: n for name, n in feed.report().items() if isinstance(n, int)})
        return total

    def events(self):
        """The ids of the events in the history and in the log."""
        history = [row["id"] for row in self._rows("lake.orders") if row["__offset"] is None]
        return history + [e.row["id"] for p in range(self.log.partitions) for e in self._logged(p)]

    def letters(self):
        """The dead letters in the lake."""
        return self._rows("lake.orders_dead_letters")

    def letter_ids(self):
        """The ids of their messages."""
        return [int(letter["__key"]) for letter in self.letters()]

    def _feed(self, partition):
        history = TopicHistory(self.source, partition, self.lake, self.clock)
        conversion = MessageConverter(self.source, decoder(None))
        return TopicFeed(self.log, partition, MemoryReader(self.topic), conversion, history)

    def _replay_run(self, partition):
        if (first := self.feeds[partition].report().get("replay_from")) is not None:
            self._land(partition)
            self.feeds[partition].replay(first)

    def _step(self, feed):
        try:
            feed.step()
        except Stopped as stop:
            if "in a row" in stop.what:
                if self.source is CORRECTED:  # until then, the operator is working on a fix
                    with suppress(Stopped):
                        feed.resume()
                return
            for partition in range(self.log.partitions):
                self._land(partition)
            seen = {None, *self.events(), *self.erased, *self.letter_ids()}
            starts = [
                max((offset + 1 for offset, number in enumerate(ids) if number in seen), default=0)
                for ids in self.topic.partitions
            ]
            feed.resume(",".join(f"{partition}:{at}" for partition, at in enumerate(starts)))

    def _logged(self, partition):
        events = self.log.read(partition, 0, 10_000)
        return [event for event in events if "id" in event.row and PROBLEM_FIELD not in event.row]

    def _rows(self, table):
        return self.lake.scan(table).to_pylist() if table in self.lake.tables() else []

    def _land(self, partition):
        screen = EventClassifier(self.source, partition, quarantined={})
        conflicts = ConflictFinder(self.source, partition, self.log, self.lake, screen)

        def judge(offset, limit):
            return screen(self.log.read(partition, offset, limit))

        lander = PartitionLakeWriter(self.source, partition, self.lake, judge, conflicts)
        lander.land(LandingProgress(), self.log.end(partition))
