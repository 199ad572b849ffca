"""Builds training data from the features that were logged at serving time.

Features are not recomputed. Each spine row references a request ID, and is joined to that request's
features, timestamp and model version in the prediction log.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.data.features import (
    NON_SHADOW_FILTER,
    FamilyVersion,
    filter_by_versions,
    load_version_plan,
    request_ids,
)
from tondo.app.errors import BadInput
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.run_folder import SERVED_FEATURES_FILE
from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Condition, Lake
from tondo.features.reading.files import file_digest
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame, refit_mask
from tondo.training.definition.partitions import PARTITION_OUTPUT, without_partition_output
from tondo.training.gallery import Gallery, having
from tondo.training.package.columns import compute_column, output_types, resolve_refs
from tondo.training.rows.labeled_spine import LabeledSpine
from tondo.training.rows.spine import read_spine, spine_table

SERVED_AT_COLUMN, SERVED_BY_COLUMN = "__served_at", "__served_by"
"""Column names for the request timestamp and the model version that served the request."""


def build_served_frame(
    model: CanvasModel,
    plan: ServicePlan,
    lake: Lake,
    versions: Collection[FamilyVersion],
    folder: Path,
    required_plans: Collection[ServicePlan] = (),
    sources: Collection[Source] = (),
    labeled_spine: LabeledSpine | None = None,
) -> TrainingFrame:
    """Joins labeled rows, by request ID, to the features logged for ``versions``.

    Unmatched rows are dropped. The result includes the keys and request fields that
    ``required_plans`` read. See ``read_spine`` for ``sources``. Rows with delayed labels must be
    passed as ``labeled_spine``. Raises BadInput if no rows match.
    """
    if labeled_spine is None:
        rows, plans = spine_table(model, lake), [plan, *required_plans]
        snapshots = {model.spine.place: rows.latest()}
        spine = read_spine(model, rows, snapshots[model.spine.place], plans, sources)
    else:
        spine, snapshots = labeled_spine.rows, dict(labeled_spine.snapshots)
    tables, logged_rows = logged_features(lake, without_partition_output(plan), versions)
    joined_rows = None if logged_rows is None else join_log(spine, model.spine.served, logged_rows)
    if joined_rows is None or not joined_rows.num_rows:
        raise BadInput(
            f"no row in {model.spine.place} matches a logged request for service {plan.name!r}",
            f"Store each prediction's request_id in {model.spine.served!r}.",
        )
    if plan.outputs[-1].column == PARTITION_OUTPUT:  # other versions have not logged it
        expr = resolve_refs(plan.requests[-1].derived[0][1])
        schema = {**plan.key_columns, **plan.request_columns, **output_types(plan)}
        values = compute_column(expr, schema, joined_rows)
        joined_rows = joined_rows.append_column(PARTITION_OUTPUT, values)
    if model.refits_all:
        joined_rows = joined_rows.filter(refit_mask(model, joined_rows))
    path = folder / SERVED_FEATURES_FILE
    pq.write_table(joined_rows, path)
    snapshots |= {name: lake.describe(name).snapshot or 0 for name in tables}
    record: dict[str, Any] = {"snapshots": snapshots, "digest": file_digest(path)}
    if labeled_spine is not None:
        record["notes"] = tuple(map(str, labeled_spine.messages))
    return TrainingFrame(plan, (path,), record)


def logged_features(
    lake: Lake, plan: ServicePlan, versions: Collection[FamilyVersion]
) -> tuple[list[str], pa.Table | None]:
    """Returns a service's log tables and the features logged for these versions."""
    log_tables = [name for name in lake.tables() if name.startswith(LOG_PREFIX)]
    outputs = {output.column for output in plan.outputs}
    tables = [name for name in log_tables if outputs <= set(lake.describe(name).schema.names)]
    if not tables:
        return [], None
    parts = [_read_log(lake, name, plan, versions) for name in tables]
    return tables, pa.concat_tables([part for part in parts if part.num_rows] or parts[:1])


def compatible_versions(
    platform: MetadataStores, gallery: Gallery, plan: ServicePlan
) -> set[FamilyVersion]:
    """Returns the model versions whose feature definitions are compatible with the plan."""
    versions = set()
    for version in gallery.search(having("service", plan.name)):
        if version.service == plan.name:  # searches ignore case
            name = (version.family, version.version)
            version_plan = load_version_plan(platform.artifacts(), gallery, name)
            if version_plan is not None and plan_covers(
                version_plan, without_partition_output(plan)
            ):
                versions.add(name)
    return versions


def _read_log(
    lake: Lake, name: str, plan: ServicePlan, versions: Collection[FamilyVersion]
) -> pa.Table:
    """Reads the request IDs and logged features for these versions, excluding shadow traffic."""
    outputs = [output.column for output in plan.outputs]
    metadata_columns = ["request_id", "row", "family", "version", "at"]
    filters = [NON_SHADOW_FILTER, Condition("service", "==", plan.name)]
    rows = filter_by_versions(
        lake.scan(name, columns=[*metadata_columns, *outputs], where=filters), versions
    )
    serving_columns = {
        SERVED_AT_COLUMN: rows.column("at"),
        SERVED_BY_COLUMN: rows.column("version"),
    }
    features = {column: rows.column(column) for column in outputs}
    return pa.table({"id": request_ids(rows), **serving_columns, **features})


def join_log(spine: pa.Table, id_column: str, logged_rows: pa.Table) -> pa.Table:
    """Joins spine rows to their logged features, in order. A duplicate ID uses its first entry."""
    logged_rows = logged_rows.sort_by(SERVED_AT_COLUMN)
    ids, first_indices = np.unique(logged_rows.column("id").to_numpy(), return_index=True)
    indices = pc.index_in(spine.column(id_column), pa.array(ids, pa.string()))
    is_logged = pc.is_valid(indices)
    rows = pa.array(first_indices).take(indices.filter(is_logged).combine_chunks())
    joined_rows, values = spine.filter(is_logged), logged_rows.drop_columns(["id"]).take(rows)
    for name in values.column_names:
        joined_rows = joined_rows.append_column(values.schema.field(name), values.column(name))
    return joined_rows
