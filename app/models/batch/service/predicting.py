"""Runs a batch prediction into a file or a lake table, with the checks that each needs."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.namespaces import TABLE
from tondo.app.installation.audit_log.record import audit_attempt, audit_failures
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.table_owners import (
    predictions_table,
    resolve_batch_table,
    table_projects,
)
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.batch.service.batch import Batch, create_scorer, prepare_rows
from tondo.app.models.batch.service.input_rows import InputTable
from tondo.app.models.batch.service.to_table import predict_to_table
from tondo.app.models.batch.service.work_folder import WorkFolder
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.permissions import not_found_error
from tondo.app.operations.project_lookup import model_project
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.outputs import check_output, sibling_scratch_dir, write_tables
from tondo.features.system.progress import ProgressCallback
from tondo.features.values import time_ranges
from tondo.training.package.answer import PREDICTION


def write_file(
    platform: Platform, batch: Batch, out: Path, on_progress: ProgressCallback
) -> BatchPredictionResult:
    """Writes the predictions for all of a batch's rows. Raises BadInput or NotFound."""
    wait_for_erasures(platform.home)
    scorer, table = create_scorer(platform, batch, on_progress), None
    check_output(out, pa.schema([(PREDICTION, scorer.answer.arrow)]))
    if isinstance(batch.rows, str):
        input_table = InputTable.open(platform, batch.rows, batch.time_column)
        table = input_table, time_ranges.merge([batch.span])
    with sibling_scratch_dir(out) as folder, scorer.suggesting_k():
        rows = prepare_rows(platform, batch, scorer, folder, table)
        with scorer.score(rows.path, rows.time_column, WorkFolder(folder), rows.findings) as scored:
            count = write_tables(out, scored.read())
    return batch.result(str(out), count, scored.snapshots, scored.findings)


def write_table(
    platform: Platform, batch: Batch, out: str, project: str, on_progress: ProgressCallback
) -> BatchPredictionResult:
    """Adds the missing predictions to a project's table, and records that in the audit log.

    The name gets a prefix if another project uses it. Raises Conflict if the table is reserved.
    """
    subject = batch.model.name
    with audit_failures(platform, "", subject, "predict", f"out={out}, run={batch.run}"):
        table = predictions_table(platform, project, _stored_name(platform, project, out))
    with audit_attempt(platform, "", subject, "predict", f"out={table}, run={batch.run}"):
        result = predict_to_table(platform, batch, table, project, on_progress)
    note = f"In project {project}, {out} is stored as {table}."
    return with_findings(result, [Finding("stored-name", note, subject=table)] * (table != out))


def output_project(platform: MetadataStores, project: str, model: str) -> str:
    """Returns the caller's project if it exists, or else the model's project."""
    with platform.catalog() as catalog:
        exists = catalog.find("Project", project) is not None
    return project if exists else model_project(platform, model)


def readable_table(platform: Platform, caller: Identity, project: str, name: str) -> str:
    """Returns the stored name of a project's table. Raises NotFound unless the caller may read it.

    Members can read their sources' tables and batch predictions, and what other projects share.
    """
    table = _stored_name(platform, project, name)
    table = resolve_batch_table(platform, project, table) or table
    if caller.may(Role.VIEWER, ALL_PROJECTS):
        return table
    is_source = any(each.table == table for each in platform.library().sources())
    if any(caller.may(Role.VIEWER, each) for each in table_projects(platform, table)) or (
        is_source and DataAccess(platform, caller).rights.can_read_table(table)
    ):
        return table
    raise not_found_error("table", name)


def _stored_name(platform: MetadataStores, project: str, table: str) -> str:
    return platform.names(TABLE).find_stored_name(project, TABLE, table) or table
