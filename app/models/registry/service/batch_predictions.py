"""Runs batch prediction on a file or table, in-process or on the cluster."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.namespaces import TABLE
from tondo.app.catalog.row_origins import RowLineage, origin_summary_entry, origins_from_summary
from tondo.app.catalog.store import Catalog
from tondo.app.data.features import (
    cast_spine_file,
    check_derived_table,
    check_table_is_whole,
    create_join,
    derived_sources_of_table,
    derived_table_warnings,
    project_ingest_lock,
    select_runner,
)
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.quotas import StorageQuota
from tondo.app.installation.audit_log.record import audit_attempt, audit_failures
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.table_owners import (
    TABLE_PROJECT_KEY,
    predictions_table,
    resolve_batch_table,
)
from tondo.app.models.registry.results import BatchPredictionResult
from tondo.app.models.registry.service.batch_candidates import (
    join_candidates,
    missing_user_warnings,
    user_plan,
)
from tondo.app.models.registry.service.batch_features import (
    BatchJoin,
    batch_deadline,
    frozen_view_warnings,
)
from tondo.app.operations.project_lookup import family_project
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_plan
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import with_findings
from tondo.features.offline.checks.empty_features import read_result_batches
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.lake import Lake, TableSpec
from tondo.features.offline.outputs import (
    check_output,
    is_lake_table,
    remote_scratch_dir,
    sibling_scratch_dir,
    staged_output,
    write_tables,
)
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.system.file_locks import file_lock
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.storage import open_storage
from tondo.features.values.number_text import format_row_count
from tondo.serving.batch import (
    OUTPUT_COLUMNS,
    BatchCounts,
    BatchModel,
    check_columns,
    predict_file,
    rows_after,
)
from tondo.serving.inputs.degradation import LEVEL_COLUMN
from tondo.training.definition.metric_names import DEFAULT_TOP_K
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.package import Package
from tondo.training.package.answer import PREDICTION
from tondo.training.rows.batch_forecasts import MADE_AT_COLUMN, write_forecast_rows

if TYPE_CHECKING:
    from tondo.app.models.registry.service.active_entities import ActiveEntities

_STOPPED = "no predictions were written"
_LAKE_FILE_ROWS = 1_000_000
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
    k: int | None = None,
) -> BatchPredictionResult:
    """Joins point-in-time features to the input rows, scores them, and writes the predictions.

    ``spine`` and ``out`` are files or lake tables, and ``format`` describes the input file.
    ``part`` selects one tower's embeddings. An output table belongs to ``project``, which defaults
    to the model's project. Its name is prefixed if another project already uses it. With ``k``,
    the input rows are users, and the output has a row for each of their best ``k`` items.

    Raises BadInput or NotFound for invalid input. Raises Conflict, without writing anything, if the
    table is reserved, already contains this run's predictions, or would exceed the quota.
    """
    if isinstance(spine, str) and is_lake_table(spine):
        reading_project = _output_project(platform, project, version.family)
        spine = _resolve_table_name(platform, project, spine)
        spine = resolve_batch_table(platform, reading_project, spine) or spine
    write_predictions = partial(
        _write_predictions, platform, version, spine, time_column, run, advance, k, format, part
    )
    if not is_lake_table(out):
        return write_predictions(out, project)
    project = _output_project(platform, project, version.family)
    with audit_failures(platform, "", version.name, "predict", f"out={out}, run={run}"):
        table = predictions_table(platform, project, _resolve_table_name(platform, project, out))
    with audit_attempt(platform, "", version.name, "predict", f"out={table}, run={run}"):
        result = write_predictions(table, project)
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


def _output_project(platform: MetadataStores, project: str, family: str) -> str:
    """Returns the caller's project if it exists, or else the model's project."""
    with platform.catalog() as catalog:
        exists = catalog.find("Project", project) is not None
    return project if exists else family_project(platform, family)


def _resolve_table_name(platform: MetadataStores, project: str, table: str) -> str:
    return platform.names(TABLE).find_stored_name(project, TABLE, table) or table


def _write_predictions(
    platform: Platform,
    version: ModelVersion,
    spine: str | ActiveEntities,
    time_column: str,
    run_id: str,
    on_progress: ProgressCallback,
    k: int | None,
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
    package = platform.package(digest)
    if k is None and package.manifest.candidates and not isinstance(spine, str):
        k = DEFAULT_TOP_K
    candidates = package.manifest.candidates if k else None
    if k and candidates is None:
        raise BadInput(
            f"{version.name} has no candidates, so it cannot choose the best {k} items",
            "Remove --k, or train a ranking model with candidates=Candidates(…).",
        )
    trained_plan = package.manifest.full_plan if k else package.plan
    plan, output_spec = locate_plan(platform.lake(), trained_plan), package.manifest.answer
    model = BatchModel(
        version.family, version.version, digest, platform.artifacts().path, run_id, k
    )
    is_table, lake = is_lake_table(destination), platform.lake()
    path = platform.home.reports / "predictions.parquet" if is_table else Path(destination)
    if is_table:
        if destination in lake.tables() and run_id in lake.describe(destination).digests:
            message = f"{destination} already contains predictions from run {run_id}"
            raise Conflict(message, "Pass a different ID with --run.")
        path.parent.mkdir(parents=True, exist_ok=True)
    check_output(path, pa.schema([(PREDICTION, output_spec.arrow)]))
    with sibling_scratch_dir(path) as folder, ExitStack() as stack:
        if is_table:  # an erasure removes the folder unless it is in use
            stack.enter_context(file_lock(folder, create=False))
        rows = folder / "rows.parquet"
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
        input_plan = user_plan(candidates) if candidates else plan
        with _suggesting_k(package, k):
            rows = cast_spine_file(
                input_plan, rows, time_column, file_format, folder / "typed.parquet", remarks
            )
            if plan.horizon:
                now, dated = platform.clock.now(), folder / "forecasts.parquet"
                rows = write_forecast_rows(rows, dated, time_column, plan, now)
                time_column = MADE_AT_COLUMN
            snapshots = resolve_snapshots(plan, lake)
            stack.enter_context(pin_snapshots(lake, snapshots))
            join = BatchJoin(platform, create_join(platform, on_progress), time_column, snapshots)
            joined_path = inputs_path = join(input_plan, rows, folder / "joined.parquet")
        check_columns(pq.read_schema(inputs_path).names, output_spec)
        if candidates:
            joined_path = folder / "joined-pairs.parquet"
            join_candidates(package, join, inputs_path, joined_path, on_progress)
        value_remarks = [
            *(() if isinstance(spine, str) else spine.remarks),
            *frozen_view_warnings(platform, version, trained_plan),
            *join.findings,
            *derived_table_warnings(platform, sources, snapshots),
        ]
        deadline = batch_deadline(platform, version, trained_plan)
        if deadline and (count := _count_rows_after(inputs_path, time_column, deadline.time)):
            model = replace(model, deadline=deadline, time_column=time_column)
            value_remarks.append(
                Finding(
                    "old-data",
                    f"features are stale in {format_row_count(count)}: {deadline.reason}",
                    f"See the column {LEVEL_COLUMN}. Load newer rows, or score earlier times.",
                    subject=version.family,
                )
            )
        findings = [*remarks.messages(), *value_remarks]
        stop_on_errors(findings, _STOPPED)
        staging = (
            nullcontext(folder / "predicted.parquet") if is_table else staged_output(path, folder)
        )
        with staging as predictions_path:
            counts = _predict(platform, model, joined_path, predictions_path, on_progress)
            if candidates:
                findings += missing_user_warnings(inputs_path, counts.users)
                stop_on_errors(findings, _STOPPED)
        if is_table:
            _append_to_table(platform, predictions_path, destination, origin, project, run_id)
    result: BatchPredictionResult = {
        "out": destination,
        "rows": counts.rows,
        "family": model.family,
        "version": model.version,
        "digest": model.digest,
        "run": run_id,
        "snapshots": snapshots,
        "findings": [],
    }
    return with_findings(result, findings)


def _count_rows_after(path: Path, time_column: str, time: int) -> int:
    batches = read_result_batches(path, [time_column])
    return sum(rows_after(rows[time_column], time).true_count for rows in batches)


@contextmanager
def _suggesting_k(package: Package, k: int | None) -> Iterator[None]:
    """Replaces the hint if a recommender is given users, but no ``k``."""
    try:
        yield
    except BadInput as error:
        candidates = None if k else package.manifest.candidates
        if candidates and error.what.endswith(f"has no column {candidates.item!r}"):
            hint = "To get each user's best items, add --k 10, or k=10 in Python."
            raise BadInput(error.what, hint) from None
        raise


def _append_to_table(
    platform: Platform,
    predictions_path: Path,
    destination: str,
    origin: RowLineage,
    project: str,
    run_id: str,
) -> None:
    lake, schema = platform.lake(), pq.read_schema(predictions_path)
    with platform.catalog() as catalog:
        _check_source_timestamps(catalog, destination, predictions_path)
    markers = {
        TABLE_PROJECT_KEY: project,
        **_build_lineage_entries(lake, origin, destination),
    }
    with project_ingest_lock(quota := StorageQuota.for_project(platform, project)):
        quota.check_tables(_read_for_lake(predictions_path))
        lake.create(TableSpec(destination, schema.remove_metadata()))
        lake.append(destination, _read_for_lake(predictions_path), digest=run_id, summary=markers)


def _read_for_lake(path: Path) -> Iterator[pa.Table]:
    """Reads predictions in parts that fit in memory, each of which becomes a data file."""
    with pq.ParquetFile(path, pre_buffer=False) as file:
        if not file.metadata.num_rows:
            yield file.read()
        yield from map(pa.table, file.iter_batches(_LAKE_FILE_ROWS))


def _check_source_timestamps(catalog: Catalog, table: str, path: Path) -> None:
    """Raises BadInput if the table backs a source and any row is missing a required timestamp."""
    schema, total = pq.read_schema(path), pq.read_metadata(path).num_rows
    resources = catalog.resources("Source")
    sources = (
        resource.definition
        for resource in resources
        if resource.spec["definition"]["table"] == table
    )
    for source in (resource for resource in sources if isinstance(resource, Source)):
        for name in (source.event_time, source.available_at):
            missing_count = total
            if name in schema.names and pa.types.is_timestamp(schema.field(name).type):
                missing_count = sum(
                    rows[name].null_count for rows in read_result_batches(path, [name])
                )
            if missing_count:
                raise BadInput(
                    f"{table} backs source {source.name}, which requires a timestamp in "
                    f"{name!r}; {missing_count:,} of {total:,} rows are missing it",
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
    platform: Installation,
    model: BatchModel,
    joined_path: Path,
    out: Path,
    on_progress: ProgressCallback,
) -> BatchCounts:
    """Scores the joined rows into ``out``, staging them in shared storage for remote nodes."""
    rows = pq.read_metadata(joined_path).num_rows
    runner, exchange_location = select_runner(platform, "predictions", rows, on_progress)
    if not exchange_location:
        return predict_file(model, joined_path, out, joined_path.parent, runner)
    with remote_scratch_dir(exchange_location) as scratch_dir:
        open_storage(scratch_dir).upload(joined_path, joined_path.name)
        return predict_file(model, f"{scratch_dir}/{joined_path.name}", out, scratch_dir, runner)
