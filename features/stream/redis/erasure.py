"""Erases events from a Redis Stream by replacing the stream with a scrubbed copy.

Redis retains a deleted entry, in memory and on disk, until its neighbors are deleted too. The
stream is therefore copied without the erased rows, and the copy is renamed atomically. A marker key
remains until Redis has also rewritten its persistence files.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import batched
from typing import Any

from redis import OutOfMemoryError

from tondo.features.errors import Conflict
from tondo.features.stream.frames import (
    EventFrame,
    new_append_id,
    read_frame,
    reencode_frames,
    tombstone_frame,
)
from tondo.features.stream.log import AppendHold
from tondo.features.stream.redis.servers import RedisServers
from tondo.features.system.redis_server import rewrite_persistence_files

_BATCH_SIZE = 1_000
_SWAP_SCRIPT = """
local known = redis.call('HMGET', KEYS[2], 'end', 'settled')
if known[1] ~= ARGV[1] or known[2] ~= ARGV[2] then return 0 end
redis.call('PERSIST', KEYS[1]) -- lets a full Redis run the rest
redis.call('SET', KEYS[4], '1')
if redis.call('EXISTS', KEYS[3]) == 1 then redis.call('RENAME', KEYS[3], KEYS[1]) end
return 1
"""


class StreamErasure:
    """Erases events from a log's Redis Streams. Errors from redis-py propagate."""

    def __init__(self, servers: RedisServers) -> None:
        self._servers = servers
        self._swap_script = servers.any.register_script(_SWAP_SCRIPT)

    def erase(self, stream: str, state_key: str, offsets: Collection[int], hold: AppendHold) -> int:
        """Erases events from a stream and returns the number newly erased.

        Raises Conflict if another process appends inside ``hold``.
        """
        return self._servers.at(
            stream, lambda redis: self._erase_stream(redis, stream, state_key, offsets, hold)
        )

    def finish(self, streams: Sequence[str]) -> None:
        """Rewrites the Redis persistence files if any erasure still requires it."""
        if marker_keys := self.pending_markers(streams):
            are_rewritten = [rewrite_persistence_files(server) for server in self._servers.all()]
            if all(are_rewritten):
                for key in marker_keys:
                    self._run_command(key, "delete")

    def pending_markers(self, streams: Sequence[str]) -> list[str]:
        """Returns the marker keys of the streams whose erased rows may still be in files."""
        return [key for key in map(_marker_key, streams) if self._run_command(key, "exists")]

    def _run_command(self, key: str, command: str) -> Any:
        return self._servers.at(key, lambda redis: getattr(redis, command)(key))

    def _erase_stream(
        self, redis: Any, stream: str, state_key: str, offsets: Collection[int], hold: AppendHold
    ) -> int:
        copy_key = f"{stream}.copy"
        redis.delete(copy_key)
        offsets_to_erase = _unerased_offsets(redis, stream, offsets)
        if not offsets_to_erase:
            return 0
        self._copied(redis, stream, copy_key, offsets_to_erase)
        with hold():
            expected_state = redis.hmget(state_key, ["end", "settled"])
            self._copied(redis, stream, copy_key, offsets_to_erase)
            keys = [stream, state_key, copy_key, _marker_key(stream)]
            if not self._swap_script(keys=keys, args=expected_state, client=redis):
                redis.delete(copy_key)
                raise Conflict(
                    f"another process appended to stream {stream} during the erasure",
                    "Stop all writers and try again.",
                )
        return len(offsets_to_erase)

    def _copied(
        self, redis: Any, stream: str, copy_key: str, offsets_to_erase: Collection[int]
    ) -> None:
        """Copies the entries that are not in the copy yet."""
        for entries in _read_batches(redis, stream, redis.xrevrange(copy_key, count=1)):
            with redis.pipeline(transaction=False) as pipe:
                for entry in entries:
                    frame, row = _decode_entry(stream, entry)
                    fields: dict[Any, Any] = entry[1]
                    if frame.offset in offsets_to_erase:
                        ((tombstone, row),) = reencode_frames(
                            [tombstone_frame(frame)], new_append_id()
                        )
                        fields = {b"frame": tombstone, b"row": row}
                    pipe.xadd(copy_key, fields, id=entry[0])
                try:
                    pipe.execute()
                except OutOfMemoryError:
                    redis.delete(copy_key)  # otherwise it would keep Redis full
                    raise


def _unerased_offsets(redis: Any, stream: str, offsets: Collection[int]) -> set[int]:
    """Returns the offsets that exist and are not yet erased."""
    candidates = sorted({offset for offset in offsets if offset >= 0})
    live_offsets = set()
    for chunk in batched(candidates, _BATCH_SIZE, strict=False):
        with redis.pipeline(transaction=False) as pipe:
            for offset in chunk:
                pipe.xrange(stream, f"{offset}-1", f"{offset}-1")
            responses = pipe.execute()
        for offset, entries in zip(chunk, responses, strict=True):
            if entries and not _decode_entry(stream, entries[0])[0].erased:
                live_offsets.add(offset)
    return live_offsets


def _read_batches(redis: Any, stream: str, entries: list[Any]) -> Iterator[list[Any]]:
    """Yields the entries after ``entries``, and stops once it has caught up with the writer."""
    while True:
        start = b"-"
        if entries:
            offset, sequence = entries[-1][0].split(b"-")
            start = b"%s-%d" % (offset, int(sequence) + 1)  # exclusive ranges need Redis 6.2
        entries = redis.xrange(stream, start, "+", count=_BATCH_SIZE)
        yield entries
        if len(entries) < _BATCH_SIZE:
            return


def _marker_key(stream: str) -> str:
    return f"{stream}.erasing"


def _decode_entry(stream: str, entry: Any) -> tuple[EventFrame, bytes]:
    entry_id, fields = entry
    row = fields.get(b"row", b"")
    location = f"entry {entry_id.decode()} of {stream}"
    return read_frame(fields.get(b"frame", b""), row, location), row
