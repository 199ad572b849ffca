"""Buffers sampled predictions, with their exact feature values, for the prediction log.

The request thread only appends a serialized record to a bounded buffer, and a background thread
writes the buffer to the sink. No record is dropped: a request that finds the buffer full writes it,
and records that the sink rejects are written again. If neither makes room, the request is refused.
"""

from __future__ import annotations

import logging
import re
import threading
import zlib
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import orjson

from tondo.features.definitions.subject import Subject
from tondo.serving.errors import CannotLog
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import Recommendation, RespondingVersion
from tondo.serving.prediction_logs.records import (
    PredictionEntry,
    build_batch_origin,
    pack_batch,
    pack_entry,
    pack_selected_rows,
)
from tondo.serving.prediction_logs.spool import SpoolSink

_log = logging.getLogger("tondo.serving")
_HASH_RANGE = 1 << 32
_BATCH_SIZE = 8_192
CANNOT_WRITE_HINT = "Check the free space and the permissions of the folder run/ in Tondo's home."
LOG_PREFIX = "lake.predictions_"
_VARIANT_SUFFIX = re.compile(r"_v[0-9a-f]{8}$")


@dataclass(slots=True)
class _PackedEntry:
    """A serialized log entry with its model version and request schema.

    The entry does not reference the model, so the model can be evicted before it is written.
    """

    version: RespondingVersion
    plan: RequestShape
    rows: int
    packed: bytes


@dataclass(frozen=True, slots=True)
class LogCounts:
    """The numbers of written, dropped and buffered prediction log rows.

    Rows are dropped only if they still cannot be written when the log is closed. ``problem`` says
    why the last flush left rows in the buffer, or is empty.
    """

    written: int
    dropped: int
    waiting: int
    problem: str = ""


class NullPredictionLog:
    """A no-op prediction log, used when logging is disabled."""

    def record(self, entry: PredictionEntry) -> None:
        """Ignores the entry."""


class BufferedLog:
    """Buffers predictions and writes them in batches from a background thread.

    ``rate`` is the fraction of entities to log; sampling is deterministic by entity key.
    ``capacity`` is in rows of about 1 KB, and the default covers two seconds of peak traffic.
    During shutdown, ``writes_through`` flushes each record before its response is sent.
    ``excluded`` lists, by table, the entities that are being erased and must not be logged.
    ``check_room`` raises CannotLog while the sink is at a size limit.
    """

    def __init__(
        self,
        sink: SpoolSink,
        *,
        rate: float = 1.0,
        capacity: int = 200_000,
        check_room: Callable[[], None] | None = None,
    ) -> None:
        self._sink, self._check_room = sink, check_room
        self._sample_threshold = int(rate * _HASH_RANGE)
        self._capacity = capacity
        self._records: deque[_PackedEntry] = deque()
        self._write_lock = threading.Lock()
        self._stop_event = threading.Event()
        # This count changes in the threads that answer, the others only in the one that writes.
        self._count_lock = threading.Lock()
        self._accepted_rows = self._written_rows = self._dropped_rows = 0
        self._problem = ""
        self._thread: threading.Thread | None = None
        self.writes_through = False
        self.excluded: Mapping[str, Sequence[Subject]] = {}

    def record(self, entry: PredictionEntry) -> None:
        """Buffers a prediction if it is selected. Raises CannotLog if there is no room for it."""
        if self._sample_threshold < _HASH_RANGE and entry.requests:
            for each in entry.split():
                self.record(each)
            return
        if self._sample_threshold < _HASH_RANGE and not _is_sampled(entry, self._sample_threshold):
            return
        if self._check_room is not None:
            self._check_room()
        is_full = self._accepted_rows - self._written_rows >= self._capacity
        if is_full and (self._problem or self.flush().problem):
            raise CannotLog(
                f"the prediction log cannot be written: {self._problem}", CANNOT_WRITE_HINT
            )
        rows = len(entry.rows)
        try:
            if self.excluded and len(indexes := self._loggable_rows(entry)) < rows:
                if not indexes:
                    return
                rows, packed = len(indexes), pack_selected_rows(entry, indexes)
            else:
                packed = pack_entry(entry)
            record = _PackedEntry(entry.version, entry.plan, rows, packed)
        except Exception as error:
            _log.error("a prediction cannot be serialized for the log", exc_info=error)
            raise CannotLog("the prediction cannot be logged", "Run: tondo logs") from error
        with self._count_lock:
            self._accepted_rows += rows
        self._records.append(record)
        if self.writes_through:
            self.flush()

    def start(self, interval_s: float = 0.5) -> None:
        """Writes the buffer every ``interval_s`` seconds until ``close``."""
        self._thread = threading.Thread(
            target=self._run, args=(interval_s,), name="tondo:prediction-log", daemon=True
        )
        self._thread.start()

    def flush(self) -> LogCounts:
        """Writes all buffered records, or keeps them if that fails. Returns the total counts."""
        with self._write_lock:
            failed = (self._write(batch) for batch in self._drain_batches())
            error = next(filter(None, failed), None)
            if error is not None and not self._problem:
                _log.error("predictions cannot be logged, and wait in memory", exc_info=error)
            # The error's text could have a path, which callers must not see.
            self._problem = getattr(error, "strerror", "") or type(error).__name__ if error else ""
        return self.counts()

    def counts(self) -> LogCounts:
        """Returns the written, dropped and buffered row counts."""
        return LogCounts(
            self._written_rows, self._dropped_rows, self._buffered_rows(), self._problem
        )

    def close(self) -> LogCounts:
        """Stops the thread and writes the remaining records."""
        self._stop_event.set()
        if self._thread is not None:
            self._thread.join()
        if (counts := self.flush()).problem:
            _log.error("predictions dropped", extra={"rows": counts.waiting})
            self._records.clear()
            self._dropped_rows += counts.waiting
        return self.counts()

    def _loggable_rows(self, entry: PredictionEntry) -> list[int]:
        subjects = self.excluded.get(table_name(entry.version.family), ())
        return [i for i, row in enumerate(entry.rows) if not any(s.is_in(row) for s in subjects)]

    def _buffered_rows(self) -> int:
        return self._accepted_rows - self._written_rows - self._dropped_rows

    def _run(self, interval_s: float) -> None:
        while not self._stop_event.wait(interval_s):
            self.flush()

    def _drain_batches(self) -> Iterator[list[_PackedEntry]]:
        """Yields the buffered records in batches, deferring new arrivals to avoid tiny files."""
        pending_count = len(self._records)
        for start in range(0, pending_count, _BATCH_SIZE):
            yield [self._records.popleft() for _ in range(min(_BATCH_SIZE, pending_count - start))]

    def _write(self, pending_records: list[_PackedEntry]) -> Exception | None:
        """Writes records. Puts back those that fail, and returns their error."""
        failure = None
        for records in _group_by_model(pending_records):
            version, rows = records[0].version, sum(record.rows for record in records)
            try:
                origin = build_batch_origin(version, records[0].plan)
                payload = pack_batch(origin, (record.packed for record in records))
                self._sink.write(table_name(version.family), origin.columns, payload)
                self._written_rows += rows
            except Exception as error:
                self._records.extendleft(reversed(records))
                failure = error
        return failure


def table_name(family: str) -> str:
    """Returns the name of a model family's prediction table."""
    return LOG_PREFIX + "".join(c if c.isalnum() else "_" for c in family)


def base_table_name(name: str) -> str:
    """Returns a family's base prediction table, given the name of any of its variants."""
    return _VARIANT_SUFFIX.sub("", name)


def _group_by_model(records: list[_PackedEntry]) -> list[list[_PackedEntry]]:
    groups: dict[tuple[int, int], list[_PackedEntry]] = {}
    for record in records:
        groups.setdefault((id(record.version), id(record.plan)), []).append(record)
    return list(groups.values())


def _is_sampled(entry: PredictionEntry, threshold: int) -> bool:
    fields, rows = entry.plan.keys, entry.rows
    if type(scored := entry.scored) is Recommendation:  # by user, whatever items an arm chose
        fields, rows = tuple(key for key in fields if key.name != scored.item), rows[:1]
    if not fields:  # otherwise all requests would be logged, or none
        return zlib.crc32(entry.request_id.encode()) < threshold
    keys = [[row[key.name] for key in fields] for row in rows]
    return zlib.crc32(orjson.dumps(keys)) < threshold
