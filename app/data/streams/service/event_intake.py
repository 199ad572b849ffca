"""Appends events from HTTP requests and files to the event logs."""

from __future__ import annotations

import logging
import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, cast

from tondo.app.catalog.resources import StoredResource
from tondo.app.data.streams.results import AppendedEvents, PartitionAppend
from tondo.app.data.streams.service.append_gate import AppendGate
from tondo.app.data.streams.service.event_sources import check_no_topic, require_stream
from tondo.app.data.streams.service.processors import current_node_id, source_for_stream
from tondo.app.errors import Conflict, Unavailable
from tondo.app.governance.quotas import EventQuotas, IncomingData
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.other_nodes import sync_home
from tondo.app.installation.pending_erasures import PendingErasureCache
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND
from tondo.features.erasures.erased_keys import ErasureWatcher
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.reading.column import ConversionWarnings
from tondo.features.stream.intake import partition_log_rows
from tondo.features.stream.log import EventLog
from tondo.features.stream.push import SharedAppender, cast_events, parse_events
from tondo.serving.inputs.json_limits import check_json_size
from tondo.serving.logs import TRACEPARENT, CorrelationIds, log_as_json, request_context

_log = logging.getLogger("tondo.events")
_RETRY_HINT = "Resend the whole batch. Events are deduplicated by id."
EventRows = Sequence[Mapping[str, Any]]


@dataclass(slots=True, eq=False)
class _OpenLog:
    """An open event log with one appender per partition.

    ``users`` is a reference count. ``used`` is true if the log was used since the last idle check.
    """

    log: Any
    appenders: Sequence[SharedAppender]
    users: int = 0
    used: bool = True


@dataclass(slots=True)
class EventIntake:
    """Validates events and appends them to an installation's event logs. Thread-safe."""

    platform: Platform
    _logs: dict[tuple[str, int], _OpenLog] = field(default_factory=dict)
    _sources: dict[str, tuple[int, Source]] = field(default_factory=dict)
    _mutex: threading.Lock = field(default_factory=threading.Lock)
    _quotas: EventQuotas = field(init=False)
    _erasures: PendingErasureCache = field(init=False)
    _standing_erasures: ErasureWatcher | None = None
    _erasure_lock: threading.Lock = field(default_factory=threading.Lock)
    _closing_lock: threading.Lock = field(default_factory=threading.Lock)
    _replaced_topics: set[str] = field(default_factory=set)
    _gate: AppendGate = field(default_factory=AppendGate)

    def __post_init__(self) -> None:
        self._quotas = EventQuotas(self.platform)
        self._erasures = PendingErasureCache(self.platform.home)

    def push(self, source: str, body: bytes, lines: bool) -> AppendedEvents:
        """Validates and appends the events in a request body.

        Returns the event count and first offset for each partition. ``remarks`` explains how local
        times during a DST change were resolved.

        Raises NotFound for an unknown source, BadInput for a schema mismatch, or a quota error from
        ``EventQuotas.admit_batch``. In these cases nothing is appended. Raises Unavailable or
        Conflict if the log cannot be written.
        """
        with self.platform.catalog() as catalog:
            stored_source = catalog.get("Source", source)
            project = stored_source.resource.project
            quotas = self._quotas.for_project(catalog, project)
        definition = self._resolve_definition(stored_source)
        check_no_topic(definition)
        tolerance = self.platform.settings.lake.future_tolerance_s * SECOND
        check_json_size(body)
        events = parse_events(body, lines=lines)
        remarks = ConversionWarnings()
        rows = cast_events(definition, events, self.platform.clock.now() + tolerance, remarks)
        if (watcher := self._watch_erasures()) is not None:
            rows = watcher.erased_keys(definition).drop(rows)
        rows_by_partition = partition_log_rows(definition, rows, definition.partitions)
        with (
            self._quotas.admit_batch(project, quotas, IncomingData(len(events), len(body))),
            self._open_appenders(definition) as appenders,
        ):
            kept_rows = self._drop_pending_rows(definition, rows_by_partition)
            partition_appends = _append_partitions(appenders, kept_rows)
        dropped_count = len(events) - sum(map(len, kept_rows.values()))
        result: AppendedEvents = {
            "stream": str(definition.stream),
            "events": len(events) - dropped_count,
            "partitions": partition_appends,
        }
        result = with_findings(result, remarks.messages())
        if dropped_count:
            message = Finding(
                "rejected-rows",
                f"events dropped because their entity was erased: {dropped_count:,}",
                subject=definition.name,
            )
            result["dropped"] = dropped_count
            result = with_findings(result, [message])
            _log.warning("%s: %s", source, message)
        return result

    def append(self, source: str, partition: int, rows: EventRows) -> int:
        """Appends already validated rows, and returns the partition's new end offset."""
        with self._open_appenders(self._load_source(source)) as appenders:
            return appenders[partition].append(rows) + len(rows)

    def settled(self, source: str) -> int:
        """Returns the watermark (UTC µs) before which the event log is complete and durable."""
        definition, now = self._load_source(source), self.platform.clock.now()
        with self._open_appenders(definition) as appenders:
            for appender in appenders:
                appender.append([])  # waits for pending appends, which have earlier timestamps
        return now

    def erase(self, stream: str, partitions: int, offsets: Mapping[int, Collection[int]]) -> int:
        """Erases events from a log, delaying appends only for the last step.

        This runs in the only process that appends, so a crash cannot leave a writer on the old log.
        """
        with self._erasure_lock:
            log: Any = self.platform.event_log(stream, partitions)
            with closing(log):
                hold = partial(self._hold_appends, stream, partitions, getattr(log, "topic", None))
                return int(log.erase(offsets, hold))

    def wait_for_erasure(self) -> None:
        """Waits until no log is being rewritten."""
        with self._erasure_lock:
            pass

    def sync_erasures(self) -> None:
        """Waits for the appends that started before the latest erasure request."""
        sync_home(self.platform.home)
        for stream, _ in list(self._logs):
            with self._gate.closed(stream):
                pass

    @contextmanager
    def _hold_appends(self, stream: str, partitions: int, topic: str | None) -> Iterator[None]:
        with self._gate.closed(stream):
            with self._closing_lock:
                with self._mutex:
                    open_log = self._logs.pop((stream, partitions), None)
                if open_log is not None:
                    open_log.log.close()
            try:
                yield
                if topic is not None:
                    self._replaced_topics.add(topic)
            finally:
                self._quotas.reopen_logs()

    def _open_log(self, stream: str, partitions: int) -> EventLog:
        """Opens a log, unless a lagging Kafka broker names a topic that is being deleted."""
        log: Any = self.platform.event_log(stream, partitions)
        if getattr(log, "topic", None) in self._replaced_topics:
            log.close()
            raise Unavailable(
                f"an erasure replaced topic {log.topic}, but a Kafka broker still uses it",
                "Send the events again. If you recreated the topic, run: tondo restart",
            )
        return cast("EventLog", log)

    def _watch_erasures(self) -> ErasureWatcher | None:
        if self._standing_erasures is None and self.platform.has_lake:
            self._standing_erasures = ErasureWatcher(self.platform.lake())
        return self._standing_erasures

    def _drop_pending_rows(
        self, source: Source, rows_by_partition: Mapping[int, EventRows]
    ) -> Mapping[int, EventRows]:
        for subject in self._erasures.get().subjects_by_table().get(source.table, ()):
            rows_by_partition = {
                partition: kept_rows
                for partition, rows in rows_by_partition.items()
                if (kept_rows := [row for row in rows if not subject.is_in(row)])
            }
        return rows_by_partition

    def let_go(self) -> None:
        """Closes logs unused since the last call, so that other processes can append to them."""
        with self._closing_lock:
            for open_log in self._take_idle_logs():
                open_log.log.close()
        self._quotas.close_idle_meters()

    def _take_idle_logs(self) -> list[_OpenLog]:
        with self._mutex:
            idle_keys = [
                name
                for name, open_log in self._logs.items()
                if not (open_log.users or open_log.used)
            ]
            for open_log in self._logs.values():
                open_log.used = False
            return [self._logs.pop(name) for name in idle_keys]

    def _load_source(self, name: str) -> Source:
        """Returns a source's current definition, including its schema."""
        with self.platform.catalog() as catalog:
            stored_source = catalog.get("Source", name)
        return self._resolve_definition(stored_source)

    def _resolve_definition(self, stored_source: StoredResource) -> Source:
        name = stored_source.resource.name
        version, source = self._sources.get(name, (0, None))
        if source is None or version != stored_source.version:
            library = self.platform.library()
            source = library.source(name)
            require_stream(source)
            source_for_stream(library, str(source.stream))
            if source.schema is not None:  # otherwise its table may still be created
                self._sources[name] = (stored_source.version, source)
        return source

    @contextmanager
    def _open_appenders(self, source: Source) -> Iterator[Sequence[SharedAppender]]:
        """Yields the appenders for a source's log, and holds the log open until the block exits."""
        self.platform.require_primary()
        with self._gate.appending(str(source.stream)), self._use_log(source) as appenders:
            yield appenders

    @contextmanager
    def _use_log(self, source: Source) -> Iterator[Sequence[SharedAppender]]:
        timeout_s = self.platform.settings.stream.log_timeout_s
        if not self._mutex.acquire(timeout=timeout_s):
            raise Unavailable(
                "the event logs are not responding; no events were appended",
                "Send the events again.",
            )
        try:
            log_key = (str(source.stream), source.partitions)
            open_log = self._logs.get(log_key)
            if open_log is None:
                log = self._open_log(*log_key)
                appenders = [SharedAppender(log, p, timeout_s) for p in range(source.partitions)]
                open_log = self._logs[log_key] = _OpenLog(log, appenders)
            open_log.users += 1
        finally:
            self._mutex.release()
        try:
            yield open_log.appenders
        finally:
            with self._mutex:
                open_log.users -= 1
                open_log.used = True


class EventWriter(EventIntake):
    """The actor that receives events from all serving replicas.

    It closes logs that are idle, so that other processes can append to them.
    """

    def __init__(self, home: str, idle_s: float = 1.0) -> None:
        log_as_json(logging.getLogger("tondo"))
        super().__init__(platform_at(Path(home)))
        self._traces = self.platform.traces()
        self._idle_s = idle_s
        with suppress(Unavailable):  # opening the lake is too slow for the first request
            self._watch_erasures()
        threading.Thread(target=self._close_idle_logs, daemon=True).start()

    def push(
        self, source: str, body: bytes, lines: bool, ids: CorrelationIds = MappingProxyType({})
    ) -> AppendedEvents:
        """Appends a request's events. ``ids`` provides the logging and trace context."""
        with request_context(ids):
            if self._traces is None or "traceparent" not in ids:
                return super().push(source, body, lines)
            from tondo.app.data.streams.service.workers import trace_events

            with self._traces.span("append", {"tondo.source": source}, ids["traceparent"]):
                result = super().push(source, body, lines)
                trace_events(result, TRACEPARENT.get())
            return result

    def node(self) -> str:
        """Returns the id of the node that this actor runs on."""
        return current_node_id()

    def _close_idle_logs(self) -> None:
        timer = threading.Event()
        while not timer.wait(self._idle_s):
            try:
                self.let_go()
            except Exception as error:
                _log.error("failed to close an idle event log", exc_info=error)


def _append_partitions(
    appenders: Sequence[SharedAppender], rows_by_partition: Mapping[int, EventRows]
) -> list[PartitionAppend]:
    partition_appends: list[PartitionAppend] = []
    for partition, rows in rows_by_partition.items():
        try:
            offset = appenders[partition].append(rows)
        except (Conflict, Unavailable) as error:
            if partition_appends:
                raise Unavailable(
                    f"{error.what}; some of the events were appended", _RETRY_HINT
                ) from None
            raise Unavailable(error.what, error.hint) from None
        partition_appends.append({"partition": partition, "offset": offset, "events": len(rows)})
    return partition_appends
