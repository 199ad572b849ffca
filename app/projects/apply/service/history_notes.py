"""Adds notes and warnings to a plan based on existing table data and model versions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from tondo.app.catalog.changes import CREATE, DELETE, MEANING
from tondo.app.catalog.clearance import Gatekeeper, pointer_targets
from tondo.app.catalog.definitions import extract_definitions
from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.kept_views import frozen_reason, superseded_views
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceChange,
)
from tondo.app.catalog.specs import parse_version_reference
from tondo.app.catalog.view_versions import versions_in_use
from tondo.app.catalog.visibility import Visibility
from tondo.app.errors import NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import TondoError
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings


def with_history_notes(
    platform: MetadataAndLake, resources: Sequence[Resource], change_set: ChangeSet
) -> ChangeSet:
    """Adds notes to a plan for views that read empty columns or contradictory facts.

    Also warns if a deployment's new version is known to be held.
    """
    views = {resource.name: resource for resource in resources if resource.kind == "FeatureView"}
    sources = {resource.name: resource for resource in resources if resource.kind == "Source"}
    changes: list[ResourceChange] = []
    tables: set[str] | None = None
    for change in change_set["changes"]:
        notes: list[str] = []
        if change["kind"] == "FeatureView" and change["action"] in (CREATE, MEANING):
            view = views[change["name"]].definition
            tables = set(platform.tables()) if tables is None else tables
            if isinstance(view, FeatureView) and view.source.derived is not None:
                pass  # the stored rows may be about to be recomputed
            elif isinstance(view, FeatureView) and view.source.table in tables:
                notes += map(str, _view_notes(platform, view))
            elif isinstance(view, FeatureView) and view.source.at and view.source.schema:
                with suppress(TondoError, ModuleNotFoundError):  # reported at read time
                    notes += map(str, _view_notes(platform, view))
        elif change["kind"] == "Source" and change["action"] not in (CREATE, "unchanged"):
            notes += _new_column_notes(platform, sources.get(change["name"]))
        changes.append({**change, "consequences": [*change["consequences"], *notes]})
    change_set = {**change_set, "changes": changes}
    warnings = [
        *_held_version_warnings(platform, resources),
        *_frozen_warnings(platform, resources, changes),
    ]
    return with_findings(change_set, warnings)


def _frozen_warnings(
    platform: MetadataAndLake, resources: Sequence[Resource], changes: Sequence[ResourceChange]
) -> Iterator[Finding]:
    """Finds the model versions in use whose features the change would stop updating."""
    if not any(
        each["kind"] == "Source" and each["action"] in (DELETE, MEANING) for each in changes
    ):
        return
    deleted = {f"{each['kind']}/{each['name']}" for each in changes if each["action"] == DELETE}
    with platform.catalog() as catalog, platform.gallery() as registry:
        visibility = Visibility(platform.identity, catalog.resources("Project"))
        planned = {
            r.address: r
            for r in (*catalog.resources("ModelFamily", "Source"), *resources)
            if r.address not in deleted
        }
        families = {
            r.name for r in planned.values() if r.kind == "ModelFamily" and visibility.is_visible(r)
        }
        versions = {
            v.name: v for _, v in versions_in_use(catalog, registry) if v.family in families
        }
    if not versions:
        return
    old, new = platform.library(), Library()
    new.add(*extract_definitions(each for each in planned.values() if each.kind == "Source"))
    for view in superseded_views(Library(), versions.values(), platform.artifacts().path):
        if (reason := frozen_reason(view, new)) and not frozen_reason(view, old):
            users = (
                v for v in versions.values() if view.fingerprint in v.lineage.features.values()
            )
            for version in users:
                yield Finding(
                    "frozen-features",
                    f"{version.name} reads {view.name}, which would get no new values as it was "
                    f"trained, because {reason}",
                    "Keep the old source beside a new one until the model is trained again.",
                    subject=version.family,
                    severity="error",
                )


def _held_version_warnings(
    platform: MetadataStores, resources: Sequence[Resource]
) -> Iterator[Finding]:
    deployments = [each for each in resources if each.kind == "Deployment"]
    if not deployments:
        return
    with platform.catalog() as catalog, platform.gallery() as registry:
        visibility = Visibility(platform.identity, catalog.resources("Project"))
        applied_specs = {each.name: each.spec for each in catalog.resources("Deployment")}
        for deployment in deployments:
            new_spec = deployment.spec
            old_spec, family = applied_specs.get(deployment.name, new_spec), new_spec["family"]
            if old_spec["family"] != family or old_spec["version"] == new_spec["version"]:
                continue
            stored_family = catalog.find("ModelFamily", family)
            if not (
                visibility.is_visible(stored_family.resource)
                if stored_family
                else visibility.is_complete
            ):
                continue
            status = catalog.get("Deployment", deployment.name).status
            keeper = Gatekeeper(catalog, registry, platform.artifacts(), platform.clock)
            with suppress(NotFound):  # the referenced version may not be trained yet
                version = registry.get(family, parse_version_reference(new_spec["version"]))
                old = keeper.predecessor(version, progress_from_status(status).serving)
                clearance = keeper.ask(version, old, pointer_targets(deployment))
                if clearance.state == "held":
                    yield Finding(
                        "held-version",
                        f"{deployment.address}: {version.name} will not be served: {clearance.why}",
                        "To serve it anyway, run after the apply: tondo rollout promote "
                        f"{deployment.name} --force --reason TEXT",
                        subject=family,
                    )


def _new_column_notes(platform: OfflineStores, resource: Resource | None) -> Iterator[str]:
    """Reports new source columns missing from existing rows, as models may read them directly."""
    source = resource and resource.definition
    if isinstance(source, Source) and source.schema and source.table in platform.tables():
        table = platform.lake().describe(source.table)
        existing_columns = (*table.schema.names, source.before_image)  # this flag is optional
        new_columns = [repr(name) for name in source.given_columns if name not in existing_columns]
        if new_columns and table.rows and source.derived is None:
            yield (
                f"the {table.rows:,} existing rows in table {source.table} "
                f"have no values for {', '.join(new_columns)}"
            )


def _view_notes(platform: OfflineStores, view: FeatureView) -> Iterator[Finding]:
    # Imported lazily so that plans without tables don't load the Parquet libraries.
    from tondo.features.offline.checks.column_history import missing_history_remarks
    from tondo.features.offline.checks.load_review import added_rows_reader, review_facts
    from tondo.features.offline.tables.lake_events import with_table_schema

    lake, table = platform.lake(), view.source.table
    yield from missing_history_remarks(view, lake)
    if view.source.has_facts and not view.source.at and (snapshot := lake.describe(table).snapshot):
        stored_source = with_table_schema(replace(view.source, schema=None), lake)
        yield from review_facts(
            added_rows_reader(lake, table, None, snapshot), stored_source, [view]
        )
