"""Benchmarks a stream worker on one core, with five aggregations over a 24-hour window.

``json`` processes JSON events from the log into the online store and the checkpoint. ``topic`` adds
a second process that copies prefetched JSON or Avro Kafka messages into the log. ``arrow`` starts
from columnar data, skipping the log and parsing. ``freshness`` is the delay from an event's
scheduled time until it is readable, at half the target rate.

Uses Kafka if TONDO_STREAM_LOG=kafka, and the embedded log otherwise. All other data is stored in a
temporary folder.
"""

from __future__ import annotations

import gc
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any
from uuid import uuid4

import numpy as np
import orjson
import pyarrow as pa

from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json, ResourceUsage, build_report, measure, resolve_size
from tondo.examples.bench.synthetic_payments import (
    SEED,
    SOURCE,
    TOPIC_SOURCE,
    VIEW,
    PaymentGenerator,
    Rows,
)
from tondo.examples.bench.synthetic_topic import MemoryTopicReader, PaymentsRegistry, encoders
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.backends import open_kafka_log
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.flush_throttle import JOIN_DELAY, FlushThrottle
from tondo.features.stream.generation import Generation, GenerationProgress, checkpoint_space
from tondo.features.stream.landing import BLOCK, GC_THRESHOLD
from tondo.features.stream.log import EventLog
from tondo.features.stream.processor import StreamProcessor
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.features.system.clock import SystemClock

EVENT_COUNT = 200_000
ENTITY_COUNT = 1_000
EVENTS_PER_S = 10_000
"""Events/s for the freshness measurement: half of a worker's target of 20,000."""
_BATCH_INTERVAL_S, _START_TIMEOUT_S = 0.02, 300
LogFactory = Callable[[], Any]


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the benchmark with ``size`` events. Raises BadInput for fewer than 1,000."""
    events = resolve_size(size, EVENT_COUNT, 1_000)
    payments = PaymentGenerator(SystemClock(), min(ENTITY_COUNT, events // 10))
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        root, pause_s = Path(folder), platform.settings.stream.flush_s / 2
        log_kind, log, open_log = stack.enter_context(_temporary_log(platform, root))
        worker = BenchWorker(root / "json", log, payments, pause_s)
        json_usage = worker.catch_up(payments.rows(events))
        topic_timings = {
            name: worker.follow(payments.rows(events), name, open_log).seconds
            for name in encoders()
        }
        delays_ms = worker.freshness(payments, min(events, 5 * EVENTS_PER_S))
        cell_bytes, state_bytes = worker.bytes_per_entity()
        worker.close()
        arrow_usage = _measure_arrow(root / "arrow", payments, events, pause_s)
        baseline_usage, avro_s = _measure_baseline(payments.rows(events)), topic_timings.get("avro")
    return build_report(
        "stream",
        seed=SEED,
        baseline="a loop over the same JSON with five running aggregates per entity, without "
        "windows, exact sums or storage",
        values={
            "log": log_kind,
            "events": events,
            "entities": payments.entities,
            "aggregations": len(VIEW.features),
            "events_per_s_json": round(events / json_usage.seconds),
            "events_per_cpu_s_json": round(events / json_usage.cpu_s),
            "events_per_s_topic": round(events / topic_timings["json"]),
            "events_per_s_arrow": round(events / arrow_usage.seconds),
            "events_per_cpu_s_arrow": round(events / arrow_usage.cpu_s),
            "freshness_p50_ms": round(float(np.percentile(delays_ms, 50)), 1),
            "freshness_p99_ms": round(float(np.percentile(delays_ms, 99)), 1),
            "freshness_events_per_s": EVENTS_PER_S,
            "state_bytes_per_key": state_bytes,
            "online_bytes_per_key": cell_bytes,
        },
        ratios={
            "topic_rate_vs_own_log": json_usage.seconds / topic_timings["json"],
            "avro_topic_rate_vs_own_log": avro_s and json_usage.seconds / avro_s,
            "json_time_vs_bare_loop": json_usage.seconds / baseline_usage.seconds,
            "arrow_time_vs_bare_loop": arrow_usage.seconds / baseline_usage.seconds,
        },
        packages=("numpy", "pyarrow", "lmdb"),
    )


@dataclass(frozen=True, slots=True)
class JoinedSourceData:
    """The lake and event log of a joined source."""

    lake: MemoryLake
    log: EventLog


class BenchWorker:
    """Drives one partition's stream processor the way its Ray actor does."""

    def __init__(
        self,
        folder: Path,
        log: EventLog,
        payments: PaymentGenerator,
        pause_s: float,
        view: FeatureView = VIEW,
        joined_source: JoinedSourceData | None = None,
    ) -> None:
        self._log, self._store = log, _create_store(folder / "online", payments.version(view))
        self._pause_s, self._gc_thresholds = pause_s, gc.get_threshold()
        gc.set_threshold(GC_THRESHOLD)
        self._checkpoint = Checkpoint(folder / "checkpoint")
        self._join_delay_us = 0 if joined_source is None else JOIN_DELAY
        self._processor = StreamProcessor(
            view.source, [view], 0, log=log, checkpoint=self._checkpoint, store=self._store,
            lake=MemoryLake() if joined_source is None else joined_source.lake,
            open_log=None if joined_source is None else lambda source: joined_source.log,
        )  # fmt: skip
        self.catch_up(payments.history())

    def catch_up(self, rows: Rows) -> ResourceUsage:
        """Appends rows, then measures the time until all are online."""
        for start in range(0, len(rows), BLOCK):
            self._log.append(0, rows[start : start + BLOCK])
        return measure(self._read_all)[1]

    def follow(self, rows: Rows, format: str, open_log: LogFactory) -> ResourceUsage:
        """Measures the time to process topic messages while a subprocess copies them to the log."""
        log: Any = self._log
        end, context = log.end(0) + len(rows), get_context("spawn")
        log.close()  # so that the other process can append
        start_barrier = context.Barrier(2, timeout=_START_TIMEOUT_S)
        copier = context.Process(
            target=_copy_topic_messages, args=(rows, format, open_log, start_barrier), daemon=True
        )
        copier.start()
        start_barrier.wait()

        def read() -> None:
            while self._processor.offset < end and not copier.exitcode:
                self._read_all()
                time.sleep(0.001)

        result = measure(read)[1]
        copier.join()
        if copier.exitcode:
            raise Unavailable("the topic copier process failed", "See the error above.")
        self._read_all()
        return result

    def freshness(self, payments: PaymentGenerator, events: int) -> list[float]:
        """Returns the delay (ms) until each batch is readable, under open-loop load."""
        batch_count = int(events / (EVENTS_PER_S * _BATCH_INTERVAL_S))
        rows = [payments.rows(int(EVENTS_PER_S * _BATCH_INTERVAL_S)) for _ in range(batch_count)]
        appended_batches: list[tuple[int, float]] = []

        def produce() -> None:
            start_time = time.perf_counter()
            for number, batch in enumerate(rows):
                scheduled_time = start_time + number * _BATCH_INTERVAL_S
                time.sleep(max(0.0, scheduled_time - time.perf_counter()))
                appended_batches.append((self._log.append(0, batch), scheduled_time))

        threading.Thread(target=produce, daemon=True).start()
        delays_ms, throttle = list[float](), FlushThrottle(self._pause_s / 2)
        while len(delays_ms) < batch_count:
            cutoff = SystemClock().now() - self._join_delay_us
            is_behind = self._processor.step(before=cutoff) > 0
            if not throttle.is_due(is_behind):
                continue
            self._processor.flush()
            now = time.perf_counter()
            pending_batches, offset = appended_batches[len(delays_ms) :], self._processor.offset
            delays_ms += [
                1_000 * (now - scheduled_time)
                for end, scheduled_time in pending_batches
                if end <= offset
            ]
            if not is_behind:
                time.sleep(self._pause_s)
        return delays_ms

    def bytes_per_entity(self) -> tuple[int, int]:
        """Returns the mean bytes per entity in the online store and in the checkpoint."""
        (version,) = self._store.versions(view_id(VIEW))
        states = dict(self._checkpoint.scan(checkpoint_space(version)))
        entities = self._store.read([(version.view, key) for key in states], SystemClock().now())
        cell_sizes = [len(cell) for entity in entities for cell in entity.heads if cell is not None]
        return sum(cell_sizes) // len(cell_sizes), sum(map(len, states.values())) // len(states)

    def close(self) -> None:
        """Releases the partition."""
        self._processor.close()
        gc.set_threshold(*self._gc_thresholds)

    def _read_all(self) -> None:
        is_behind, throttle = True, FlushThrottle(self._pause_s / 2)
        while is_behind:
            is_behind = self._processor.step() > 0
            if throttle.is_due(is_behind):
                self._processor.flush()


def _copy_topic_messages(
    rows: Rows, format: str, open_log: LogFactory, start_barrier: Barrier
) -> None:
    """Encodes rows as topic messages and copies them to the log, like TopicCopier."""
    messages, log = MemoryTopicReader(rows, encoders()[format]), open_log()
    convert = MessageConverter(TOPIC_SOURCE, decoder(PaymentsRegistry()))
    convert(MemoryTopicReader(rows[:1], encoders()[format]).read(1, 0))  # triggers lazy imports
    log.append(0, rows[:1])  # hides the position of an earlier run
    history = TopicHistory(TOPIC_SOURCE, 0, MemoryLake(), SystemClock())
    gc.set_threshold(GC_THRESHOLD)
    with closing(TopicFeed(log, 0, messages, convert, history)) as feed:
        feed.settle()  # indexes the existing log, which a copier does only when it starts
        start_barrier.wait()
        while messages.rest:
            feed.step()


def _measure_arrow(
    folder: Path, payments: PaymentGenerator, events: int, pause_s: float
) -> ResourceUsage:
    """Times the processing of Arrow blocks into the online store and the checkpoint."""
    version, algebra = payments.version(), ViewAlgebra(VIEW)
    store = _create_store(folder / "online", version)
    with Checkpoint(folder / "checkpoint") as checkpoint:
        generation = Generation(GenerationProgress(version, None, version.cut), algebra, checkpoint)

        def process_blocks(blocks: list[pa.Table], start: int) -> None:
            throttle, last_offset = FlushThrottle(pause_s / 2), start + len(blocks) - 1
            for offset, block in enumerate(blocks, start):
                generation.add(tile_updates(algebra, block), block)
                if not throttle.is_due(is_behind=offset < last_offset):
                    continue
                cells, changes = generation.settled()
                store.write_head(version, 0, cells, generation.head(offset))
                checkpoint.save(offset, changes)
                generation.mark_saved()

        history = _to_arrow_blocks(payments.history())
        process_blocks(history, 1)
        blocks = _to_arrow_blocks(payments.rows(events))
        return measure(lambda: process_blocks(blocks, len(history) + 1))[1]


def _to_arrow_blocks(rows: Rows) -> list[pa.Table]:
    """Converts rows to Arrow tables of the stream worker's block size."""
    now = SystemClock().now()
    table = events_table(SOURCE, [row | {"known": now} for row in rows])
    return [table.slice(start, BLOCK) for start in range(0, table.num_rows, BLOCK)]


def _measure_baseline(rows: Rows) -> ResourceUsage:
    """Times the baseline: a plain loop with five running aggregates per card."""
    messages = [orjson.dumps(row) for row in rows]
    totals_by_card: dict[str, tuple[int, float, float, float, float]] = {}

    def aggregate() -> None:
        for message in messages:
            row = orjson.loads(message)
            amount = row["amount"]
            count, sum_, _, max_amount, _ = totals_by_card.get(
                row["card"], (0, 0.0, 0.0, amount, amount)
            )
            count, sum_ = count + 1, sum_ + amount
            totals_by_card[row["card"]] = count, sum_, sum_ / count, max(max_amount, amount), amount

    return measure(aggregate)[1]


def _create_store(folder: Path, version: Version) -> LmdbStore:
    store = LmdbStore(folder)
    store.write_tail(version, [])
    store.publish(version)
    return store


@contextmanager
def _temporary_log(platform: Platform, root: Path) -> Iterator[tuple[str, EventLog, LogFactory]]:
    """Opens a temporary single-partition log and yields (description, log, log factory)."""
    settings = platform.settings.stream
    if settings.log != "kafka":
        open_log: LogFactory = partial(EmbeddedLog, root / "log", 1, SystemClock())
        with open_log() as log:
            yield "embedded (for Kafka: TONDO_STREAM_LOG=kafka)", log, open_log
        return
    stream = f"bench-{uuid4().hex[:12]}"
    open_log = partial(open_kafka_log, settings, stream, 1, SystemClock(), root)
    kafka: Any = open_log()
    try:
        yield "kafka", kafka, open_log
    finally:
        kafka.remove()
