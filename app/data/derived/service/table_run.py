"""Derives one table within its project's quotas. The user's code runs in a child process."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.resources import DEFINITIONS, resource_from_definition
from tondo.app.data.derived.results import DerivedTable
from tondo.app.data.features import kept_tables, project_ingest_lock, stored_source
from tondo.app.errors import Conflict, DefinitionError
from tondo.app.governance.quotas import IncomingData, StorageQuota
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs import new_standalone_usage_file, track_usage
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_inputs, set_aside
from tondo.features.findings import Finding
from tondo.features.findings.reporting import finding_rules, stop_on_errors
from tondo.features.findings.results import with_findings
from tondo.features.offline.ingest import dead_letter_name
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.offline.tables.derived_state import require_derived
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import declared_table
from tondo.features.values.number_text import format_row_count

if TYPE_CHECKING:
    from tondo.features.derived.engines import Cluster
    from tondo.features.derived.refresh import DeriveReport


@dataclass(frozen=True, slots=True)
class TableRun:
    """A request to derive one source. No quota holds back the run of an erasure.

    ``side_table`` selects an earlier definition of the source instead of the applied one. An
    erasure passes its start as ``erased_before``, so that it sees whether its own keys come back.
    """

    source: str
    full: bool = False
    skip_check: bool = False
    is_erasure: bool = False
    side_table: str = ""
    erased_before: int | None = None
    is_automatic: bool = False


def source_project(platform: MetadataStores, name: str) -> str:
    """Returns the project that owns a source."""
    with platform.catalog() as catalog:
        return catalog.get("Source", name).resource.project


def derive_table(platform: Platform, run: TableRun, on_progress: ProgressCallback) -> DerivedTable:
    """Computes, checks and commits a table, after any other run on it has finished."""
    from tondo.features.derived.refresh import derive

    source, lake = stored_source(platform, run.source), platform.iceberg_lake()
    kept = kept_tables(platform.active_definitions())
    if run.side_table and run.side_table not in kept:
        raise Conflict(f"no model version uses {run.side_table} any more", "Try again.")
    if run.side_table:
        source = locate_inputs(lake, kept[run.side_table])
    quota = StorageQuota.for_resource(platform, "Source", source.name)
    _check_not_held(platform.home, source)
    for earlier in (each for each in kept.values() if each.name == run.source):
        set_aside(lake, earlier)
    findings = list[Finding]()
    with ExitStack() as stack:

        def before_commit(typed_source: Source, report: DeriveReport, size: int) -> None:
            _check_not_held(platform.home, source)
            if not run.side_table:
                _check_definitions(platform, source, typed_source)
            findings.extend(_review(platform, run, source, report))
            if report.added_rows and not run.is_erasure:
                stack.enter_context(project_ingest_lock(quota))
                quota.check(IncomingData(report.added_rows, size))

        if not run.is_erasure:
            usage_file = new_standalone_usage_file(
                platform.home, platform.clock, f"@{quota.project}"
            )
            stack.enter_context(track_usage(usage_file))
        report = derive(
            lake,
            source,
            full=run.full,
            check=not run.skip_check,
            clock=platform.clock,
            cluster=_connect(platform),
            progress=on_progress,
            before_commit=before_commit,
            erased_before=run.erased_before,
        )
    return with_findings(_to_result(report), findings or _remarks(source, report))


def unchanged_result(lake: Lake, source: Source) -> DerivedTable:
    """Returns the result for a table that needs no run."""
    from tondo.features.derived.refresh import DeriveReport

    table, state = lake.describe(source.table), require_derived(lake, source)
    report = DeriveReport(
        source=source.name,
        table=source.table,
        mode="unchanged",
        reason="no input rows changed",
        snapshot=table.snapshot or 0,
        rows=table.rows,
        inputs={each.table: each.snapshot for each in state.inputs.values()},
    )
    return with_findings(_to_result(report), [])


def stop_derivation(
    platform: MetadataStores, source: Source, findings: list[Finding]
) -> list[Finding]:
    """Raises FindingError by the rules of the table's project, or returns the rated findings."""

    def project_spec() -> Mapping[str, Any]:
        name = source_project(platform, source.name)
        with platform.catalog() as catalog:
            return project.resource.spec if (project := catalog.find("Project", name)) else {}

    rules = replace(finding_rules.get(), applied_spec=project_spec)
    token = finding_rules.set(rules)
    try:
        stop_on_errors(findings, f"{source.table} was not changed")
    finally:
        finding_rules.reset(token)
    return rules.rate(findings)


def _review(
    platform: MetadataAndLake, run: TableRun, source: Source, report: DeriveReport
) -> list[Finding]:
    """Returns a run's findings, or raises FindingError."""
    findings, lake = _remarks(source, report), platform.lake()
    if run.is_erasure or run.side_table:  # neither can wait for an edit of the definition
        return [Finding(each.code, each.message, each.hint, each.subject) for each in findings]
    for input in (each for each in source.inputs.values() if each.is_hybrid):
        from tondo.features.offline.hybrid.gaps import boundary_remarks

        typed_input = with_input_schema(lake, input)
        findings += boundary_remarks(typed_input, lake, report.inputs[input.table])
    return stop_derivation(platform, source, findings)


def _connect(platform: Installation) -> Cluster | None:
    if (cluster := platform.cluster()) is None:
        return None
    connect(cluster)
    from tondo.features.on_ray.capacity import read_capacity
    from tondo.features.on_ray.derived import RayCluster

    return RayCluster(may_scale_up=not cluster.is_managed and read_capacity().may_grow)


def _check_not_held(home: Home, source: Source) -> None:
    """Raises Conflict if an input would bring erased rows back into the lake."""
    for erasure, tables in read_pending(home).held_tables.items():
        if source.table in tables or declared_table(source.table) in tables:
            raise Conflict(
                f"cannot derive {source.name}: it would bring back rows of erasure {erasure}",
                "Complete that erasure first. For details, run: tondo features erasures",
            )
        for external in (  # held by an earlier release, which did not hide the rows
            each for each in source.inputs.values() if each.at and each.table in tables
        ):
            raise Conflict(
                f"cannot derive {source.name}: external source {external.name} still has rows "
                f"that erasure {erasure} must remove",
                "Delete them there, then repeat that erasure with the same keys.",
            )


def _check_definitions(platform: MetadataStores, source: Source, typed_source: Source) -> None:
    """Raises an error if the rows are those of a replaced definition, or would break a view."""
    latest = stored_source(platform, source.name)
    if not resource_from_definition(latest).is_equivalent_to(resource_from_definition(source)):
        raise Conflict(
            f"the definition of {source.name} changed while it was derived",
            f"Run: tondo features derive {source.name}",
        )
    if source.schema is None:
        with platform.catalog() as catalog:
            library = build_library(
                catalog.resources(*DEFINITIONS), catalog.replaced("FeatureView")
            )
        try:
            library.with_schemas({source.name: typed_source.columns})
        except DefinitionError as error:
            message = f"the result of {source.name} was not published: {error.what}"
            raise DefinitionError(message, error.hint) from None


def _remarks(source: Source, report: DeriveReport) -> list[Finding]:
    remarks = [*report.remarks, *(report.check.notes if report.check else ())]
    if report.pending_rows:
        remarks.append(
            Finding(
                "row-selection",
                f"withheld {format_row_count(report.pending_rows)} with a future availability time",
            )
        )
    if report.unexpected_rows:
        remarks.append(
            Finding(
                "failed-expectations",
                f"{format_row_count(report.unexpected_rows)} violated expect=; "
                f"see {dead_letter_name(source)}",
                subject=source.name,
            )
        )
    return [remark.about(source.name, f"{source.name}: ") for remark in remarks]


def _to_result(report: DeriveReport) -> DerivedTable:
    check, has_run = report.check, report.mode != "unchanged"
    return {
        "source": report.source,
        "table": report.table,
        "mode": report.mode,
        "reason": report.reason,
        "snapshot": report.snapshot,
        "rows": report.rows,
        "addedRows": report.added_rows,
        "removedRows": report.removed_rows,
        "pendingRows": report.pending_rows,
        "days": report.days,
        "inputs": dict(report.inputs),
        "check": check.status if check else "skipped" if has_run else None,
        "checkSummary": check.summary if check else "leak check SKIPPED" if has_run else "",
        "findings": [],
        "toMaterialize": [],
    }
