"""Ingestion and request parsing for the feature commands."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

import orjson
import pyarrow.compute as pc

from tondo.app.data.results.loading import IngestResult
from tondo.app.data.service.large_work import ingest_files
from tondo.app.data.service.load_lock import project_ingest_lock, table_ingest_lock
from tondo.app.data.service.online import land_stream, outdated_views, views_to_materialize
from tondo.app.data.service.shared_tables import other_column_readers
from tondo.app.data.service.stream_ingest import ingest_stream
from tondo.app.data.service.syncing import plan_sync
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.quotas.service.storage import StorageQuota
from tondo.app.times import parse_time
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import SECOND
from tondo.features.language.expressions import fits_int64
from tondo.features.language.values import validate_value
from tondo.features.offline.column_history import missing_id_remarks, missing_value_remarks
from tondo.features.offline.comparison import overlap_remarks, reload_remarks
from tondo.features.offline.empty_facts import stale_value_remarks
from tondo.features.offline.ingest import (
    ALL_TIME,
    IngestReport,
    RowValidator,
    TimeRange,
    open_rows,
    range_conditions,
    replace_range,
)
from tondo.features.offline.lake import Condition, source_table_spec, with_table_schema
from tondo.features.offline.load_review import LoadReader, added_rows_reader, review_loaded_rows
from tondo.features.offline.stored_review import before_image_remarks
from tondo.features.offline.text_constants import rule_constant_remarks
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.fields import compile_field, read_fields

if TYPE_CHECKING:
    from tondo.features.offline.maintenance import MaintainedLake


class _LoadOptions(TypedDict):
    clock: Clock
    progress: ProgressCallback
    future_tolerance: int
    format: Format | None
    needed: Mapping[str, DType | None]


def resolve_feature_plan(platform: Platform, library: Library, refs: str) -> ServicePlan:
    """Resolves a service name or ``view:feature,…`` references to a plan."""
    return resolve(library, platform.resolve_features(refs))


def ingest_source(
    platform: Platform,
    library: Library,
    name: str,
    files: Sequence[Path],
    *,
    span: TimeRange | None = None,
    stream: bool = False,
    again: bool = False,
    sync: Sequence[str] = (),
    format: Format | None = None,
    advance: ProgressCallback,
) -> IngestResult:
    """Loads files into a source's table, directly or through its event log (``stream``).

    ``span`` is an event time range to overwrite, and ``format`` holds the parsing options. If
    ``sync`` lists the file names, ``plan_sync`` chooses how to load them. In the result,
    ``toMaterialize`` lists the online views that lack the new rows. Raises Conflict if the sync is
    ambiguous or the project's quota would be exceeded.
    """
    source = library.source(platform.resolve_name("Source", name))
    if source.derived is not None:
        inputs = ", ".join(each.name for each in source.inputs.values())
        raise BadInput(
            f"source {source.name!r} is derived, so rows cannot be loaded into it",
            f"Load its inputs ({inputs}), then run: tondo features derive {source.name}",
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
    with project_ingest_lock(quota):
        if stream:
            return ingest_stream(platform, source, files, again, advance, format, required_columns)
        sync_warnings: Sequence[str] = ()
        if sync and source.table in platform.tables():
            command = shlex.join(["tondo", "features", "ingest", source.name, *sync])
            action, sync_warnings, files = _prepare_sync(
                platform.lake(), platform.clock, library, source, files, command, options
            )
            span, again = ALL_TIME if action == "replace" else None, action == "update"
        if files:
            quota.check_ingest(source, files, span, again, format=format, needed=required_columns)
        with table_ingest_lock(platform, source):
            if not files:
                snapshot = platform.lake().describe(source.table).snapshot
                report = IngestReport(source.table, snapshot=snapshot, nothing_to_do=True)
            elif span is None:
                report = ingest_files(platform, source, files, again=again, **options)
            else:
                readers = other_column_readers(platform, source)
                report = replace_range(
                    platform.lake(), source, files, span, readers=readers, **options
                )
    result = _ingest_result(report, source)
    has_multiple_files = len(list_data_files(files)) > 1 if files else False
    load_warnings = _ingest_warnings(
        platform, library, source, report, span, again, has_multiple_files
    )
    result["remarks"] += [*sync_warnings, *load_warnings]
    if source.has_facts and report.replaced and _source_views(library, source):
        result["remarks"].append(
            f"{source.table} has no event times, so its new rows apply to all times, including "
            "historical joins. To record a change instead of a correction, load without --replace"
        )
    if report.replaced and source.stream and source.id_columns and not source.duplicate_window:
        result["remarks"].append(
            f"stream {source.stream} remembers the ids of replaced events, and rejects them as "
            "duplicates. To restore such an event, load it from a file or send it with a new id"
        )
    if (report.rows or report.replaced) and (names := _downstream_names(platform, library, source)):
        result["remarks"].append(
            f"to update derived tables, run: tondo features derive {' '.join(names)}"
        )
    views = [] if result["nothingToDo"] else views_to_materialize(platform, library, source)
    if sync or report.rows or report.replaced:
        views += outdated_views(platform, library, source)
    if sync:
        result["replacedAll"] = span == ALL_TIME
    if views:
        result["toMaterialize"] = views
    return result


def _downstream_names(platform: Platform, library: Library, source: Source) -> list[str]:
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
) -> tuple[str, Sequence[str], Sequence[Path]]:
    """Returns the sync action for a source, its warnings and the files to load."""
    tolerance = options["future_tolerance"]
    typed_source, typed_files, _ = open_rows(
        lake, source, files, options["format"], options["needed"]
    )
    lake.create(source_table_spec(typed_source))
    validator = RowValidator(typed_source, clock.now() + tolerance, tolerance)
    plan = plan_sync(
        lake, validator, typed_files, command, has_keys=bool(_source_views(library, source))
    )
    return plan.action, plan.remarks, () if plan.action == "nothing" else files


def _source_views(library: Library, source: Source) -> list[FeatureView]:
    return [view for view in library.views() if view.source.name == source.name]


def _ingest_warnings(
    platform: Platform,
    library: Library,
    source: Source,
    report: IngestReport,
    replace_range: TimeRange | None,
    is_reload: bool,
    has_multiple_files: bool,
) -> list[str]:
    """Returns warnings about new rows that features will ignore or count twice."""
    if not (report.rows and report.snapshot):
        return []
    lake, views = platform.lake(), _source_views(library, source)
    snapshot_ids = [each.id for each in lake.history(source.table).snapshots]
    previous_snapshot = dict(zip(snapshot_ids[1:], snapshot_ids, strict=False)).get(report.snapshot)
    with lake.reading(source.table, report.snapshot):
        where = range_conditions(source, replace_range) if replace_range else ()
        read_new_rows = added_rows_reader(
            lake, source.table, previous_snapshot, report.snapshot, where
        )
        typed_source = with_table_schema(source, lake)
        warnings = list(review_loaded_rows(read_new_rows, typed_source, views))
        warnings += missing_id_remarks(typed_source, lake, report.snapshot)
        warnings += rule_constant_remarks(typed_source, read_new_rows, report.broken_rules, lake)
        warnings += _shared_table_warnings(library, source)
        if not source.has_facts:
            aggregated_columns = {
                n for v in views for each in v.aggregations.values() for n in each.columns()
            }
            columns = [name for name in typed_source.given_columns if name in aggregated_columns]
            warnings += missing_value_remarks(
                read_new_rows, typed_source, columns, lake, report.snapshot
            )
        # Views only read the latest fact per key, so duplicate facts are harmless.
        if has_multiple_files and not (
            source.id_columns or is_reload or (source.has_facts and views)
        ):
            warnings += overlap_remarks(read_new_rows, typed_source)
        before_image_column = typed_source.before_image
        if before_image_column and any(
            pc.any(rows[before_image_column]).as_py()
            for rows in read_new_rows([before_image_column])
        ):
            read_all_rows = added_rows_reader(lake, source.table, None, report.snapshot)
            warnings += before_image_remarks(read_all_rows, typed_source, views)
        if not previous_snapshot or replace_range:
            return warnings

        def previous_rows_reader(where: Sequence[Condition] = ()) -> LoadReader:
            return added_rows_reader(lake, source.table, None, previous_snapshot, where)

        with lake.reading(source.table, previous_snapshot):
            if source.has_facts:
                warnings += stale_value_remarks(
                    read_new_rows, previous_rows_reader(), typed_source, views
                )
            if not (source.event_id or is_reload or report.doubled):
                warnings += reload_remarks(
                    read_new_rows, previous_rows_reader, typed_source, views, report.rows
                )
        return warnings


def _shared_table_warnings(library: Library, source: Source) -> list[str]:
    """Warns if another source uses the same table, which is often a copy-and-paste mistake."""
    sources = (each for each in library.definitions() if isinstance(each, Source))
    if all(other.table != source.table or other.name == source.name for other in sources):
        return []
    # The other source stays unnamed, as its project may be hidden from the caller.
    return [
        f"another source also reads {source.table}, so this load and any --replace affect both "
        "sources. If they contain different events, set a separate table= on each source"
    ]


def _required_columns(library: Library, source: Source) -> dict[str, DType | None]:
    """Maps each column read by a source's views to its entity key type, or None if not a key."""
    views = _source_views(library, source)
    columns: dict[str, DType | None] = {name: None for v in views for name in v.columns_read()}
    return columns | {
        k: t
        for v in views
        for k, t in zip(v.event_key_columns, v.entity.types, strict=True)
        if k in columns
    }


def parse_request_row(
    plan: ServicePlan, keys: Mapping[str, str], fields: Mapping[str, str]
) -> dict[str, Any]:
    """Parses entity keys and request fields from strings into the plan's types."""
    field_groups = (
        ("entity key", keys, plan.key_columns),
        ("request field", fields, plan.request_columns | plan.optional_columns),
    )
    row: dict[str, Any] = {}
    for kind, raw_values, dtypes in field_groups:
        _reject_unknown_fields(kind, raw_values, dtypes, plan.name)
        row |= {n: parse_typed_value(n, t, dtypes[n]) for n, t in raw_values.items()}
    return row


def validate_request_row(
    plan: ServicePlan, keys: Mapping[str, Any], fields: Mapping[str, Any]
) -> dict[str, Any]:
    """Validates the Python values of entity keys and request fields against the plan's types."""
    return {
        **_validate_fields("entity key", keys, plan.key_columns, plan.name),
        **_validate_fields(
            "request field", fields, plan.request_columns | plan.optional_columns, plan.name
        ),
    }


def _validate_fields(
    kind: str, values: Mapping[str, Any], dtypes: Mapping[str, DType], service: str
) -> dict[str, Any]:
    _reject_unknown_fields(kind, values, dtypes, service)
    expected_fields = [compile_field(name, dtypes[name]) for name in values]
    return read_fields(expected_fields, to_json_values(values), kind)


def _reject_unknown_fields(
    kind: str, names: Iterable[str], dtypes: Mapping[str, DType], service: str
) -> None:
    for name in names:
        if name not in dtypes:
            hint = did_you_mean(name, dtypes, f"{kind}s")
            raise BadInput(f"{service} has no {kind} {name!r}", hint)


def to_json_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Converts values for JSON: datetimes to ISO strings, NumPy scalars to Python numbers."""
    return {name: _to_json_value(value) for name, value in values.items()}


def _to_json_value(value: Any) -> Any:
    if isinstance(value, datetime):
        return value.isoformat()
    return value.item() if hasattr(value, "item") else value


def _ingest_result(report: IngestReport, source: Source) -> IngestResult:
    duplicate_warning = (
        f"{report.doubled:,} of these rows were already in {report.table} and now count twice. "
        "To deduplicate events, set the source's event_id= to an id column. If the stored rows "
        "lack that column, they must be reloaded. To replace all stored rows with these "
        f"files, run: tondo features ingest {source.name} FILE --replace all"
    )
    result: IngestResult = {
        "table": report.table,
        "rows": report.rows,
        "known": report.known,
        "doubled": report.doubled,
        "replaced": report.replaced,
        "refused": report.refused,
        "malformed": report.malformed,
        "snapshot": report.snapshot,
        "nothingToDo": report.nothing_to_do,
        "skipped": list(report.skipped),
        "ignored": list(report.ignored),
        "leftOut": dict(report.left_out),
        "remarks": [*report.remarks, *([duplicate_warning] if report.doubled else [])],
    }
    if report.conflicting:
        result["conflicting"] = report.conflicting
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
