"""Recognizes the changes that Debezium sends again after a crash.

A change is identified by its position in the database's log and its content. A high-water mark
would lose changes, since PostgreSQL's positions follow the statements and not the commits.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict
from collections.abc import Mapping
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from tondo.features.stream.topics.decoding import KafkaMessage

CHANGE_FIELD = "__change"
"""The key under which a converted row has its change's id, until the feed has checked it."""
REMEMBERED_MESSAGES = 200_000
"""How far back a feed looks, over all its partitions."""
_POSITION_FIELDS = ("lsn", "file", "pos", "row", "ord", "scn", "change_lsn", "event_serial_no")
_ORIGIN_FIELDS = ("name", "db", "schema", "table", "collection", "ts_ms")
_MAX_PAUSE_MS = 1_000
"""The rows of one statement are sent closer together than this, and a restart takes longer."""


class Change(NamedTuple):
    """A change's digest. Equal rows without a key can share it if they have one ``position``."""

    digest: bytes
    position: list[Any] | None
    sent_at_ms: int


def change_id(message: Mapping[str, Any], key: bytes) -> Change | None:
    """Returns the id of a change event, or None if it has no position or is from a snapshot."""
    if "__op" in message or "__deleted" in message:  # flattened, with the fields of add.fields
        source = {
            name: message.get(f"__source_{name}", message.get(f"__{name}"))
            for name in _POSITION_FIELDS
        }
        operation = message.get("__op")
        content: Any = [item for item in message.items() if not item[0].startswith("__")]
    else:
        source, operation = message.get("source") or {}, message["op"]
        # MongoDB looks the new document up later, so it can differ between deliveries.
        content = message.get("before"), message.get("updateDescription") or message.get("after")
    if operation == "r" or not isinstance(source, dict):
        return None
    position = [*map(source.get, _POSITION_FIELDS)]
    if position.count(None) == len(position):
        return None
    # Rows of one statement can share a position.
    identity = position, [*map(source.get, _ORIGIN_FIELDS)], operation, key, content
    sent_at = message.get("ts_ms", message.get("__ts_ms"))
    return Change(
        blake2b(ascii(identity).encode(), digest_size=16).digest(),
        None if key else position,
        sent_at if type(sent_at) is int else 0,
    )


class RecentChanges:
    """Remembers the offset at which each recent change first appeared in its partition.

    Nothing is stored. Once a topic turns out to have changes, its feed connects again and rereads
    the last ``lookback`` messages of each partition.
    """

    def __init__(self) -> None:
        self._offsets: dict[int, OrderedDict[bytes, int]] = defaultdict(OrderedDict)
        self._statements: dict[int, tuple[Change, Counter[bytes]]] = {}
        self._has_changes = False
        self.lookback = 0

    @property
    def needs_earlier_messages(self) -> bool:
        """Whether a change was checked although the messages before it had not been reread."""
        return self._has_changes and not self.lookback

    def restart(self, partition_count: int) -> None:
        """Forgets all changes, since offsets may have another meaning after a reconnect."""
        self._offsets.clear()
        self._statements.clear()
        self.lookback = self._has_changes * REMEMBERED_MESSAGES // max(partition_count, 1)

    def is_redelivered(self, change: Change, message: KafkaMessage) -> bool:
        """Records a change, and returns whether an earlier message of the partition had it."""
        self._has_changes, offsets = True, self._offsets[message.partition]
        name = b"%s%d" % (change.digest, self._count_equal_rows(change, message.partition))
        first_offset = offsets.setdefault(name, message.offset)
        if len(offsets) > self.lookback:
            offsets.popitem(last=False)
        return first_offset < message.offset

    def _count_equal_rows(self, change: Change, partition: int) -> int:
        """Returns how often this delivery of a statement has had the same row without a key."""
        last, counts = self._statements.get(partition, (None, Counter[bytes]()))
        is_continued = last is not None and change.position and last.position == change.position
        if not (last and is_continued and change.sent_at_ms - last.sent_at_ms < _MAX_PAUSE_MS):
            counts = Counter()
        counts[change.digest] += 1
        self._statements[partition] = change, counts
        return counts[change.digest]
