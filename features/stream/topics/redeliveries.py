"""Recognizes the changes that Debezium sends again after a crash.

A change is identified by its position in the database's log and its content. A high-water mark
would lose changes, since PostgreSQL's positions follow the statements and not the commits.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Mapping
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tondo.features.stream.topics.conversion import KafkaMessage

CHANGE_FIELD = "__change"
"""The key under which a converted row has its change's id, until the feed has checked it."""
REMEMBERED_MESSAGES = 200_000
"""How far back a feed looks, over all its partitions."""
_POSITION_FIELDS = ("lsn", "file", "pos", "row", "ord", "scn", "change_lsn", "event_serial_no")
_ORIGIN_FIELDS = ("name", "db", "schema", "table", "collection", "ts_ms")


def change_id(message: Mapping[str, Any], key: bytes) -> bytes | None:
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
    return blake2b(ascii(identity).encode(), digest_size=16).digest()


class RecentChanges:
    """Remembers the offset at which each recent change first appeared in its partition.

    Nothing is stored. Once a topic turns out to have changes, its feed connects again and rereads
    the last ``lookback`` messages of each partition.
    """

    def __init__(self) -> None:
        self._offsets: dict[int, OrderedDict[bytes, int]] = defaultdict(OrderedDict)
        self._has_changes = False
        self.lookback = 0

    @property
    def needs_earlier_messages(self) -> bool:
        """Whether a change was checked although the messages before it had not been reread."""
        return self._has_changes and not self.lookback

    def restart(self, partition_count: int) -> None:
        """Forgets all changes, since offsets may have another meaning after a reconnect."""
        self._offsets.clear()
        self.lookback = self._has_changes * REMEMBERED_MESSAGES // max(partition_count, 1)

    def is_redelivered(self, change: bytes, message: KafkaMessage) -> bool:
        """Records a change, and returns whether an earlier message of the partition had it."""
        self._has_changes, offsets = True, self._offsets[message.partition]
        first_offset = offsets.setdefault(change, message.offset)
        if len(offsets) > self.lookback:
            offsets.popitem(last=False)
        return first_offset < message.offset
