"""Maps entities to shards, and shards to Redis keys. All of this is part of the stored format."""

from __future__ import annotations

import functools
import itertools
import zlib
from collections import defaultdict
from collections.abc import Mapping

from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

from tondo.features.errors import BadInput
from tondo.features.online.redis.scripts import CELL_FIELD_PREFIX

SHARD_COUNT = 64
"""More shards would balance larger clusters, but every head write must update all of them."""
SHARDS = range(SHARD_COUNT)


def shard_of(key: bytes) -> int:
    """Returns the shard of an entity key."""
    return zlib.crc32(key) % SHARD_COUNT


def split_by_shard(batch: Mapping[bytes, bytes]) -> dict[int, list[bytes]]:
    """Groups encoded cells by shard, as alternating fields and values."""
    fields: dict[int, list[bytes]] = defaultdict(list)
    for name, cell in batch.items():
        fields[shard_of(name.removeprefix(CELL_FIELD_PREFIX))] += name, cell
    return fields


@functools.cache
def hash_tags() -> tuple[bytes, ...]:
    """Returns each shard's hash tag. Their slots are spread evenly, to balance the nodes."""
    tags: dict[int, bytes] = {}
    numbers = itertools.count()
    while len(tags) < SHARD_COUNT:
        tag = b"{%d}" % next(numbers)
        tags.setdefault(key_slot(tag) * SHARD_COUNT // REDIS_CLUSTER_HASH_SLOTS, tag)
    return tuple(tags[shard] for shard in SHARDS)


def key_prefixes(prefix: str) -> list[bytes]:
    """Returns the start of each shard's keys. Raises BadInput if the prefix has a hash tag."""
    if "{" in prefix:
        raise BadInput(
            f"the key prefix {prefix!r} would put all features on one node of the Redis Cluster",
            "Remove the braces from online.redis_prefix.",
        )
    return [b"%s:%s:" % (prefix.encode(), tag) for tag in hash_tags()]
