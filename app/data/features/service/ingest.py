"""Ingestion and request parsing for the feature commands."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

import orjson

from tondo.app.data.features.results.loading import IngestResult
from tondo.app.data.features.service.large_work import ingest_files
from tondo.app.data.features.service.load_lock import project_ingest_lock, table_ingest_lock
from tondo.app.data.features.service.load_remarks import with_omissions
from tondo.app.data.features.service.online import land_stream, outdated_views, views_to_materialize
from tondo.app.data.features.service.shared_tables import other_column_readers
from tondo.app.data.features.service.stream_ingest import ingest_stream
from tondo.app.data.features.service.view_freshness import publish_load
from tondo.app.errors import BadInput
from tondo.app.governance.quotas import StorageQuota
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.times import parse_time
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import read_findings, with_findings
from tondo.features.language.expressions import fits_int64
from tondo.features.language.values import validate_value
from tondo.features.offline.checks.load_repeats import LoadRequest
from tondo.features.offline.checks.staged_load import Load, check_load
from tondo.features.offline.ingest import (
    ALL_TIME,
    IngestReport,
    LoadReview,
    RowValidator,
    StagedLoad,
    TimeRange,
    open_rows,
    replace_range,
)
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.metadata_cache import sharing_metadata
from tondo.features.offline.syncing import plan_sync
from tondo.features.offline.tables.lake_events import with_table_schema
from tondo.features.reading.format import Format
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.fields import compile_field
from tondo.serving.inputs.rows import FieldReader

if TYPE_CHECKING:
    from tondo.features.offline.tables.maintenance import MaintainedLake


class _LoadOptions(TypedDict):
    clock: Clock
    progress: ProgressCallback
    future_tolerance: int
    format: Format | None
    needed: Mapping[str, DType | None]


@sharing_metadata()  # its checks list the table's files several times
def ingest_source(
    platform: Platform,
    library: Library,
    name: str,
    files: Sequence[Path],
    *,
    span: TimeRange | None = None,
    stream: bool = False,
    again: bool = False,
    allow_duplicates: bool = False,
    sync: Sequence[str] = (),
    format: Format | None = None,
    findings: Sequence[Finding] = (),
    advance: ProgressCallback,
) -> IngestResult:
    """Loads files into a source's table, directly or through its event log (``stream``).

    ``span`` is an event time range to overwrite, and ``format`` holds the parsing options. If
    ``sync`` lists the file names, ``plan_sync`` chooses how to load them. In the result,
    ``toMaterialize`` lists the online views that lack the new rows. ``findings`` are those that the
    caller has made about the input.

    Raises FindingError for a proof or a project's error, and Conflict if the sync is ambiguous or
    the project's quota would be exceeded. Nothing is loaded then.
    """
    source = library.source(platform.resolve_name("Source", name))
    _reject_derived(source)
    if source.is_hybrid and not stream:
        raise BadInput(
            f"source {source.name!r} reads its history from {source.at} and cannot ingest files",
            "Add the rows with the tool that writes to that table"
            + ("." if source.topic else ", or send new events with --stream."),
        )
    required_columns = _required_columns(library, source)
    quota = StorageQuota.for_resource(platform, "Source", source.name)
    options: _LoadOptions = {
        "clock": platform.clock,
        "progress": advance,
        "future_tolerance": platform.settings.lake.future_tolerance_s * SECOND,
        "format": format,
        "needed": required_columns,
    }
    wait_for_erasures(platform.home, source.table)
    if span is not None:  # events that are only in the log would survive the replacement
        land_stream(platform, source)
    request = LoadRequest(span, stream, again, allow_duplicates, format or Format(), sync)
    review = _Review(platform, library, source, request, [*findings])
    with project_ingest_lock(quota), review.locks:
        consults_table = source.event_id or source.unique_columns or span or stream or sync
        if consults_table and source.has_lake_table:  # which it does while it reads its files
            review.lock_table()
        if stream:
            result = ingest_stream(
                platform, source, files, again, advance, format, required_columns, review
            )
            return review.complete(result)
        if sync and source.table in platform.tables():
            command = shlex.join(["tondo", "features", "ingest", source.name, *sync])
            action, sync_warnings, files = _prepare_sync(
                platform.lake(), platform.clock, library, source, files, command, options
            )
            span, again = ALL_TIME if action == "replace" else None, action == "update"
            review.request = replace(request, span=span, again=again)
            review.findings += sync_warnings
        if files:
            quota.check_ingest(source, files, span, again, format=format, needed=required_columns)
        report = _write_rows(platform, source, files, span, again, options, review)
    if report.rows or report.replaced:
        publish_load(platform, source, bypassed_stream=source.stream is not None)
    result = review.complete(_ingest_result(report, review.doubled))
    if sync:
        result["replacedAll"] = span == ALL_TIME
    views = [] if result["nothingToDo"] else views_to_materialize(platform, library, source)
    if sync or report.rows or report.replaced:
        views += outdated_views(platform, library, source)
    if views:
        result["toMaterialize"] = views
    return result


@dataclass(slots=True)
class _Review:
    """Checks a load before its commit, and keeps what it has found for the result."""

    platform: Platform
    library: Library
    source: Source
    request: LoadRequest
    findings: list[Finding]
    doubled: int = 0
    locks: ExitStack = field(default_factory=ExitStack)
    is_locked: bool = False

    def lock_table(self) -> None:
        """Keeps other loads out from the comparison with the stored rows until the commit."""
        if not self.is_locked:
            self.locks.enter_context(table_ingest_lock(self.platform.home, self.source))
            self.is_locked = True

    def __call__(self, staged: StagedLoad) -> None:
        self.lock_table()
        lake, library, source = self.platform.lake(), self.library, self.source
        views, report = library.views_of(source), staged.report
        load = Load(lake, library, with_table_schema(source, lake), views, staged, self.request)
        findings = check_load(load)
        is_change = (report.rows or report.replaced) and not self.request.stream
        if is_change and (names := _downstream_names(self.platform, library, source)):
            message = f"to update derived tables, run: tondo features derive {' '.join(names)}"
            findings.append(Finding("derive-next", message, subject=source.name))
        other_findings = read_findings(self.complete(_ingest_result(report)))
        stop_on_errors([*findings, *other_findings], "nothing was loaded")
        self.findings += findings
        self.doubled = load.repeats.stored.count

    def complete(self, result: IngestResult) -> IngestResult:
        return with_omissions(with_findings(result, self.findings))


def _reject_derived(source: Source) -> None:
    if source.derived is not None:
        inputs = ", ".join(each.name for each in source.inputs.values())
        raise BadInput(
            f"source {source.name!r} is derived, so rows cannot be loaded into it",
            f"Load its inputs ({inputs}), then run: tondo features derive {source.name}",
        )


def _write_rows(
    platform: MetadataAndLake,
    source: Source,
    files: Sequence[Path],
    span: tuple[int, int] | None,
    again: bool,
    options: _LoadOptions,
    review: LoadReview,
) -> IngestReport:
    lake = platform.lake()
    if not files:
        snapshot = lake.describe(source.table).snapshot
        return IngestReport(source.table, snapshot=snapshot, nothing_to_do=True)
    if span is None:
        return ingest_files(platform, source, files, again=again, review=review, **options)
    readers = other_column_readers(platform, source)
    return replace_range(lake, source, files, span, readers=readers, review=review, **options)


def _downstream_names(platform: MetadataStores, library: Library, source: Source) -> list[str]:
    """Returns the sources of the same project that are derived from this one."""
    names = [each.name for each in library.sources() if source in upstream_sources(each)]
    if not names:
        return []
    with platform.catalog() as catalog:
        projects = {each.name: each.project for each in catalog.resources("Source")}
    return [name for name in names if projects.get(name) == projects.get(source.name)]


def _prepare_sync(
    lake: MaintainedLake,
    clock: Clock,
    library: Library,
    source: Source,
    files: Sequence[Path],
    command: str,
    options: _LoadOptions,
) -> tuple[str, Sequence[Finding], Sequence[Path]]:
    """Returns the sync action for a source, its warnings and the files to load."""
    tolerance = options["future_tolerance"]
    typed_source, typed_files, _ = open_rows(
        lake, source, files, options["format"], options["needed"]
    )
    lake.create(source_table_spec(typed_source))
    validator = RowValidator.for_lake(lake, typed_source, typed_files, clock.now(), tolerance)
    plan = plan_sync(lake, validator, typed_files, command, has_keys=bool(library.views_of(source)))
    return plan.action, plan.remarks, () if plan.action == "nothing" else files


def _required_columns(library: Library, source: Source) -> dict[str, DType | None]:
    """Maps each column read by a source's views to its entity key type, or None if not a key."""
    views = library.views_of(source)
    columns: dict[str, DType | None] = {name: None for v in views for name in v.columns_read()}
    return columns | {
        k: t
        for v in views
        for k, t in zip(v.event_key_columns, v.entity.types, strict=True)
        if k in columns
    }


def read_request_rows(
    plan: ServicePlan, rows: Iterable[tuple[Mapping[str, Any], Mapping[str, Any]]], *, is_text: bool
) -> list[dict[str, Any]]:
    """Validates pairs of entity keys and request fields, or parses them from strings."""
    types = {
        "entity key": plan.key_columns,
        "request field": plan.request_columns | plan.optional_columns,
    }

    @cache
    def reader(kind: str, names: tuple[str, ...]) -> FieldReader:
        for name in names:
            if name not in types[kind]:
                hint = did_you_mean(name, types[kind], f"{kind}s")
                raise BadInput(f"{plan.name} has no {kind} {name!r}", hint)
        return FieldReader([compile_field(name, types[kind][name]) for name in names], kind)

    def read(kind: str, values: Mapping[str, Any]) -> dict[str, Any]:
        fields = reader(kind, tuple(values))
        if is_text:
            return {n: parse_typed_value(n, text, types[kind][n]) for n, text in values.items()}
        return fields.read({name: _to_json_value(value) for name, value in values.items()})

    return [read("entity key", keys) | read("request field", fields) for keys, fields in rows]


def _to_json_value(value: Any) -> Any:
    """Converts datetimes to ISO strings, and NumPy scalars to Python numbers."""
    if isinstance(value, datetime):
        return value.isoformat()
    return value.item() if hasattr(value, "item") else value


def _ingest_result(report: IngestReport, doubled: int = 0) -> IngestResult:
    result: IngestResult = {
        "table": report.table,
        "rows": report.rows,
        "known": report.known,
        "doubled": doubled,
        "replaced": report.replaced,
        "refused": report.refused,
        "malformed": report.malformed,
        "snapshot": report.snapshot,
        "nothingToDo": report.nothing_to_do,
        "skipped": list(report.skipped),
        "ignored": list(report.ignored),
        "leftOut": dict(report.left_out),
        "findings": [],
    }
    result = with_findings(result, report.remarks)
    if report.conflicting:
        result["conflicting"] = report.conflicting
    if report.late:
        result["late"] = report.late
    if report.erased:
        result["erased"] = report.erased
    if report.broken_rules:
        result["brokenRules"] = dict(report.broken_rules)
    return result


def parse_typed_value(name: str, text: str, dtype: str) -> Any:
    """Parses an entity key or request field from a string into its declared type.

    Lists are written in JSON: ``[0.5, 1]``.
    """
    try:
        if dtype.startswith("list<"):
            return validate_value(name, orjson.loads(text), dtype)
        return _PARSER_BY_DTYPE[dtype](text)
    except KeyError:
        raise BadInput(
            f"cannot pass {name} on the command line: type {dtype} is not supported"
        ) from None
    except ValueError:
        raise BadInput(f"{name}={text!r} is not of type {dtype}") from None


def _parse_bool(text: str) -> bool:
    if text.lower() in ("true", "false"):
        return text.lower() == "true"
    raise ValueError(text)


def _parse_int(text: str) -> int:
    number = int(text)
    if fits_int64(number):
        return number
    raise ValueError(text)


_PARSER_BY_DTYPE: Mapping[str, Callable[[str], Any]] = {
    "str": str,
    "int": _parse_int,
    "float": float,
    "bool": _parse_bool,
    "time": parse_time,
}
