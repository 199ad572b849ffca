"""An event log backed by Redis Streams, with one stream per partition.

Each event is an entry with the id ``<offset>-1``. A companion hash stores the partition's end
offset and last append time. A Lua script appends atomically, using compare-and-set on the end
offset to support concurrent writers. The script recognizes a repeated append by its first entry, so
retrying after a lost reply is safe.
"""

from __future__ import annotations

import threading
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from redis import exceptions

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound, Unavailable
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.frames import add_event, encode_frames, new_append_id, read_frame
from tondo.features.stream.log import (
    MIN_TIMESTAMP,
    AppendHold,
    EventLog,
    check_partition,
    check_partition_count,
    expired_offset_error,
    missing_event_error,
    partition_count_error,
)
from tondo.features.stream.redis.erasure import StreamErasure
from tondo.features.stream.redis.servers import RedisServers, check_durable
from tondo.features.stream.rows import PackedRow, pack_rows
from tondo.features.system.clock import Clock
from tondo.features.system.redis_replicas import count_replicas
from tondo.features.system.redis_server import FILES_NOT_REWRITTEN, PERMISSION_HINT, tls_hint

MAX_APPEND_BYTES = 256 << 20
"""The maximum total size of the rows in one append, in bytes."""

_READ_BATCH_SIZE = 1_000
_LOG_MISSING, _END_MISMATCH = -1, 0
_APPEND_SCRIPT = """
local known = redis.call('HMGET', KEYS[2], 'end', 'at', 'settled')
if not known[1] then return {-1} end
local start = tonumber(ARGV[1])
local count = (#ARGV - 3) / 2
if tonumber(known[1]) ~= start or known[3] ~= ARGV[3] then
  local id = string.format('%.0f-1', start)
  local there = redis.call('XRANGE', KEYS[1], id, id)[1]
  if there and there[2][2] == ARGV[4] then
    redis.call('HSET', KEYS[2], 'end', known[1]) -- WAIT only covers its own connection's writes
    return {1}
  end
  return {0, known[1], known[2], known[3]}
end
for n = 0, count - 1 do
  redis.call('XADD', KEYS[1], string.format('%.0f-1', start + n),
             'frame', ARGV[4 + 2 * n], 'row', ARGV[5 + 2 * n])
end
redis.call('HSET', KEYS[2], 'end', string.format('%.0f', start + count), 'at', ARGV[2])
return {1}
"""
_FENCE_SCRIPT = """
if redis.call('EXISTS', KEYS[1]) == 0 then return nil end
redis.call('PERSIST', KEYS[1]) -- lets a full Redis run the rest
redis.call('HINCRBY', KEYS[1], 'settled', 1)
return redis.call('HGET', KEYS[1], 'end')
"""
_CONNECTION_HINT = (
    "Check that the server at stream.redis_url is up, is not a replica, and has enough memory and "
    "disk space."
)


class _PartitionState(NamedTuple):
    """A partition's next offset, last append timestamp and fencing counter."""

    offset: int
    before: int
    settled: int


class RedisLog(EventLog):
    """An EventLog stored in Redis or Redis Cluster. Safe to share across threads and processes.

    ``name`` is the key prefix. ``timeout_s`` is the timeout per call, including one retry.
    ``password_file`` contains only the password.

    An append is durable once the server has synced it to disk (``appendonly yes``, ``appendfsync
    always``) and ``replicas`` replicas have received it, by default all that are connected. Raises
    Conflict if the log has a different partition count, or if ``must_fsync`` is set and the
    server's settings could lose data.

    An append that raises Unavailable may still have been committed, but never partially. Read from
    the previous end offset to check.
    """

    def __init__(
        self,
        url: str,
        name: str,
        partitions: int,
        clock: Clock,
        *,
        timeout_s: float = 10.0,
        replicas: int | None = None,
        must_fsync: bool = True,
        password_file: Path | None = None,
    ) -> None:
        check_partition_count(partitions)
        password = None if password_file is None else _read_password(password_file)
        self._name, self._replicas = name, replicas
        self._wait_ms = int(timeout_s * 400)
        with _translate_errors(name):
            self._servers = RedisServers(url, timeout_s, password)
            self._script = self._servers.any.register_script(_APPEND_SCRIPT)
            self._fence_script = self._servers.any.register_script(_FENCE_SCRIPT)
            self._erasure = StreamErasure(self._servers)
            if must_fsync:
                for server in self._servers.all():
                    check_durable(server, url)
            self._create_if_missing(partitions)
        self._clock = clock
        self._ends: list[_PartitionState | None] = [None] * partitions
        self._append_locks = [threading.Lock() for _ in range(partitions)]

    @property
    def partitions(self) -> int:
        return len(self._ends)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Durably appends rows in order and returns the next offset.

        Raises BadInput if their total size exceeds APPEND_BYTES.
        """
        packed_rows = pack_rows(rows)
        check_partition(partition, self.partitions)
        _check_size(packed_rows)
        with self._append_locks[partition], _translate_errors(self._name):
            return (
                self._append(partition, packed_rows)
                if packed_rows
                else self._fence_pending_appends(partition)
            )

    def read(self, partition: int, offset: int, limit: int) -> EventBatch:
        check_partition(partition, self.partitions)
        if offset < 0:
            raise expired_offset_error(offset, 0)
        events = EventBatch(offset)
        with _translate_errors(self._name):
            while len(events) < limit:
                count = min(_READ_BATCH_SIZE, limit - len(events))
                entries = self._read_entries(partition, events.end, count)
                for entry in entries:
                    self._add_entry(events, partition, entry)
                if len(entries) < count:
                    break
        return events

    def erase(self, offsets: Mapping[int, Collection[int]], hold: AppendHold = nullcontext) -> int:
        """Permanently erases these events' rows and returns the number newly erased.

        Redis temporarily needs enough memory for a second copy of a stream.
        """
        for partition in offsets:
            check_partition(partition, self.partitions)
        with _translate_errors(self._name):
            erased_count = sum(
                self._erasure.erase(
                    self._stream_key(partition), self._state(partition), event_offsets, hold
                )
                for partition, event_offsets in offsets.items()
            )
            self._erasure.finish([self._stream_key(p) for p in range(self.partitions)])
            return erased_count

    def remains(self) -> tuple[str, ...]:
        """Describes the replicas, backups and files that may still hold erased data."""
        copies = "Redis replicas and backups: erased data remains until they are overwritten"
        streams = [self._stream_key(partition) for partition in range(self.partitions)]
        with _translate_errors(self._name):
            is_rewrite_pending = self._erasure.pending_markers(streams)
        return (copies, FILES_NOT_REWRITTEN) if is_rewrite_pending else (copies,)

    def end(self, partition: int) -> int:
        check_partition(partition, self.partitions)
        with _translate_errors(self._name):
            return self._fetch_end(partition).offset

    def offset_at(self, partition: int, appended_at: int) -> int:
        check_partition(partition, self.partitions)
        with _translate_errors(self._name):
            end = self._fetch_end(partition)
            first_entries = self._fetch_first_entry(partition)
            if not first_entries or appended_at > end.before:
                return end.offset
            retained_offsets = range(_entry_offset(first_entries[0]), end.offset)
            return retained_offsets.start + bisect_left(
                retained_offsets,
                appended_at,
                key=lambda offset: self.read(partition, offset, 1).times[0],
            )

    def close(self) -> None:
        """Closes the Redis connections. They are reopened on next use."""
        self._servers.close()

    def _append(self, partition: int, rows: Sequence[PackedRow]) -> int:
        end = self._ends[partition] or self._fetch_end(partition)
        append_id = new_append_id()
        while True:
            self._ends[partition] = None  # unknown until the reply arrives
            now = max(self._clock.now(), end.before)
            status, *state = self._run_append_script(
                partition, end, now, encode_frames(rows, end.offset, now, append_id)
            )
            if status == _LOG_MISSING:
                raise self._missing_log_error()
            if status != _END_MISMATCH:
                self._ends[partition] = _PartitionState(end.offset + len(rows), now, end.settled)
                return end.offset + len(rows)
            end = _PartitionState(*map(int, state))

    def _fence_pending_appends(self, partition: int) -> int:
        """Fences off any in-flight appends and returns the end offset."""
        self._ends[partition] = None
        keys = [self._state(partition)]
        end = self._run_on_partition(
            partition, lambda redis: self._fence_script(keys=keys, client=redis)
        )
        if end is None:
            raise self._missing_log_error()
        return int(end)

    def _run_append_script(
        self, partition: int, end: _PartitionState, now: int, entries: Sequence[tuple[bytes, bytes]]
    ) -> list[Any]:
        """Runs the append script on the partition's server and returns its reply."""
        keys = [self._stream_key(partition), self._state(partition)]
        arguments: list[bytes | int] = [end.offset, now, end.settled]
        arguments += [part for entry in entries for part in entry]
        return list(
            self._run_on_partition(
                partition, lambda redis: self._execute_and_replicate(redis, keys, arguments)
            )
        )

    def _execute_and_replicate(
        self, redis: Any, keys: list[str], arguments: list[bytes | int]
    ) -> Any:
        """Runs the append script and waits for enough replicas to acknowledge it."""
        # The second attempt does not wait for a replica that has died. Repeating adds no event.
        for is_in_doubt in (False, True):
            required = self._replicas
            if required is None:
                required = count_replicas(redis, is_in_doubt=is_in_doubt)
            if not required:
                return self._script(keys=keys, args=arguments, client=redis)
            with redis.pipeline(transaction=False) as pipeline:
                # A retry may reach a new primary, which would not know the script by its digest.
                pipeline.eval(_APPEND_SCRIPT, len(keys), *keys, *arguments)
                pipeline.wait(required, self._wait_ms)
                reply, acks = pipeline.execute()
            if reply[0] != 1 or acks >= required:
                return reply
        raise Unavailable(
            f"an append to {self._name} reached {acks} replicas, but needs {required}",
            "Check the replicas. The events are in the log, but may be lost on failover.",
        )

    def _read_entries(self, partition: int, offset: int, limit: int) -> list[Any]:
        def fetch(redis: Any) -> Any:
            # A full Redis may refuse transactions. The end comes first, so that an append in
            # between does not look like a missing event.
            with redis.pipeline(transaction=False) as pipeline:
                pipeline.hget(self._state(partition), "end")
                pipeline.xrange(self._stream_key(partition), f"{offset}-1", "+", count=limit)
                return pipeline.execute()

        end, entries = self._run_on_partition(partition, fetch)
        if end is None:
            raise self._missing_log_error()
        if offset < (_entry_offset(entries[0]) if entries else int(end)):
            raise self._missing_offset_error(partition, offset, int(end))
        return list(entries)

    def _missing_offset_error(
        self, partition: int, offset: int, end: int
    ) -> NotFound | DamagedData:
        first_entries = self._fetch_first_entry(partition)
        first_offset = _entry_offset(first_entries[0]) if first_entries else end
        if offset < first_offset:
            return expired_offset_error(offset, first_offset)
        return missing_event_error(offset, "stream", self._stream_key(partition))

    def _add_entry(self, events: EventBatch, partition: int, entry: Any) -> None:
        offset = events.end
        location = f"event {offset} of {self._stream_key(partition)}"
        fields = entry[1] or {}
        row = fields.get(b"row", b"")
        frame = read_frame(fields.get(b"frame", b""), row, location)
        if frame.offset != offset:
            raise missing_event_error(offset, "stream", self._stream_key(partition))
        add_event(events, frame, row)

    def _fetch_end(self, partition: int) -> _PartitionState:
        state_key = self._state(partition)
        fields = self._run_on_partition(
            partition, lambda redis: redis.hmget(state_key, ["end", "at", "settled"])
        )
        if None in fields:
            raise self._missing_log_error()
        return _PartitionState(*(int(number) for number in fields if number is not None))

    def _create_if_missing(self, partitions: int) -> None:
        """Creates the log if it does not exist, writing the partition count last."""
        stored_count = self._servers.at(self._name, lambda redis: redis.get(self._name))
        if stored_count is None:
            for partition in range(partitions):
                self._run_on_partition(partition, partial(_init_partition, self._state(partition)))
            count_string = str(partitions)
            self._servers.at(self._name, lambda redis: redis.set(self._name, count_string, nx=True))
            stored_count = self._servers.at(self._name, lambda redis: redis.get(self._name))
        if stored_count != str(partitions).encode():
            raise partition_count_error(self._name, (stored_count or b"no").decode(), partitions)

    def _run_on_partition(self, partition: int, operation: Callable[[Any], Any]) -> Any:
        """Calls ``operation`` with a client for the Redis server that owns the partition."""
        return self._servers.at(self._stream_key(partition), operation)

    def _fetch_first_entry(self, partition: int) -> Any:
        """Fetches a partition's oldest stream entry, as a list with zero or one element."""
        stream = self._stream_key(partition)
        return self._run_on_partition(partition, lambda redis: redis.xrange(stream, count=1))

    def _stream_key(self, partition: int) -> str:
        # The braces are a hash tag, so Redis Cluster puts a partition's keys on one node.
        return f"{{{self._name}.{partition}}}"

    def _state(self, partition: int) -> str:
        return f"{{{self._name}.{partition}}}.end"

    def _missing_log_error(self) -> Unavailable:
        return Unavailable(
            f"the log {self._name} is no longer in Redis",
            "Restore the log from a backup. Redis was flushed or lost its data files.",
        )


@contextmanager
def _translate_errors(name: str) -> Iterator[None]:
    """Translates Redis errors into Tondo errors."""
    try:
        yield
    except exceptions.AuthenticationError as error:
        raise Unavailable(
            f"Redis authentication failed for log {name}: {error}",
            "Check the user and password in stream.redis_url and stream.redis_password_file.",
        ) from None
    except exceptions.ResponseError as error:
        if str(error).startswith("WRONGTYPE"):
            hint = "Choose another stream.log_prefix."
            raise Conflict(f"a key of the log {name} is used for something else", hint) from None
        is_denied = isinstance(error, exceptions.NoPermissionError)
        hint = PERMISSION_HINT if is_denied else _CONNECTION_HINT
        raise Unavailable(f"Redis cannot serve the log {name}: {error}", hint) from error
    except (exceptions.RedisError, exceptions.RedisClusterException) as error:
        hint = tls_hint(error) or _CONNECTION_HINT
        raise Unavailable(f"the log {name} is not responding: {error}", hint) from error


def _read_password(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError as error:
        raise Unavailable(
            f"the Redis password file {path} cannot be read: {error.strerror}",
            "Check stream.redis_password_file.",
        ) from error


def _init_partition(state_key: str, redis: Any) -> None:
    """Initializes a partition's state hash without overwriting existing fields."""
    for field, value in (("at", MIN_TIMESTAMP), ("settled", 0), ("end", 0)):
        redis.hsetnx(state_key, field, str(value))


def _check_size(rows: Sequence[PackedRow]) -> None:
    size = sum(len(payload) for payload, _ in rows)
    if size > MAX_APPEND_BYTES:
        raise BadInput(
            f"the rows total {size} bytes; the limit is {MAX_APPEND_BYTES} bytes per append",
            "Split the rows across several calls.",
        )


def _entry_offset(entry: Any) -> int:
    """Extracts the log offset from a stream entry's id."""
    return int(bytes(entry[0]).partition(b"-")[0])
