"""The named actor that runs the stream processor for one log partition.

A background thread periodically reads new events, flushes them to the online store and commits them
to the lake. Callers can also trigger these steps. If the actor dies, Ray restarts it from the
processor's checkpoint and retries interrupted calls. A second thread snapshots the checkpoint so
that another node can take over.
"""

from __future__ import annotations

import gc
import logging
import os
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import ray
from ray.util import metrics

from tondo.actors.detached import detached_actor, node_affinity
from tondo.actors.memory import keep_memory_low
from tondo.actors.online.feeding import FeedFactory, PlannedWait, format_error_line
from tondo.actors.online.topic_copier import CopierClient
from tondo.features.durations import FOREVER, SECOND
from tondo.features.errors import (
    Conflict,
    DamagedData,
    ErasureInProgress,
    Interrupted,
    NotFound,
    TondoError,
    Unavailable,
)
from tondo.features.online.provenance import Version
from tondo.features.stream.classifier import OUTCOMES
from tondo.features.stream.flush_throttle import JOIN_DELAY, FlushThrottle
from tondo.features.stream.landing import BLOCK, GC_THRESHOLD
from tondo.features.system.clock import Clock, SystemClock

if TYPE_CHECKING:
    from tondo.features.stream.function_heads.lifecycle import ViewLag
    from tondo.features.stream.processor import StreamProcessor
    from tondo.serving.tracing.tracer import RequestTracer

_MAX_PENDING_TRACES = 1_000
TracerFactory = Callable[[], "RequestTracer | None"]
_METRIC_TAG_KEYS = ("stream", "partition")
_STATUS_FIELDS = ("offset", "duplicates", "rejected_after_copy")
_MAX_RETRIES = 5
_WATERMARK_DELAY = _WATERMARK_INTERVAL = 10 * SECOND
_JOIN_TIMEOUT_S = 30.0
_FUNCTION_WAIT_S = 10.0
_MAX_VIEW_DELAY = 60 * SECOND
"""A view whose Python functions are further behind than this is reported as held back."""
_log = logging.getLogger("tondo.stream")
ProcessorFactory = Callable[[], "StreamProcessor"]


class TracedEvents:
    """Tracks traced events until they reach the online store.

    ``open_traces`` is called on first use. When the queue is full, the oldest entries are dropped.
    """

    def __init__(self, worker: str, open_traces: TracerFactory) -> None:
        self._worker = worker
        self._open_traces = open_traces
        self._traces: RequestTracer | None = None
        self._pending_spans: deque[tuple[int, str, int]] = deque(maxlen=_MAX_PENDING_TRACES)
        self._lock = threading.Lock()

    def follow(self, end: int, traceparent: str, now: int) -> None:
        """Tracks the events before offset ``end``, appended at ``now`` (UTC µs)."""
        self._traces = self._traces or self._open_traces()
        if self._traces is not None:
            self._pending_spans.append((end, traceparent, now))

    def end_spans_before(self, offset: int) -> None:
        """Ends the spans of events before ``offset``, which are now in the online store."""
        with self._lock:
            for _ in range(len(self._pending_spans)):
                entry = self._pending_spans.popleft()
                if entry[0] > offset:
                    self._pending_spans.append(entry)
                else:
                    self._end(*entry)

    def _end(self, end_offset: int, traceparent: str, appended_at: int) -> None:
        attributes: dict[str, str | int] = {
            "tondo.worker": self._worker,
            "tondo.offset": end_offset,
        }
        if self._traces is not None:
            with self._traces.span("online", attributes, traceparent, start=appended_at):
                pass


class StreamHealth:
    """Metrics for the stream worker named ``tondo:stream:<stream>:<partition>``.

    ``latest`` caches the current values, so status commands do not block on the worker.
    """

    def __init__(self, name: str, now: int) -> None:
        _, stream, partition = name.rsplit(":", 2)
        tags = {"stream": stream, "partition": partition}
        self._events = metrics.Counter(
            "tondo_stream_events_total",
            description="Events read from the log, by outcome.",
            tag_keys=("outcome", *_METRIC_TAG_KEYS),
        )
        self._events.set_default_tags(tags)
        descriptions = {
            "lag_seconds": "Maximum recent delay from the event log to the online store.",
            "backlog_events": "Events in the log that have not been read.",
            "behind_seconds": "Time since the worker last caught up with the log.",
            "quarantined_events": "Events quarantined because the worker could not process them.",
        }
        self._gauges = {
            name: metrics.Gauge(f"tondo_stream_{name}", description=text, tag_keys=_METRIC_TAG_KEYS)
            for name, text in descriptions.items()
        }
        for gauge in self._gauges.values():
            gauge.set_default_tags(tags)
        self._last_counts: dict[str, int] = {}
        self._caught_up_at = now
        self._view_lags: Sequence[tuple[ViewLag, int]] = ()  # with the time when each fell behind
        self.latest: dict[str, Any] = {"failing": "", "is_starting": True}
        self.latest |= dict.fromkeys([*descriptions, *_STATUS_FIELDS], 0)

    def begin(self, stats: Mapping[str, Any]) -> None:
        """Records the baseline for computing counter increments."""
        self._last_counts = {outcome: stats[outcome] for outcome in OUTCOMES}

    def record_flush(self, stats: Mapping[str, Any], now: int) -> None:
        """Updates the metrics after a flush at ``now`` (UTC µs)."""
        for outcome in OUTCOMES:
            delta = stats[outcome] - self._last_counts[outcome]
            if delta > 0:
                self._events.inc(delta, {"outcome": outcome})
        self.begin(stats)
        self._set_gauge("quarantined_events", stats["quarantined"])
        if stats["oldest"] is not None:
            self._set_gauge("lag_seconds", max(0.0, (now - stats["oldest"]) / SECOND))
        self.latest |= {name: stats[name] for name in _STATUS_FIELDS}
        since = {lag["view"]: at for lag, at in self._view_lags}
        self._view_lags = [
            (lag, max(since.get(lag["view"], now), lag["through"]))
            for lag in stats.get("lagging_views", ())
        ]

    def record_backlog(self, event_count: int, now: int, *, is_cut_off: bool = False) -> None:
        """Records the number of unread events as of ``now`` (UTC µs)."""
        if not (event_count or is_cut_off):
            self._caught_up_at = now
        view_backlog = max((lag["events"] for lag, _ in self._view_lags), default=0)
        self._set_gauge("backlog_events", event_count + view_backlog)

    def record_heartbeat(self, error: str | None, now: int) -> None:
        """Records a heartbeat. ``error`` is the error: empty if none, None if unknown."""
        caught_up_at = min([self._caught_up_at, *(since for _, since in self._view_lags)])
        self._set_gauge("behind_seconds", max(0.0, (now - caught_up_at) / SECOND))
        # Kept apart from the error, because a view may belong to another project.
        held_views = {
            lag["view"]: lag["cause"]
            for lag, since in self._view_lags
            if lag["is_failing"] or now - since > _MAX_VIEW_DELAY
        }
        self.latest |= {
            "failing": str(error or ""),
            "is_paused": isinstance(error, PlannedWait),
            "held_views": held_views,
            "is_starting": error is None,
        }

    def _set_gauge(self, name: str, value: float) -> None:
        self._gauges[name].set(value)
        self.latest[name] = value


class StreamWorker:
    """Runs a stream processor in a thread. A lock prevents calls from observing a partial step.

    Failed steps are logged, counted and retried. The processor is built on first use, and calls
    raise the build error until a build succeeds. ``open_feed`` is only used for sources that read a
    Kafka topic.
    """

    def __init__(
        self,
        name: str,
        build: ProcessorFactory,
        open_feed: FeedFactory,
        flush_s: float = 1.0,
        land_s: float = 60.0,
        snapshot_s: float = 300.0,
        clock: Clock | None = None,
        traces: TracerFactory = lambda: None,
    ) -> None:
        gc.set_threshold(GC_THRESHOLD)
        keep_memory_low()
        self._build_processor = build
        self._flush_interval_s, self._commit_interval_s, self._snapshot_interval_s = (
            flush_s,
            land_s,
            snapshot_s,
        )
        self._clock = clock or SystemClock()
        self._processor: StreamProcessor | None = None
        self._lock = threading.RLock()
        self._head_lock = threading.Lock()  # always acquired before _lock
        self._snapshot_lock = threading.Lock()
        self._snapshot = 0
        self._wake_event, self._stop_event = threading.Event(), threading.Event()
        self._failure_count, self._last_failure = 0, ""
        self._last_commit_at = time.monotonic()
        self._throttle = FlushThrottle(flush_s / 4)
        self._health = StreamHealth(name, self._clock.now())
        self._traced_events = TracedEvents(name, traces)
        self._topic_copier = CopierClient(name, open_feed)
        self._is_topic_disconnected = False
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._snapshot_thread = threading.Thread(
            target=self._copy_at_intervals, name=name, daemon=True
        )
        self._thread.start()
        self._snapshot_thread.start()

    def catch_up(self, offset: int, through: int, wait: bool = True) -> dict[str, Any]:
        """Blocks until events before ``offset`` are online. ``through`` is in UTC µs.

        Waits only briefly for views that call Python functions, and not at all without ``wait``.
        """
        with self._lock:
            processor = self._opened()
            processor.catch_up(offset, through, wait=False)
        if wait:
            processor.wait_for_functions(_FUNCTION_WAIT_S)
        with self._lock:
            return self._updated_stats(self._opened())

    def land(self) -> dict[str, int]:
        """Commits all appended events to the lake and returns the number of new rows."""
        with self._lock:
            return {"rows": self._land()}

    def settled(self) -> int:
        """Returns the topic's watermark (UTC µs): no earlier messages will be appended."""
        now = self._clock.now()
        self._ensure_open()
        self._call_copier("settle")
        return now

    def replay(self) -> dict[str, Any]:
        """Reprocesses dead letters with the current source and commits those that are valid."""
        self.refresh()
        return self._replay(0)

    def resume(self, start: str, dry_run: bool = False) -> list[str]:
        """Resumes consuming a stopped topic at ``start`` and returns the actions taken."""
        self._ensure_open()
        return list(self._call_copier("resume", start, dry_run))

    def refresh(self) -> None:
        """Commits events validated under the old definitions, then loads the new definitions."""
        with self._lock:
            self._attempt(self._land)
            self.reload()

    def start_head(self, version: Mapping[str, Any]) -> dict[str, Any]:
        """Populates the head of a feature view version, which is passed in serialized form.

        Reloads the definitions if the view is new. Events keep flowing while the version's event
        ids are indexed, and while its Python functions run.
        """
        target_version = Version(**version)
        while True:
            with self._head_lock:
                processor = self._try_start_head(target_version)
            if processor is not None and (stats := self._wait_for_head(processor, target_version)):
                return stats
            _log.info("%s: reopened while starting a head; retrying", self._thread.name)

    def stats(self) -> dict[str, Any]:
        """Returns the processor's statistics and the worker's status."""
        with self._lock:
            stats = {} if self._processor is None else self._processor.stats()
        return {
            **stats,
            "pid": os.getpid(),
            "node": self.node(),
            "snapshot": self._snapshot,
            "failures": self._failure_count,
            "last_failure": self._last_failure,
            "stepping": self._thread.is_alive(),
        }

    def health(self) -> dict[str, Any]:
        """Returns the partition's latest metrics without waiting for the current step."""
        return dict(self._health.latest)

    def follow(self, end: int, traceparent: str) -> None:
        """Traces newly appended events, up to offset ``end``, until they are online."""
        self._traced_events.follow(end, traceparent, self._clock.now())
        self._traced_events.end_spans_before(self._health.latest["offset"])

    def node(self) -> str:
        """Returns the ID of the Ray node that runs this worker."""
        return str(ray.get_runtime_context().get_node_id())

    def reload(self) -> None:
        """Reopens the processor with the current definitions."""
        with self._lock:
            self._release()
            self._opened()

    def wake(self) -> None:
        """Triggers a processing step immediately."""
        self._wake_event.set()

    def stop(self) -> None:
        """Releases the partition (see ``close``) and exits the actor permanently."""
        self.close()
        ray.actor.exit_actor()

    def close(self) -> None:
        """Finishes the current step, takes a final snapshot and releases the partition.

        Subsequent calls raise Interrupted.
        """
        self._stop_event.set()
        self._wake_event.set()
        self._topic_copier.close()
        for thread in (self._thread, self._snapshot_thread):
            thread.join(timeout=_JOIN_TIMEOUT_S)
        if self._processor is not None and self._processor.source.topic:
            self._attempt(self.land)  # a renamed source continues after what this one has copied
        self._attempt(self._copy)
        with self._head_lock:  # no index may still be written once the partition is released
            self._release()

    def _wait_for_head(self, processor: StreamProcessor, version: Version) -> dict[str, Any] | None:
        """Returns the processor's stats, or None if the processor was closed in the meantime."""
        try:
            processor.wait_for_head(version)
        except Unavailable:
            with self._lock:
                if processor is self._processor:
                    raise
        with self._lock:
            return self._updated_stats(processor) if processor is self._processor else None

    def _try_start_head(self, version: Version) -> StreamProcessor | None:
        """Returns the processor that has the head, or None if it was closed in the meantime."""
        with self._lock:
            try:
                draft = self._opened().draft_id_index(version)
            except NotFound:
                self.reload()
                draft = self._opened().draft_id_index(version)
            processor = self._opened()
        try:
            if draft is not None:
                draft.build()
            with self._lock:
                if processor is not self._processor:
                    return None
                processor.start_head(version, draft, wait=False)
                return processor
        except Unavailable, DamagedData:
            if processor is self._processor:
                raise
            return None  # the next processor may have deleted the draft's files
        finally:
            if draft is not None:
                draft.close()
            _release_thread_memory()

    def _release(self) -> None:
        with self._lock, self._snapshot_lock:
            if self._processor is not None:
                self._processor.close()
            self._processor = None

    def _ensure_open(self) -> None:
        with self._lock:
            self._opened()

    def _check_not_stopping(self) -> None:
        if self._stop_event.is_set():
            raise Interrupted(f"{self._thread.name} is moving to another node", "Try again.")

    def _call_copier(self, method: str, *arguments: Any) -> Any:
        try:
            return self._topic_copier.call(method, *arguments)
        except TondoError:
            self._check_not_stopping()  # the copier stops before the processor does
            raise

    def _opened(self) -> StreamProcessor:
        if self._processor is None:
            self._check_not_stopping()
            self._processor = self._build_processor()
            self._health.begin(self._processor.stats())
            self._topic_copier.follow(self._processor.source)
            _release_thread_memory()
        return self._processor

    def _run(self) -> None:
        while not self._stop_event.is_set():
            self._wake_event.clear()
            error_message = self._attempt(self._ensure_open)
            topic_problem = self._watch_topic()
            error_message = error_message or self._attempt(self._read_on)
            # The next read is due after half the flush interval, however long a commit takes. That
            # leaves the rest for reading and flushing.
            due_at = time.monotonic() + self._flush_interval_s / 2
            if time.monotonic() - self._last_commit_at >= self._commit_interval_s:
                error_message = self._attempt(self.land) or error_message
            self._health.record_heartbeat(error_message or topic_problem, self._clock.now())
            self._wake_event.wait(max(due_at - time.monotonic(), 0))

    def _watch_topic(self) -> str | None:
        """Publishes the topic's statistics and runs any pending dead letter replay.

        Returns an error message, an empty string if healthy, or None if the state is not yet known.
        """
        report = self._topic_copier.poll()
        topic_error: str | None = report.pop("failing", "")
        replay_from = report.pop("replay_from", None)
        self._is_topic_disconnected = topic_error != ""
        if report:
            self._health.latest["topic"] = report
        if replay_from is not None and not topic_error:
            return self._attempt(lambda: self._replay(replay_from))
        return topic_error

    def _replay(self, start_offset: int) -> dict[str, Any]:
        self.land()  # dead letters are replayed from the lake
        result = dict(self._call_copier("replay", start_offset))
        self.land()
        return result

    def _copy_at_intervals(self) -> None:
        while not self._stop_event.wait(self._snapshot_interval_s):
            self._attempt(self._copy)

    def _copy(self) -> None:
        """Snapshots the checkpoint without pausing event processing."""
        with self._snapshot_lock:
            if self._processor is not None:
                self._snapshot = self._processor.snapshot()

    def _attempt(self, step: Callable[[], object]) -> str:
        """Runs a step. Returns the error message, or an empty string on success."""
        try:
            step()
        except ErasureInProgress as error:
            return format_error_line(error)
        except Exception as error:
            if isinstance(error, Conflict | DamagedData):
                # Another worker owns the partition, or its file is corrupt: reopen it.
                self._release()
            message = "".join(traceback.format_exception_only(error)).strip()
            if message != self._last_failure:
                _log.error("%s: step failed", self._thread.name, exc_info=error)
            self._failure_count, self._last_failure = self._failure_count + 1, message
            return format_error_line(error)
        return ""

    def _read_on(self) -> None:
        """Processes the backlog with periodic flushes, releasing the lock between blocks."""
        is_behind = True
        while is_behind and not self._stop_event.is_set():
            with self._lock:
                processor, now = self._opened(), self._clock.now()
                is_behind = processor.step(before=self._before(processor, now)) > 0
                if self._throttle.is_due(is_behind):
                    is_current = not (is_behind or self._is_topic_disconnected)
                    processor.flush(self._idle_watermark(now) if is_current else None)
                    self._updated_stats(processor)
                backlog = processor.backlog() if is_behind else 0
                self._health.record_backlog(backlog, now, is_cut_off=self._is_topic_disconnected)

    def _before(self, processor: StreamProcessor, now: int) -> int:
        """Returns the cutoff (UTC µs) at which events are deferred to a later step."""
        return now - JOIN_DELAY if processor.waits_for_appends else FOREVER

    def _idle_watermark(self, now: int) -> int:
        """Returns the watermark for a worker that was caught up at ``now`` (UTC µs).

        The watermark distinguishes an idle source from a stopped worker. It lags ``now`` to allow
        for in-flight events, and is rounded down because every change causes a write.
        """
        return (now - _WATERMARK_DELAY) // _WATERMARK_INTERVAL * _WATERMARK_INTERVAL

    def _land(self) -> int:
        processor = self._opened()
        while processor.step(before=self._before(processor, self._clock.now())) >= BLOCK:
            processor.flush()
        self._last_commit_at = time.monotonic()
        rows = processor.land()
        self._updated_stats(processor)
        _release_thread_memory()
        return rows

    def _updated_stats(self, processor: StreamProcessor) -> dict[str, Any]:
        """Updates the metrics and returns the processor's stats."""
        stats = processor.stats()
        self._health.record_flush(stats, self._clock.now())
        self._traced_events.end_spans_before(stats["offset"])
        return stats


def _release_thread_memory() -> None:
    """Arrow keeps what a thread has freed for that thread, and Ray rotates calls among eight."""
    pa.default_memory_pool().release_unused()


def start_stream_worker(
    name: str,
    build: ProcessorFactory,
    open_feed: FeedFactory,
    *,
    intervals: Mapping[str, float],
    traces: TracerFactory,
    node: str,
    tied: bool,
) -> Any:
    """Starts a stream worker, or returns the existing actor. Ray always restarts it.

    The worker runs on ``node`` and fails over to another node unless ``tied`` is set. ``intervals``
    contains StreamWorker's interval arguments, in seconds.
    """
    return detached_actor(
        StreamWorker,
        name,
        max_task_retries=_MAX_RETRIES,
        max_concurrency=8,
        scheduling_strategy=node_affinity(node, soft=not tied),
    ).remote(name, build, open_feed, **intervals, traces=traces)
