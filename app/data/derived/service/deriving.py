"""Derives a table after its inputs, and decides where each one is computed."""

from __future__ import annotations

from contextlib import nullcontext

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.derivations import derived_sources
from tondo.app.data.derived.results import DerivedTable, DeriveResult
from tondo.app.data.derived.service.ray_job import derive_in_job
from tondo.app.data.derived.service.table_run import (
    TableRun,
    derive_table,
    source_project,
    stop_derivation,
    unchanged_result,
)
from tondo.app.data.features import (
    behind_reason,
    kept_tables,
    land_stream,
    outdated_views,
    publish_load,
    release_side_tables,
    stored_source,
    unchecked_warning,
)
from tondo.app.errors import BadInput, Conflict, NotFound, TondoError
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import retry_after_erasures, wait_for_erasures
from tondo.app.models.runs import check_project_quota
from tondo.app.operations.data_access import DataAccess
from tondo.features.definitions.sources import Source
from tondo.features.derived.planning import refresh_reason
from tondo.features.derived.side_tables import locate_inputs
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import declared_table


def derive_with_upstream(
    platform: Platform,
    caller: Identity,
    name: str,
    on_progress: ProgressCallback,
    *,
    full: bool,
    skip_check: bool,
) -> DeriveResult:
    """Brings a source's derived inputs up to date, then the source. Each commits on its own."""
    source = stored_source(platform, name)
    if source.derived is None:
        raise BadInput(
            f"source {name!r} is not derived",
            f"Add derived= to its definition, or run: tondo features ingest {name} FILE",
        )
    access = DataAccess(platform, caller)
    access.require(access.rights.can_derive(name), f"Source/{name}")
    upstream, remarks = [], []
    for each in derived_sources(source.inputs.values()):
        project = source_project(platform, each.name)
        if caller.may(Role.DEVELOPER, project) and access.rights.can_derive(each.name):
            upstream.append(
                _update(platform, each, TableRun(each.name), on_progress, needed_by=name)
            )
        elif behind_reason(platform.lake(), each, platform.clock.now()):
            remarks.append(
                Finding(
                    "derived-behind",
                    f"{name}: input {each.name} is out of date",
                    f"Ask a developer of its project to run: tondo features derive {each.name}",
                    subject=each.name,
                )
            )
    stop_derivation(platform, source, [*remarks, *[unchecked_warning(source)] * skip_check])
    kept, failures = _update_kept_tables(platform, caller, name, on_progress, full=full)
    state = read_state(platform.lake(), source.table)
    has_rows_to_check = state is not None and state.check.status == "skipped" and not skip_check
    run = TableRun(name, full=full or has_rows_to_check, skip_check=skip_check)
    result = _update(platform, source, run, on_progress)
    if has_rows_to_check and not full:
        result["reason"] = "its rows had not been checked"
    if failures:
        raise failures[0]
    result = with_findings(result, remarks)
    return {**result, "upstream": upstream, "kept": kept}


def run_table(platform: Platform, run: TableRun, on_progress: ProgressCallback) -> DerivedTable:
    """Derives one table: as a Ray job if the platform is up, and otherwise on this machine."""
    if (cluster := platform.cluster()) is not None:
        return derive_in_job(platform, cluster, run, on_progress)
    if not run.is_erasure:
        check_project_quota(platform, source_project(platform, run.source))
    return derive_table(platform, run, on_progress)


def _update_kept_tables(
    platform: Platform, caller: Identity, name: str, on_progress: ProgressCallback, *, full: bool
) -> tuple[list[DerivedTable], list[TondoError]]:
    """Derives the earlier definitions in use. One that fails must not hold back the applied one."""
    lake, tables = platform.lake(), kept_tables(platform.active_definitions()).values()
    definitions = [stored_source(platform, name), *(each for each in tables if each.name == name)]
    names = {each.name for each in derived_sources(definitions)}
    results, failures, rights = [], list[TondoError](), DataAccess(platform, caller).rights
    for source in (each for each in tables if each.name in names):
        can_read = all(rights.can_read(f"Source/{each.name}") for each in source.inputs.values())
        if can_read and caller.may(Role.DEVELOPER, source_project(platform, source.name)):
            state = read_state(lake, source.table) or read_state(lake, declared_table(source.table))
            run = TableRun(
                source.name,
                full=full and source.name == name,
                skip_check=state is not None and state.check.status == "skipped",
                side_table=source.table,
            )
            try:
                results.append(_update(platform, locate_inputs(lake, source), run, on_progress))
            except (BadInput, Conflict, DefinitionError, NotFound) as error:
                message = (
                    f"{source.table} has an earlier definition of {source.name} that a model "
                    f"still uses, and cannot be derived: {error.what}"
                )
                failures.append(
                    Conflict(
                        message,
                        "Correct its input rows, or promote a version that was trained on the "
                        "applied definition.",
                    )
                )
    return results, failures


def _update(
    platform: Platform,
    source: Source,
    run: TableRun,
    on_progress: ProgressCallback,
    needed_by: str = "",
) -> DerivedTable:
    def refresh() -> DerivedTable:
        wait_for_erasures(platform.home)
        for input_source in source.inputs.values():
            land_stream(platform, input_source)
        if not (run.full or refresh_reason(platform.lake(), source, platform.clock.now())):
            return unchanged_result(platform.lake(), source)
        # The operation's audit entry covers only the table that was requested.
        entry = "Source", source.name, "derive", f"as an input of {needed_by}"
        with audit_attempt(platform, *entry) if needed_by else nullcontext():
            return run_table(platform, run, on_progress)

    result = retry_after_erasures(platform.home, refresh)
    publish_load(platform, source)
    if run.side_table:
        return result
    release_side_tables(platform, source, kept_tables(platform.active_definitions()))
    if platform.has_online_store:
        result["toMaterialize"] = outdated_views(platform, platform.library(), source)
    return result
