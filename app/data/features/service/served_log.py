"""Reads served features back from the prediction logs in the lake."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import NotFound
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.log_sample import sample_log
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.served import NOWHERE, Position
from tondo.features.values.dtypes import to_arrow
from tondo.serving.arms.split import SHADOW
from tondo.serving.prediction_logs.buffer import LOG_PREFIX, table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.serving.prediction_logs.records import feature_columns
from tondo.training.artifacts import ArtifactStore
from tondo.training.gallery import Gallery
from tondo.training.package import Package, load_package
from tondo.training.package.towers import TOWER_NAMES

FamilyVersion = tuple[str, int]
"""A model version: its family name and version number."""
NON_SHADOW_FILTER = Condition("arm", "!=", SHADOW)
"""Selects the predictions that were returned to a client, excluding shadow traffic."""
_RECOMPUTABLE_SUBSTITUTES = pa.array(["none", "stale", "ambiguous", "skewed"])
"""The fallback kinds that can be verified. A stale value is still correct for its position."""
_PARSE_BATCH_ROWS = 20_000


def served_versions(lake: Lake, service: str) -> list[FamilyVersion]:
    """Returns a sorted list of the model versions that used a service's features."""
    versions: set[FamilyVersion] = set()
    names = [service, *(f"{service}.{side}" for side in TOWER_NAMES)]
    for table in _log_tables(lake):
        log, service_filter = LakeEvents(lake, table), [Condition("service", "in", names)]
        for rows in log.pieces(log.latest(), ["family", "version"], service_filter):
            distinct_rows = rows.group_by(rows.column_names).aggregate([])
            versions |= {(row["family"], row["version"]) for row in distinct_rows.to_pylist()}
    return sorted(versions)


def logged_version_filter(lake: MaintainedLake, family: str) -> Callable[[int], bool]:
    """Returns a function that checks whether a model version may appear in the prediction log.

    The check uses only per-file statistics, so it can return false positives.
    """
    tables = prediction_tables(lake, table_name(family))
    spans = [span for table in tables for span in lake.spans(table, "version")]
    return lambda version: any(span.least <= version <= span.most for span in spans)


def load_version_plan(
    store: ArtifactStore, gallery: Gallery, version: FamilyVersion
) -> ServicePlan | None:
    """Loads a model version's feature plan. Returns None if its package is missing."""
    package = load_version_package(store, gallery, version)
    return None if package is None else package.plan


def load_version_plans(
    store: ArtifactStore, gallery: Gallery, version: FamilyVersion, *, with_candidates: bool = False
) -> list[ServicePlan]:
    """Loads the feature plans of a version and its submodels, or [] if the package is missing."""
    package = load_version_package(store, gallery, version)
    if package is None:
        return []
    submodels = (
        load_package(package.path / name, f"{package.digest}/{name}") for name in package.parts
    )
    plan = package.manifest.full_plan if with_candidates else package.plan
    return [plan, *(submodel.plan for submodel in submodels)]


def load_version_package(
    store: ArtifactStore, gallery: Gallery, version: FamilyVersion
) -> Package | None:
    """Loads a model version's package. Returns None if it is missing."""
    try:
        digest = gallery.get(*version).digest
        return load_package(store.path(digest), digest)
    except NotFound:
        return None


def read_logged_rows(
    lake: MaintainedLake, plan: ServicePlan, versions: Collection[FamilyVersion]
) -> LoggedRows | None:
    """Reads the prediction log rows for a service and model versions, or None if none match.

    Each large log table is sampled at random.
    """
    logs = (_read_log(lake, table, plan, versions) for table in _log_tables(lake))
    parts = [log for log in logs if log is not None]
    if len(parts) < 2:
        return parts[0] if parts else None
    first_part = parts[0]
    return LoggedRows(
        pa.concat_tables([part.spine for part in parts]),
        {n: pa.concat_arrays([part.values[n] for part in parts]) for n in first_part.values},
        {r: [p for part in parts for p in part.positions[r]] for r in first_part.positions},
        {n: np.concatenate([part.checked[n] for part in parts]) for n in first_part.checked},
        sum(part.omitted_rows for part in parts),
    )


def filter_by_versions(rows: pa.Table, versions: Collection[FamilyVersion]) -> pa.Table:
    """Filters log rows to the predictions served by these versions."""
    mask = pa.chunked_array([np.zeros(rows.num_rows, dtype=bool)])
    for family, version in versions:
        family_mask = pc.equal(rows.column("family"), family)
        version_mask = pc.equal(rows.column("version"), version)
        mask = pc.or_(mask, pc.and_(family_mask, version_mask))
    return rows.filter(mask)


def find_request_rows(lake: Lake, request_id: str, *where: Condition) -> Iterator[pa.Table]:
    """Yields a request's logged rows, one table at a time.

    ``request_id`` may also be a row id, such as ``ID/1``.
    """
    ids = [request_id, request_id.rpartition("/")[0]]
    for table in _log_tables(lake):
        rows = lake.scan(table, where=[*where, Condition("request_id", "in", ids)])
        if rows.num_rows:
            yield rows


def count_log_rows(lake: MaintainedLake, *plans: ServicePlan) -> int:
    """Counts the rows in the prediction logs that contain the features of one of the plans."""
    outputs = [{output.column for output in plan.outputs} for plan in plans]
    tables = [
        table
        for table in _log_tables(lake)
        if any(map({*lake.describe(table).schema.names}.issuperset, outputs))
    ]
    return sum(span.rows for table in tables for span in lake.spans(table, "at"))


def _log_tables(lake: Lake) -> list[str]:
    return [table for table in lake.tables() if table.startswith(LOG_PREFIX)]


def _read_log(
    lake: MaintainedLake, table: str, plan: ServicePlan, versions: Collection[FamilyVersion]
) -> LoggedRows | None:
    names = lake.describe(table).schema.names
    outputs = [output.column for output in plan.outputs]
    if not versions or not set(outputs) <= set(names):
        return None
    filters = [
        Condition("service", "==", plan.name),
        Condition("version", "in", sorted({number for _, number in versions})),
    ]
    sample = sample_log(
        lake, [table], names, filters, lambda rows: filter_by_versions(rows, versions)
    )
    if not sample.total:
        return None
    omitted_rows = sample.total - sample.rows.num_rows
    return replace(to_logged_rows(sample.rows, plan), omitted_rows=omitted_rows)


def to_logged_rows(rows: pa.Table, plan: ServicePlan) -> LoggedRows:
    """Extracts a plan's spine, served values and positions from prediction log rows."""
    features = feature_columns(rows.schema)
    positions = [orjson.loads(text) for text in rows.column("positions").to_pylist()]
    outputs = [output.column for output in plan.outputs]
    return LoggedRows(
        spine_from_log(rows, plan),
        {name: rows.column(name).combine_chunks() for name in outputs},
        {view.role: [_parse_position(p.get(view.role)) for p in positions] for view in plan.views},
        {name: _checkable_mask(rows, features.index(name)) for name in outputs},
    )


def spine_from_log(rows: pa.Table, plan: ServicePlan) -> pa.Table:
    """Builds a spine from the entity keys, request fields and timestamps of logged rows."""
    # Parsed JSON takes many times the memory of its columns.
    starts = range(0, rows.num_rows or 1, _PARSE_BATCH_ROWS)
    return pa.concat_tables(
        _parse_spine(rows.slice(start, _PARSE_BATCH_ROWS), plan) for start in starts
    )


def _parse_spine(rows: pa.Table, plan: ServicePlan) -> pa.Table:
    entities = [orjson.loads(text) for text in rows.column("entities").to_pylist()]
    requests = [orjson.loads(text) for text in rows.column("request").to_pylist()]
    columns = {
        name: _extract_column(entities, name, dtype) for name, dtype in plan.key_columns.items()
    }
    columns |= {
        name: _extract_column(
            [{**e, **r} for e, r in zip(entities, requests, strict=True)], name, dtype
        )
        for name, dtype in (plan.request_columns | plan.optional_columns).items()
    }
    return pa.table({**columns, REQUEST_TIME_COLUMN: rows.column("at")})


def _extract_column(rows: Sequence[Mapping[str, Any]], name: str, dtype: str) -> pa.Array:
    # Requests from before a field was added do not have it.
    return pa.array([row.get(name) for row in rows], to_arrow(dtype))


def _parse_position(data: Mapping[str, Any] | None) -> Position:
    if data is None:
        return NOWHERE
    return Position(data["version"], data["cut"], tuple(data["offsets"]))


def _checkable_mask(rows: pa.Table, index: int) -> Any:
    is_valid = pc.not_equal(pc.list_element(rows.column("states"), index), "error")
    is_recomputable = pc.is_in(
        pc.list_element(rows.column("substitutes"), index), _RECOMPUTABLE_SUBSTITUTES
    )
    return np.asarray(pc.and_(is_valid, is_recomputable).to_numpy())


VersionFilter = Callable[[str, int], bool]
"""A predicate for whether the caller may see the log of a model family's version."""


def find_logged_row(
    lake: Lake, request_id: str, is_visible: VersionFilter | None = None
) -> pa.Table:
    """Returns a request's row from the prediction log, or raises NotFound.

    Clients choose request ids, so an id may occur in several projects.
    """
    for rows in find_request_rows(lake, request_id, NON_SHADOW_FILTER):
        matches = rows.filter(pc.equal(request_ids(rows), request_id))
        versions = matches.select(["family", "version"]).slice(0, 1).to_pylist()
        if versions and (is_visible is None or is_visible(*versions[0].values())):
            return matches.slice(0, 1)
    raise NotFound(
        f"request {request_id!r} not found in the prediction log",
        "Use the request_id from a response. Requests are logged after a few seconds, unless "
        "log_rate skips them or the client supplied the features.",
    )


def request_ids(rows: pa.Table) -> pa.ChunkedArray:
    """Returns an id per logged row: ``id`` for a request's first row, then ``id/1`` and so on."""
    ids, row_numbers = rows.column("request_id"), rows.column("row")
    suffixed_ids = pc.binary_join_element_wise(ids, row_numbers.cast(pa.string()), "/")
    return pc.if_else(pc.equal(row_numbers, 0), ids, suffixed_ids)
