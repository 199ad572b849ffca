"""Compares served features with their offline recomputation, for a service or one request."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

import numpy as np
import orjson
import pyarrow as pa

from tondo.app.catalog.deployment_status import ValidationVerdict
from tondo.app.data.features import (
    FamilyVersion,
    VersionFilter,
    count_log_rows,
    find_logged_row,
    flush_to_lake,
    load_version_plans,
    read_logged_rows,
    served_versions,
    to_logged_rows,
)
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.online import OnlineStores
from tondo.app.monitoring.quality.results.served import (
    ConsistencyCheck,
    PredictionRecord,
    RecomputedFeature,
    RecordedConsistencyCheck,
)
from tondo.app.times import format_time
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import duration
from tondo.features.errors import Unavailable
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.snapshots import (
    columns_by_source,
    pin_snapshots,
    resolve_snapshots,
)
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Lake
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.offline.training_set import staging_folder
from tondo.features.online import consistency
from tondo.features.online.comparable import comparable_rows, with_backfills
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.function_check import check_with_functions, without_interruptions
from tondo.features.online.materialize import key_conditions
from tondo.features.online.provenance import Version
from tondo.features.online.recomputing.recomputed_calls import RecomputedCalls
from tondo.features.online.recomputing.rejoined import rejoin_events
from tondo.features.online.view_ids import online_views
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.serving.prediction_logs.records import feature_columns, logged_caller


def check_consistency(
    platform: Platform, library: Library, service: str, advance: ProgressCallback
) -> ConsistencyCheck:
    """Compares a service's logged feature values with an offline recomputation.

    Uses the view definitions that the serving model was trained on. Raises NotFound if no
    predictions have been logged for the service.
    """
    service = platform.resolve_name("FeatureService", service)
    plan, lake = resolve(library, service), platform.lake()
    advance("flushing the logs", 0, 3)
    flush_to_lake(platform, library)
    advance("reading the prediction log", 1, 3)
    row_groups = list(_rows_by_plan(platform, lake, plan))
    if not row_groups:
        save_check(platform.home, platform.clock, service, 0, 0)
        raise NotFound(
            f"no predictions have been logged for service {service!r}",
            "Send a request to a model that reads this service.",
        )
    advance("recomputing", 2, 3)
    report = consistency.merge_reports(
        [_compare_with_offline(platform, lake, *group) for group in row_groups]
    )
    save_check(
        platform.home,
        platform.clock,
        service,
        report.values,
        report.mismatches,
        causes=report.causes,
        unchecked=report.unchecked,
    )
    advance("done", 3, 3)
    logged = count_log_rows(lake, plan, *(each for each, _ in row_groups))
    result = _to_result(service, report, logged)
    if omitted_rows := sum(rows.omitted_rows for _, rows in row_groups):
        result["sampled_from"] = report.rows + omitted_rows
    if report.left_out:
        result["left_out"] = report.left_out.total()
    if report.unchecked:
        result["unchecked"] = list(report.unchecked)
    causes = [
        Finding("function-not-deterministic", cause, subject=service) for cause in report.causes
    ]
    omissions = [
        Finding("unchecked", f"left out {count:,} of the values: {reason}", subject=service)
        for reason, count in report.left_out.most_common()
    ]
    return with_findings(result, [*causes, *omissions])


def _rows_by_plan(
    platform: MetadataStores, lake: MaintainedLake, plan: ServicePlan
) -> Iterator[tuple[ServicePlan, LoggedRows]]:
    """Groups logged rows by feature plan. Versions without a package use the current plan."""
    plans = {(plan.fingerprint, plan.grid): (plan, set[FamilyVersion]())}
    with platform.gallery() as gallery:
        for version in served_versions(lake, plan.name):
            model_plans = load_version_plans(platform.artifacts(), gallery, version)
            for model_plan in model_plans or [plan]:
                plans.setdefault((model_plan.fingerprint, model_plan.grid), (model_plan, set()))[
                    1
                ].add(version)
    for model_plan, versions in plans.values():
        log_rows = read_logged_rows(lake, model_plan, versions)
        if log_rows is not None:
            yield locate_plan(lake, model_plan), log_rows


def _compare_with_offline(
    platform: OnlineStores, lake: MaintainedLake, plan: ServicePlan, log_rows: LoggedRows
) -> consistency.ConsistencyReport:
    snapshots = resolve_snapshots(plan, lake)
    sources = {
        name: partial(open_event_table(source, lake).pieces, snapshots[source.table])
        for name, (source, _) in columns_by_source(plan).items()
    }
    log_rows = _comparable_rows(platform, lake, plan, log_rows)
    rejoin = partial(rejoin_events, lake)
    with pin_snapshots(lake, snapshots), staging_folder(platform.home.training_sets) as scratch:
        report = check_with_functions(plan, sources, log_rows, rejoin, scratch)
        # Finding backfills can take a scan for each version, so a clean check skips it.
        rows = _with_backfills(platform, lake, plan, log_rows) if report.mismatches else log_rows
        if rows is log_rows:
            return report
        return check_with_functions(plan, sources, rows, rejoin, scratch)


def _comparable_rows(
    platform: OnlineStores, lake: Lake, plan: ServicePlan, rows: LoggedRows
) -> LoggedRows:
    views = read_pending(platform.home).stale_views
    stale = [version for view in views if not view.is_outage_snapshot for version in view.versions]
    online = list[Version]()
    with suppress(Unavailable):
        online += (each for name in online_views(plan) for each in platform.online().versions(name))
    return comparable_rows(plan, lake, rows, platform.clock.now(), stale, online)


def _with_backfills(
    platform: OnlineStores, lake: Lake, plan: ServicePlan, rows: LoggedRows
) -> LoggedRows:
    try:
        return with_backfills(plan, lake, platform.online(), rows)
    except Unavailable:  # an outage of the store must not hide mismatches
        return rows


def _to_result(
    service: str, report: consistency.ConsistencyReport, log_rows: int
) -> ConsistencyCheck:
    def lag_percentile(percentile: int) -> float | None:
        return float(np.percentile(report.gaps, percentile)) if len(report.gaps) else None

    return {
        "service": service,
        "rows": report.rows,
        "log_rows": log_rows,
        "values": report.values,
        "mismatches": report.mismatches,
        "differences_at_q": report.differences,
        "gap": {"p50": lag_percentile(50), "p99": lag_percentile(99), "max": lag_percentile(100)},
        "columns": [
            {
                "column": comparison.column,
                "values": comparison.rows,
                "both_null": comparison.both_null,
                "served_null": comparison.served_null,
                "recomputed_null": comparison.recomputed_null,
                "different": comparison.different,
                "smape": comparison.smape,
                "differences_at_q": at_request_time.mismatches,
            }
            for comparison, at_request_time in zip(report.at_position, report.at_time, strict=True)
        ],
    }


def save_check(
    home: Home,
    clock: Clock,
    service: str,
    values: int,
    mismatches: int,
    *,
    causes: Sequence[str] = (),
    unchecked: Sequence[str] = (),
) -> None:
    """Stores the result and timestamp of a service's consistency check."""
    path = home.checks / f"{service}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    record: RecordedConsistencyCheck = {
        "at": clock.now(),
        "values": values,
        "mismatches": mismatches,
    }
    if causes:
        record["causes"] = list(causes)
    if unchecked:
        record["unchecked"] = list(unchecked)
    write_json_atomically(path, record)


def latest_check(home: Home, service: str) -> RecordedConsistencyCheck | None:
    """Returns a service's latest consistency check, or None if it was never checked."""
    path = home.checks / f"{service}.json"
    if not path.exists():
        return None
    last_check: RecordedConsistencyCheck = orjson.loads(path.read_bytes())
    return last_check


def consistency_gate(home: Home, clock: Clock, service: str, max_age: int) -> ValidationVerdict:
    """Blocks a new version unless its feature service passed a recent consistency check.

    The block is temporary: the gate is reevaluated every minute.
    """
    hint, last_check = f"Run: tondo features check {service}", latest_check(home, service)
    if last_check is None:
        return ValidationVerdict(
            f"the served features of {service} have not been checked", hint, again=True
        )
    checked_at, reason = format_time(last_check["at"]), ""
    if not last_check["values"]:
        reason = f"the last check of {service} ({checked_at}) found no served values to compare"
    elif last_check["mismatches"]:
        subject = (
            f"{last_check['mismatches']} of {last_check['values']} served features of {service}"
        )
        reason = f"{subject} were wrong in the last check ({checked_at})"
    elif columns := ", ".join(last_check.get("unchecked", ())):
        reason = f"the last check of {service} ({checked_at}) could not recompute {columns}"
    elif clock.now() - last_check["at"] > max_age:
        reason = f"the served features of {service} were last checked at {checked_at}"
        reason += f", more than {duration(max_age)} ago"
    return ValidationVerdict(reason, hint, again=True) if reason else ValidationVerdict()


def get_prediction_record(
    platform: Platform,
    request: str,
    *,
    has_recomputed: bool = False,
    is_visible: VersionFilter | None = None,
) -> PredictionRecord:
    """Returns the model version, degradation level and feature values of a logged request.

    If ``has_recomputed`` is true, each feature also includes ``recomputed``, its offline value, and
    ``same``, which is whether the values match, or None if they can no longer be compared. Raises
    NotFound if the request is not in the log.
    """
    lake = platform.lake()
    row = find_logged_row(lake, request, is_visible)
    names = feature_columns(row.schema)
    entry = row.drop_columns(names).to_pylist()[0]
    states = zip(names, entry["states"], entry["substitutes"], strict=True)
    offline_values = (
        _recompute_features(platform, lake, row) if has_recomputed and entry["service"] else {}
    )
    return {
        "request": request,
        "model": f"{entry['family']}:{entry['version']}",
        "service": entry["service"],
        "arm": entry["arm"],
        "caller": logged_caller(entry),
        "at": format_time(row["at"].cast(pa.int64())[0].as_py()),
        "latencyMs": entry["latency_us"] / 1_000,
        "degradation": entry["degradation"],
        "entities": orjson.loads(entry["entities"]),
        "fields": orjson.loads(entry["request"]),
        "features": [
            {
                "feature": name,
                "value": row[name][0].as_py(),
                "state": state,
                "substitute": substitute,
                **offline_values.get(name, RecomputedFeature()),
            }
            for name, state, substitute in states
        ],
    }


def _recompute_features(
    platform: Platform, lake: Lake, row: pa.Table
) -> dict[str, RecomputedFeature]:
    """Recomputes each feature from only the events that were online when it was served."""
    version = row["family"][0].as_py(), row["version"][0].as_py()
    with platform.gallery() as gallery:
        plans = load_version_plans(platform.artifacts(), gallery, version)
    plan = next(
        (candidate for candidate in plans if candidate.name == row["service"][0].as_py()), None
    )
    if plan is None:
        raise NotFound(
            f"the package for {version[0]}:{version[1]} is missing, so its features are unknown",
            "Features can be recomputed only for versions whose package still exists.",
        )
    flush_to_lake(platform, platform.library())
    plan = locate_plan(lake, plan)
    log_rows = _comparable_rows(platform, lake, plan, to_logged_rows(row, plan))
    features = _compare_row(lake, plan, log_rows)
    if any(feature["same"] is False for feature in features.values()):
        return _compare_row(lake, plan, _with_backfills(platform, lake, plan, log_rows))
    return features


def _compare_row(
    lake: Lake, plan: ServicePlan, log_rows: LoggedRows
) -> dict[str, RecomputedFeature]:
    calls = RecomputedCalls()
    with calls.active():
        offline_values = consistency.recompute_outputs(
            plan,
            partial(_read_entity_events, lake, log_rows),
            log_rows,
            partial(rejoin_events, lake),
        )
    log_rows = without_interruptions(plan, log_rows, offline_values, calls.interrupted)
    features: dict[str, RecomputedFeature] = {}
    for output in plan.outputs:
        comparison = consistency.compare_column(
            output.column, log_rows, offline_values.column(output.column)
        )
        is_match = comparison.mismatches == 0 if comparison.rows else None
        value = offline_values.column(output.column)[0].as_py()
        features[output.column] = {"recomputed": value, "same": is_match}
    return features


def _read_entity_events(lake: Lake, row: LoggedRows, view: ViewPlan, spine: pa.Table) -> pa.Table:
    """Returns a view's events for the entity in the logged row."""
    filters = key_conditions(view.view, [spine[name][0].as_py() for name in view.key_columns])
    columns = [*view.source_columns, PARTITION_COLUMN, OFFSET_COLUMN]
    if read := row.readers.get(view.role, {}).get(row.positions[view.role][0].version):
        return pa.concat_tables(read(columns, filters))
    events = open_event_table(view.view.source, lake)
    return events.scan(events.latest(), columns, filters)
