"""Ingests files through a stream's event log into the online store and the lake."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.data.features.results.loading import IngestResult
from tondo.app.data.streams import check_no_topic, describe_lagging_views, open_local_processors
from tondo.app.errors import BadInput
from tondo.app.governance.quotas import StorageQuota
from tondo.app.installation.actor_calls import ActorCaller, remote_call
from tondo.app.installation.actor_names import EVENT_WRITER_NAME, stream_actor_names
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.algebra.view import late_event_mask
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import SECOND
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.checks.load_review import (
    added_rows_reader,
    conflict_remark,
    find_conflicts,
)
from tondo.features.offline.ingest import (
    REASON_COLUMN,
    RULE_VIOLATION_PREFIX,
    IngestPlan,
    LoadReview,
    RowValidator,
    accept_load,
    dead_letter_name,
    iter_valid_batches,
    open_rows,
)
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.loading.known_rows import open_duplicate_checker
from tondo.features.offline.loading.open_schema import RequiredColumns
from tondo.features.online.function_use import event_functions
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows
from tondo.features.stream.classifier import OUTCOMES
from tondo.features.stream.log import EventLog
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.number_text import format_row_count


def ingest_stream(
    platform: Platform,
    source: Source,
    files: Sequence[Path],
    again: bool,
    on_progress: ProgressCallback,
    format: Format | None = None,
    required_columns: RequiredColumns | None = None,
    review: LoadReview = accept_load,
) -> IngestResult:
    """Appends files to the source's event log and waits until their rows are in the lake.

    The events are processed on the cluster if it is running, and in-process otherwise. Raises
    BadInput if the source has no stream, and Conflict if the quota is exceeded. Errors from
    ``review`` and ``append_files`` propagate.
    """
    from tondo.features.stream.intake import append_files

    if source.stream is None:
        raise BadInput(f"source {source.name!r} has no stream", "Remove --stream.")
    check_no_topic(source)
    lake, cluster = platform.lake(), platform.cluster()
    source, typed_files, skipped_columns = open_rows(lake, source, files, format, required_columns)
    folder = platform.home.log / str(source.stream) / "files"
    counts_before = _flush_and_count(platform, source)
    dead_letter_snapshot = _dead_letter_snapshot(lake, source)
    conflict_warnings = [*_conflict_warnings(lake, source, typed_files)]

    def admit(new_files: Sequence[TypedRows]) -> None:
        StorageQuota.for_resource(platform, "Source", source.name).check_files(new_files)
        if new_files:
            copies = tuple(replace(file, remarks=ConversionWarnings()) for file in new_files)
            remarks = tuple(conflict_warnings)
            plan = IngestPlan(source, copies, (), (), "", skipped_columns, remarks=remarks)
            _rehearse(platform, plan, review)

    with closing(_open_log(platform, source)) as log:
        writer: Any = log if cluster is None else ForwardedLog(log, platform, cluster, source.name)
        report = append_files(
            writer,
            source,
            typed_files,
            folder,
            erased=ErasedKeys.for_files(source, lake, typed_files),
            again=again,
            progress=on_progress,
            admit=admit,
        )
    on_progress("landing", 0, 0)
    counts_after = _flush_and_count(platform, source)
    counts = {outcome: counts_after[outcome] - counts_before[outcome] for outcome in OUTCOMES}
    violations = _count_rule_violations(lake, source, dead_letter_snapshot)
    has_table = source.table in lake.tables()
    result: IngestResult = {
        "table": source.table,
        "rows": counts["accepted"],
        "refused": counts["refused"],
        "malformed": counts["malformed"],
        "late": counts["late"],
        "duplicates": counts["duplicates"],
        "snapshot": lake.describe(source.table).snapshot if has_table else None,
        "nothingToDo": not report.rows,
        "skipped": list(report.skipped),
        "ignored": list(skipped_columns),
        "leftOut": dict(skipped_columns),
        "findings": [],
    }
    result = with_findings(result, [*report.remarks, *(conflict_warnings if report.rows else ())])
    if any(map(event_functions, platform.active_definitions(source.name).views_for_source(source))):
        result = with_findings(result, _wait_for_functions(platform, source))
    if report.erased:
        result["erased"] = report.erased
    if violations:
        result["brokenRules"] = violations
    return result


def _rehearse(platform: OfflineStores, plan: IngestPlan, review: LoadReview) -> None:
    """Reviews the files like a direct load, since nothing can be taken back from the log."""
    lake: Any = platform.lake()
    source, now = plan.source, platform.clock.now()
    tolerance = platform.settings.lake.future_tolerance_s * SECOND
    validator, late_counts = RowValidator.for_lake(lake, source, plan.todo, now, tolerance), []

    def on_time(rows: pa.Table) -> pa.Table:
        if source.available_at == APPENDED_AT_COLUMN:
            times = pa.repeat(pa.scalar(now, rows[APPENDED_AT_COLUMN].type), rows.num_rows)
            rows = rows.drop_columns(APPENDED_AT_COLUMN).append_column(APPENDED_AT_COLUMN, times)
        is_late = late_event_mask(rows, source)
        late_counts.append(int(is_late.sum()))
        return rows.filter(~is_late)

    lake.create(source_table_spec(source))
    with lake.writing(source.table):
        staged = [lake.stage(source.table, map(on_time, iter_valid_batches(plan, validator, None)))]
        try:
            report, late = plan.report(validator.counts), sum(late_counts)
            report = replace(report, rows=report.rows - late, late=late)
            review(validator.staged(plan, report, lake.pending(source.table, staged)))
        finally:
            lake.discard(source.table, staged)


def _conflict_warnings(lake: Lake, source: Source, files: Sequence[TypedRows]) -> Iterator[Finding]:
    """Yields warnings for rows that have the same event id but different values."""
    if not source.id_columns:
        return

    def read_rows(columns: Sequence[str] = ()) -> Iterator[pa.Table]:
        copies = (
            replace(file, remarks=ConversionWarnings()) for file in files
        )  # avoids duplicate warnings
        tables = (table for file in copies for table in file.tables())
        return (table.filter(table.column(source.event_time).is_valid()) for table in tables)

    conflicts = find_conflicts(read_rows, source, source.id_columns)
    yield from conflict_remark(conflicts, source.id_columns, "the first row in the log is used")
    if source.table in lake.tables() and not lake.describe(source.table).spec.missing_columns(
        source_table_spec(source)
    ):
        with open_duplicate_checker(lake, source) as stored_rows:
            count = sum(stored_rows.split(table)[1].num_rows for table in read_rows())
        if count:
            yield Finding(
                "conflicting-rows",
                f"the values of {format_row_count(count)} differ from the stored row with the "
                f"same {', '.join(source.id_columns)}. The stored rows take precedence",
                subject=source.name,
            )


def _dead_letter_snapshot(lake: Lake, source: Source) -> int | None:
    name = dead_letter_name(source)
    return lake.describe(name).snapshot if name in lake.tables() else None


def _count_rule_violations(lake: Lake, source: Source, since: int | None) -> dict[str, int]:
    """Counts dead letters per violated rule, considering only rows added after ``since``.

    ``since`` is a snapshot id of the dead-letter table.
    """
    latest_snapshot = _dead_letter_snapshot(lake, source)
    if latest_snapshot is None or source.expect is None or source.keeps_unexpected:
        return {}
    read_dead_letters = added_rows_reader(lake, dead_letter_name(source), since, latest_snapshot)
    reasons = (
        reason
        for rows in read_dead_letters([REASON_COLUMN])
        for reason in rows[REASON_COLUMN].to_pylist()
    )
    return dict(
        Counter(
            message.removeprefix(RULE_VIOLATION_PREFIX)
            for message in reasons
            if message.startswith(RULE_VIOLATION_PREFIX)
        )
    )


class ForwardedLog:
    """An event log proxy that reads directly and forwards appends to the cluster's writer."""

    def __init__(
        self, log: EventLog, platform: Installation, cluster: Cluster, source: str
    ) -> None:
        self._log, self._source = log, source
        self._actors = ActorCaller(platform, cluster, repeat=False)

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Durably appends rows in order, and returns the partition's new end offset.

        Raises Interrupted if the writer stops, which leaves open whether it appended the rows.
        """
        (end,) = self._actors.call_all([EVENT_WRITER_NAME], "append", self._source, partition, rows)
        return int(end)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)


def _flush_and_count(platform: Platform, source: Source) -> dict[str, int]:
    """Flushes the event log to the lake, and returns the total event counts by outcome."""
    cluster, stats = platform.cluster(), list[Mapping[str, Any]]()
    if cluster is None:
        for processor, end in open_local_processors(platform, source):
            processor.catch_up(end, 0, wait=False)
            processor.land()
            stats.append(processor.stats())
    else:
        with closing(_open_log(platform, source)) as log:
            end_offsets = [log.end(partition) for partition in range(source.partitions)]
        actors, workers = ActorCaller(platform, cluster), stream_actor_names(source)
        calls = [remote_call("catch_up", end, 0, wait=False) for end in end_offsets]
        stats = actors.call_each(dict(zip(workers, calls, strict=True)))
        actors.call_all(workers, "land")
    return {outcome: sum(each[outcome] for each in stats) for outcome in OUTCOMES}


def _wait_for_functions(platform: Platform, source: Source) -> list[Finding]:
    """Lets views with Python functions catch up, and returns a warning for each that has not."""
    cluster, stats = platform.cluster(), list[Mapping[str, Any]]()
    if cluster is None:
        hint = "It continues when you materialize it or start the platform"
        for processor, _ in open_local_processors(platform, source):
            processor.wait_for_functions()
            stats.append(processor.stats())
    else:
        hint, workers = "To see its progress, run: tondo status", stream_actor_names(source)
        stats = ActorCaller(platform, cluster).call_all(workers, "catch_up", 0, 0)
    causes = {lag["view"]: lag["cause"] for each in stats for lag in each.get("lagging_views", ())}
    messages = describe_lagging_views(platform, source.name, causes, "behind its stream")
    return [Finding("not-online", message, hint, subject=source.name) for message in messages]


def _open_log(platform: OnlineStores, source: Source) -> Any:
    return platform.event_log(str(source.stream), source.partitions)
