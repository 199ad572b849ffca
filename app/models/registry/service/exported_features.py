"""Copies the online features that a version reads into its export file."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.served_models import deployed_models, serving_policies
from tondo.app.catalog.store import Catalog
from tondo.app.data.features import check_readable, index_definition, index_lock, update_index
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import read_pending, wait_for_erasures
from tondo.app.installation.store_owner import check_online_stores
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.registry.results import ExportedView
from tondo.app.models.registry.service.bundle import ServedAs
from tondo.app.models.registry.service.export_freshness import load_missing_grid_copies
from tondo.app.operations.permissions import mask_not_found
from tondo.app.operations.project_lookup import projects_by_family
from tondo.app.times import format_time
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.online.copying.changes import view_changes
from tondo.features.online.copying.selection import KeyParts, Selection
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.provenance import Version
from tondo.features.online.scanning import watermark
from tondo.features.online.store import OnlineReads
from tondo.features.online.view_ids import view_id
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows, cast_batch, read_file_batches
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.keys import key_bytes
from tondo.serving.inputs.policy import ServingPolicy, index_by_model
from tondo.training.gallery import ModelVersion
from tondo.training.package.candidates.stored import usable_header
from tondo.training.package.plans import package_plans, stored_views


@dataclass(frozen=True, slots=True)
class FeatureChoice:
    """Who exports features, and the table with their entities' keys, or None for all entities."""

    caller: Identity
    keys: Path | None
    advance: ProgressCallback


def served_as(platform: MetadataStores, family: str) -> list[ServedAs]:
    """Returns the names under which a family is deployed, or else the family's own name."""
    with platform.catalog() as catalog:
        resources = catalog.resources("Deployment", "Project")
    policies = index_by_model(serving_policies(resources))
    deployments = [
        (name, spec.part, resource.project)
        for name, (resource, spec) in deployed_models(resources).items()
        if spec.family == family
    ]
    return [
        {
            "name": name,
            "part": part,
            # The file does not have the fallback model.
            "policy": replace(policies.get(name, ServingPolicy(name, family)), fallback="").data(),
            "project": project,
        }
        for name, part, project in deployments
        or [(family, "", projects_by_family(platform).get(family, ""))]
    ]


def export_features(
    platform: Platform, version: ModelVersion, choice: FeatureChoice, file: Path
) -> list[ExportedView]:
    """Writes the features to ``file``. Raises Conflict if a view is not ready to be copied."""
    plans = package_plans(platform.artifacts().path(version.digest))
    views = stored_views(plans)
    with mask_not_found(choice.caller, "Features of", version.name), platform.catalog() as catalog:
        _check_access(catalog, choice.caller, {view.name for view in views.values()})
    keys = None if choice.keys is None else _read_keys(choice.keys, plans)
    item_index = index_definition(platform, version)
    if keys is not None and (item := version.inputs.get("item")) in keys.column_names:
        raise BadInput(
            f"{version.name} chooses among all items, so they cannot be restricted by {item}",
            f"Remove {item} from the table, or use --features all.",
        )
    selections = {} if keys is None else _select_entities(plans, keys)
    details = f"{version.name}, {'all entities' if keys is None else f'{len(keys):,} keys'}"
    wait_for_erasures(platform.home)
    check_online_stores(platform)
    load_missing_grid_copies(platform, plans[0], choice.advance)
    erasures, store, results = (
        _erasure_stamp(platform.home),
        platform.online(),
        list[ExportedView](),
    )
    with (
        audit_attempt(platform, "ModelFamily", version.family, "export features", details),
        closing(FeatureCopy(file)) as copy,
    ):
        online_versions = [_current_version(platform.home, store, name) for name in views]
        for index, online_version in enumerate(online_versions):
            view = views[online_version.view]
            choice.advance(f"export {view.name}", index, len(views))
            selection, columns = selections.get(view_id(view), (None, []))
            state = copy.apply(view_changes(store, online_version, selection=selection), selection)
            if online_version.view != view_id(view):
                continue
            results.append(
                {
                    "view": view.name,
                    "entities": copy.count_entities(online_version.view),
                    "asOf": format_time(watermark(online_version, state.positions)),
                    "keys": columns,
                }
            )
        _check_some_key_matches(results)
        if item_index:
            with index_lock(platform.home):  # that of a version without an alias could be dropped
                if not usable_header(store, item_index.plan.index_id):
                    update_index(platform, item_index, choice.advance)
                copy.apply(view_changes(store, store.versions(item_index.plan.index_id)[0]))
        if _erasure_stamp(platform.home) != erasures or read_pending(platform.home).requests:
            raise Conflict("an erasure began during the export", "Export the version again.")
        copy.freeze()
    return results


def _check_access(catalog: Catalog, caller: Identity, views: Collection[str]) -> None:
    check_readable(catalog, caller, {f"FeatureView/{name}" for name in views})
    # Nothing says any more who may read the cells that a deleted view has left behind.
    is_deleted = any(catalog.find("FeatureView", name) is None for name in views)
    if is_deleted and not caller.may(Role.OPERATOR, ALL_PROJECTS):
        raise NotFound("resource not found")


def _check_some_key_matches(views: Sequence[ExportedView]) -> None:
    """One view may well have no events for the chosen keys, but all of them suggest a mistake."""
    by_columns = defaultdict[tuple[str, ...], int](int)
    for view in views:
        by_columns[tuple(view["keys"])] += view["entities"]
    for columns, entity_count in by_columns.items():
        if columns and not entity_count:
            raise BadInput(
                f"the online store has none of the keys in {' with '.join(columns)}",
                "Check the table's values, or leave a column out.",
            )


def _current_version(home: Home, store: OnlineReads, view: str) -> Version:
    hint = f"Run: tondo features materialize {view.partition('@')[0]}"
    if not (versions := store.versions(view)):
        raise Conflict(f"view {view} is not in the online store", hint)
    for stale in read_pending(home).stale_views:
        if versions[0] in stale.versions and not stale.is_outage_snapshot:
            raise Conflict(f"view {view} has not been rebuilt since an erasure", hint)
    return versions[0]


def _erasure_stamp(home: Home) -> set[tuple[str, int]]:
    """Changes whenever an erasure begins or ends, since both write a proof."""
    return {(f.name, f.stat().st_mtime_ns) for f in home.erasures.glob("[!.]*.json")}


def _read_keys(path: Path, plans: Sequence[ServicePlan]) -> pa.Table:
    """Reads those of the plans' key columns that the table has."""
    if not path.is_file():
        raise NotFound(f"file {path} not found", "Pass all, or a table file with entity keys.")
    schema = {name: dtype for plan in plans for name, dtype in plan.key_columns.items()}
    rows = TypedRows.from_file(data_file(path), schema, Format())
    if not (schema := {name: dtype for name, dtype in schema.items() if name in rows.names}):
        names = sorted({name for plan in plans for name in plan.key_columns})
        raise BadInput(
            f"{path.name} has none of the model's key columns",
            f"Add {' or '.join(names)}." if names else "Use --features all.",
        )
    tables = [
        cast_batch(rows.file, batch, schema, rows.format, rows.names, rows.remarks)
        for batch in read_file_batches(rows.reader, [rows.names[name] for name in schema])
    ]
    if not sum(table.num_rows for table in tables):
        raise BadInput(f"{path.name} has no rows", "List one key per row, or use --features all.")
    return pa.concat_tables(tables).select(list(schema))


def _select_entities(
    plans: Sequence[ServicePlan], keys: pa.Table
) -> Mapping[str, tuple[Selection, list[str]]]:
    """Returns the selection and its columns for each view that the table restricts."""
    lookups = defaultdict[str, list[ViewPlan]](list)
    for lookup in (view for plan in plans for view in plan.views):
        lookups[view_id(lookup.view)].append(lookup)
    selections = {}
    for view, roles in lookups.items():
        columns_by_role = [
            {i: name for i, name in enumerate(role.key_columns) if name in keys.column_names}
            for role in roles
        ]
        if all(columns_by_role):
            values = defaultdict[KeyParts, frozenset[bytes]](frozenset)
            for columns in columns_by_role:
                values[tuple(columns)] |= frozenset(_encode_keys(keys, [*columns.values()]))
            names = sorted({name for columns in columns_by_role for name in columns.values()})
            selections[view] = Selection(len(roles[0].key_columns), dict(values)), names
        elif any(columns_by_role):
            role = roles[columns_by_role.index({})]
            raise BadInput(
                f"{role.view.name} is also looked up by {', '.join(role.key_columns)}, so all of "
                "its entities would be exported",
                "Add that column to the table, if requests send it. Or use --features all.",
            )
    if lookups and not selections:
        raise BadInput(
            f"no view can be restricted by {', '.join(keys.column_names)} alone",
            "Add the model's other key columns to the table, or use --features all.",
        )
    return selections


def _encode_keys(keys: pa.Table, names: Sequence[str]) -> Iterator[bytes]:
    def values(column: Any) -> list[Any]:
        is_time = pa.types.is_timestamp(column.type)
        return list((column.cast(pa.int64()) if is_time else column).to_pylist())

    return filter(None, map(key_bytes, zip(*(values(keys[n]) for n in names), strict=True)))
