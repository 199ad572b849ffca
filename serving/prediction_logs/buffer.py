"""Buffers sampled predictions, with their exact feature values, for the prediction log.

The request thread only appends a serialized record to a bounded buffer, and a background thread
writes the buffer to the sink. If the buffer is full or the sink fails, records are dropped and
counted, so logging never delays a response.
"""

from __future__ import annotations

import logging
import re
import threading
import zlib
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import orjson

from tondo.features.definitions.subject import Subject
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
    """The numbers of written, dropped and buffered prediction log rows."""

    written: int
    dropped: int
    waiting: int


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
    """

    def __init__(self, sink: SpoolSink, *, rate: float = 1.0, capacity: int = 200_000) -> None:
        self._sink = sink
        self._sample_threshold = int(rate * _HASH_RANGE)
        self._capacity = capacity
        self._records: deque[_PackedEntry] = deque()
        self._write_lock = threading.Lock()
        self._stop_event = threading.Event()
        # These counts change in the threads that answer, the others only in the one that writes.
        self._count_lock = threading.Lock()
        self._accepted_rows = self._rejected_rows = 0
        self._reason: Exception | None = None
        self._written_rows = self._failed_rows = self._reported_rejections = 0
        self._thread: threading.Thread | None = None
        self.writes_through = False
        self.excluded: Mapping[str, Sequence[Subject]] = {}

    def record(self, entry: PredictionEntry) -> None:
        """Buffers a prediction, or counts it as dropped if the buffer is full."""
        if self._sample_threshold < _HASH_RANGE and entry.requests:
            for each in entry.split():
                self.record(each)
            return
        if self._sample_threshold < _HASH_RANGE and not _is_sampled(entry, self._sample_threshold):
            return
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
            self._count_dropped(rows, error)
            return
        with self._count_lock:
            has_room = self._buffered_rows() < self._capacity
            self._accepted_rows += rows if has_room else 0
        if has_room:
            self._records.append(record)
        else:
            self._count_dropped(rows, BufferError(f"the buffer is full ({self._capacity} rows)"))
        if self.writes_through:
            self.flush()

    def start(self, interval_s: float = 0.5) -> None:
        """Writes the buffer every ``interval_s`` seconds until ``close``."""
        self._thread = threading.Thread(
            target=self._run, args=(interval_s,), name="tondo:prediction-log", daemon=True
        )
        self._thread.start()

    def flush(self) -> LogCounts:
        """Writes all buffered records and returns the cumulative row counts."""
        with self._write_lock:
            for batch in self._drain_batches():
                self._write(batch)
            self._log_dropped()
        return self.counts()

    def counts(self) -> LogCounts:
        """Returns the written, dropped and buffered row counts."""
        return LogCounts(
            self._written_rows, self._failed_rows + self._rejected_rows, self._buffered_rows()
        )

    def close(self) -> LogCounts:
        """Stops the thread and writes the remaining records."""
        self._stop_event.set()
        if self._thread is not None:
            self._thread.join()
        return self.flush()

    def _loggable_rows(self, entry: PredictionEntry) -> list[int]:
        subjects = self.excluded.get(table_name(entry.version.family), ())
        return [i for i, row in enumerate(entry.rows) if not any(s.is_in(row) for s in subjects)]

    def _buffered_rows(self) -> int:
        return self._accepted_rows - self._written_rows - self._failed_rows

    def _count_dropped(self, rows: int, reason: Exception) -> None:
        with self._count_lock:
            self._rejected_rows += rows
            self._reason = reason

    def _log_dropped(self) -> None:
        """Logs the number of dropped rows once per flush, to avoid flooding the log."""
        rejected_rows = self._rejected_rows
        if rejected_rows > self._reported_rejections:
            rows = rejected_rows - self._reported_rejections
            _log.error("predictions dropped", exc_info=self._reason, extra={"rows": rows})
            self._reported_rejections = rejected_rows

    def _run(self, interval_s: float) -> None:
        while not self._stop_event.wait(interval_s):
            self.flush()

    def _drain_batches(self) -> Iterator[list[_PackedEntry]]:
        """Yields the buffered records in batches, deferring new arrivals to avoid tiny files."""
        pending_count = len(self._records)
        for start in range(0, pending_count, _BATCH_SIZE):
            yield [self._records.popleft() for _ in range(min(_BATCH_SIZE, pending_count - start))]

    def _write(self, pending_records: list[_PackedEntry]) -> None:
        for records in _group_by_model(pending_records):
            version, rows = records[0].version, sum(record.rows for record in records)
            try:
                origin = build_batch_origin(version, records[0].plan)
                payload = pack_batch(origin, (record.packed for record in records))
                self._sink.write(table_name(version.family), origin.columns, payload)
                self._written_rows += rows
            except Exception as error:
                self._failed_rows += rows
                _log.error("predictions dropped", exc_info=error, extra={"rows": rows})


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
