"""Runs batch prediction on a file or table, in-process or on the cluster."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.names import TABLE
from tondo.app.catalog.store import Catalog
from tondo.app.data.service.derived_state import (
    check_derived_table,
    derived_sources_of_table,
    derived_table_warnings,
)
from tondo.app.data.service.expired_rows import expired_join_warnings
from tondo.app.data.service.hybrid_sources import check_table_is_whole
from tondo.app.data.service.large_work import create_join, select_runner
from tondo.app.data.service.load_lock import project_ingest_lock
from tondo.app.data.service.origins import RowLineage, origin_summary_entry, origins_from_summary
from tondo.app.data.service.retrieval import cast_spine_file
from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.audit_log.record import audit_attempt, audit_failures
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.table_owners import (
    TABLE_PROJECT_KEY,
    predictions_table,
    resolve_batch_table,
)
from tondo.app.models.results import BatchPredictionResult
from tondo.app.models.service.batch_features import frozen_view_warnings, join_for_model
from tondo.app.quotas.service.storage import StorageQuota
from tondo.features.batch.bad_value_remarks import bad_value_remarks
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_plan
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.checks.empty_features import empty_feature_remarks
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.checks.text_constants import join_constant_remarks
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.lake import Lake, TableSpec
from tondo.features.offline.outputs import (
    check_output,
    is_lake_table,
    remote_scratch_dir,
    sibling_scratch_dir,
    write_tables,
)
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.storage import open_storage
from tondo.serving.batch import OUTPUT_COLUMNS, BatchModel, check_columns, predict_file
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.package import load_package
from tondo.training.package.answer import PREDICTION

if TYPE_CHECKING:
    from tondo.app.models.service.active_entities import ActiveEntities

_RUN_ID_PATTERN = re.compile(r"[\w.-]+")


def predict_rows(
    platform: Platform,
    version: ModelVersion,
    spine: str | ActiveEntities,
    out: str,
    time_column: str,
    run: str,
    advance: ProgressCallback,
    format: Format | None = None,
    part: str = "",
    project: str = "",
) -> BatchPredictionResult:
    """Joins point-in-time features to the input rows, scores them, and writes the predictions.

    ``spine`` and ``out`` are files or lake tables, and ``format`` describes the input file.
    ``part`` selects one tower's embeddings. An output table belongs to ``project``, which defaults
    to the model's project. Its name is prefixed if another project already uses it.

    Raises BadInput or NotFound for invalid input. Raises Conflict, without writing anything, if the
    table is reserved, already contains this run's predictions, or would exceed the quota.
    """
    if isinstance(spine, str) and is_lake_table(spine):
        with platform.catalog() as catalog:
            reading_project = _output_project(catalog, project, version.family)
        spine = _resolve_table_name(platform, project, spine)
        spine = resolve_batch_table(platform, reading_project, spine) or spine
    write_predictions = partial(
        _write_predictions, platform, version, spine, time_column, run, advance
    )
    if not is_lake_table(out):
        return write_predictions(format, part, out, project)
    with platform.catalog() as catalog:
        project = _output_project(catalog, project, version.family)
    with audit_failures(platform, "", version.name, "predict", f"out={out}, run={run}"):
        table = predictions_table(platform, project, _resolve_table_name(platform, project, out))
    with audit_attempt(platform, "", version.name, "predict", f"out={table}, run={run}"):
        result = write_predictions(format, part, table, project)
    if table != out:
        result = with_findings(
            result,
            [
                Finding(
                    "stored-name",
                    f"In project {project}, {out} is stored as {table}.",
                    subject=table,
                )
            ],
        )
    return result


def _output_project(catalog: Catalog, project: str, family: str) -> str:
    """Returns the caller's project if it exists, or else the model's project."""
    if catalog.find("Project", project) is not None:
        return project
    stored_family = catalog.find("ModelFamily", family)
    return "" if stored_family is None else stored_family.resource.project


def _resolve_table_name(platform: Platform, project: str, table: str) -> str:
    return platform.names(TABLE).find_stored_name(project, TABLE, table) or table


def _write_predictions(
    platform: Platform,
    version: ModelVersion,
    spine: str | ActiveEntities,
    time_column: str,
    run_id: str,
    on_progress: ProgressCallback,
    file_format: Format | None,
    part: str,
    destination: str,
    project: str,
) -> BatchPredictionResult:
    if not _RUN_ID_PATTERN.fullmatch(run_id):
        raise BadInput(f"{run_id!r} is not a valid run ID", "Use letters, digits, dots and dashes.")
    check_not_pruned(version)
    wait_for_erasures(platform.home)
    digest = version.package(part)
    artifact_path = platform.artifacts().path
    package = load_package(artifact_path(digest), digest)
    plan, output_spec = locate_plan(platform.lake(), package.plan), package.manifest.answer
    model = BatchModel(version.family, version.version, digest, artifact_path, run_id)
    is_table, lake = is_lake_table(destination), platform.lake()
    path = platform.home.reports / "predictions.parquet" if is_table else Path(destination)
    if is_table:
        if destination in lake.tables() and run_id in lake.describe(destination).digests:
            message = f"{destination} already contains predictions from run {run_id}"
            raise Conflict(message, "Pass a different ID with --run.")
        path.parent.mkdir(parents=True, exist_ok=True)
    check_output(path, pa.schema([(PREDICTION, output_spec.arrow)]))
    with sibling_scratch_dir(path) as folder:
        rows, joined_path = folder / "rows.parquet", folder / "joined.parquet"
        remarks, origin = ConversionWarnings(), RowLineage(family=version.family)
        sources = [each.view.source for each in plan.views]
        if not isinstance(spine, str):
            time_column, origin = spine.time_column, spine.origin
            sources += derived_sources_of_table(platform, origin.table)
            write_tables(rows, [spine.rows])
        elif is_lake_table(spine):
            check_derived_table(platform, spine)
            check_table_is_whole(
                platform, spine, "Derive a table from that source, and name it instead."
            )
            sources += derived_sources_of_table(platform, spine)
            origin = RowLineage(spine, family=version.family)
            write_tables(rows, [lake.scan(spine)])
        else:
            rows = Path(spine)
        rows = cast_spine_file(
            plan, rows, time_column, file_format, folder / "typed.parquet", remarks
        )
        join_report = join_for_model(
            create_join(platform, on_progress), plan, rows, joined_path, time_column
        )
        check_columns(pq.read_schema(joined_path).names, output_spec)
        ranges = external_ranges([plan], rows, time_column)
        value_remarks = [
            *(() if isinstance(spine, str) else spine.remarks),
            *frozen_view_warnings(platform, version, package.plan),
            *bad_value_remarks(plan, join_report.bad_values, join_report.rows),
            *empty_feature_remarks(plan, joined_path),
            *expired_join_warnings(platform, plan, rows, time_column, join_report.snapshots),
            *derived_table_warnings(platform, sources, join_report.snapshots),
            *join_constant_remarks(plan, joined_path, lake, join_report.snapshots, ranges),
            *stored_data_remarks(
                (each.view for each in plan.views), lake, join_report.snapshots, ranges=ranges
            ),
        ]
        predictions_path = folder / "predicted.parquet" if is_table else path
        count = _predict(platform, model, joined_path, predictions_path, on_progress)
        if is_table:
            _append_to_table(platform, predictions_path, destination, origin, project, run_id)
    result: BatchPredictionResult = {
        "out": destination,
        "rows": count,
        "family": model.family,
        "version": model.version,
        "digest": model.digest,
        "run": run_id,
        "snapshots": dict(join_report.snapshots),
        "remarks": [],
    }
    return with_findings(result, [*remarks.messages(), *value_remarks])


def _append_to_table(
    platform: Platform,
    predictions_path: Path,
    destination: str,
    origin: RowLineage,
    project: str,
    run_id: str,
) -> None:
    lake, predictions = platform.lake(), pq.read_table(predictions_path)
    with platform.catalog() as catalog:
        _check_source_timestamps(catalog, destination, predictions)
    markers = {
        TABLE_PROJECT_KEY: project,
        **_build_lineage_entries(lake, origin, destination),
    }
    with project_ingest_lock(quota := StorageQuota.for_project(platform, project)):
        quota.check_tables([predictions])
        lake.create(TableSpec(destination, predictions.schema.remove_metadata()))
        lake.append(destination, predictions, digest=run_id, summary=markers)


def _check_source_timestamps(catalog: Catalog, table: str, predictions: pa.Table) -> None:
    """Raises BadInput if the table backs a source and any row is missing a required timestamp."""
    resources = catalog.resources("Source")
    sources = (
        resource.definition
        for resource in resources
        if resource.spec["definition"]["table"] == table
    )
    for source in (resource for resource in sources if isinstance(resource, Source)):
        for name in (source.event_time, source.available_at):
            column = predictions[name] if name in predictions.column_names else None
            missing_count = len(predictions)
            if column is not None and pa.types.is_timestamp(column.type):
                missing_count = column.null_count
            if missing_count:
                raise BadInput(
                    f"{table} backs source {source.name}, which requires a timestamp in "
                    f"{name!r}; {missing_count:,} of {len(predictions):,} rows are missing it",
                    "Choose another table with --out, or write to a file and load it with "
                    f"tondo features ingest {source.name} FILE, which validates the rows.",
                )


def _build_lineage_entries(lake: Lake, origin: RowLineage, output_table: str) -> dict[str, str]:
    """Builds the snapshot summary entries that record where the predictions came from.

    If the table contains predictions from a release that did not record lineage, an empty origin is
    added for those rows.
    """
    entries = origin_summary_entry(origin)
    if output_table in lake.tables():
        table = lake.describe(output_table)
        if (
            table.rows
            and OUTPUT_COLUMNS[1] in table.schema.names
            and not origins_from_summary(table.summary)
        ):
            entries |= origin_summary_entry(RowLineage())
    return entries


def _predict(
    platform: Platform,
    model: BatchModel,
    joined_path: Path,
    out: Path,
    on_progress: ProgressCallback,
) -> int:
    """Scores the joined rows into ``out``, staging them in shared storage for remote nodes."""
    rows = pq.read_metadata(joined_path).num_rows
    runner, exchange_location = select_runner(platform, "predictions", rows, on_progress)
    if not exchange_location:
        return predict_file(model, joined_path, out, joined_path.parent, runner)
    with remote_scratch_dir(exchange_location) as scratch_dir:
        open_storage(scratch_dir).upload(joined_path, joined_path.name)
        return predict_file(model, f"{scratch_dir}/{joined_path.name}", out, scratch_dir, runner)
