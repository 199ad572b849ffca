"""Daily feature snapshots that tier 1 models fall back to if the online store is down."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import services_by_family, serving_policies
from tondo.app.catalog.view_versions import ActiveDefinitions
from tondo.app.data.features.results.online import OutageSnapshot
from tondo.app.data.features.service.online import materialization_lock
from tondo.app.errors import Conflict, TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.records import clear_record
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_views
from tondo.features.durations import DAY
from tondo.features.online.materialize import materialize
from tondo.features.online.view_ids import view_id
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.failures import FunctionUnavailable


def take_snapshots(
    platform: Platform, library: Library, on_progress: ProgressCallback
) -> list[OutageSnapshot]:
    """Snapshots each view that tier 1 models read, using the data in the lake.

    Raises Conflict if the online store is embedded: a snapshot on the same disk would not help.
    Raises FunctionUnavailable only after the other views have their snapshots.
    """
    store, lake = platform.outage_store(), platform.lake()
    if store is None:
        raise Conflict(
            "snapshots are not supported with the embedded online store",
            "Set online.store to redis or cassandra to use snapshots.",
        )
    now = platform.clock.now()
    reports, function_errors = [], []
    for view in _views_to_snapshot(platform, library).values():
        with materialization_lock(platform.home, view, "outage") as scratch:
            try:
                reports.append(
                    materialize(
                        locate_views(lake, [view])[0],
                        lake,
                        store,
                        now,
                        now=now,
                        progress=on_progress,
                        scratch=scratch,
                    )
                )
            except FunctionUnavailable as error:
                function_errors.append(
                    FunctionUnavailable(f"view {view.name}: {error.what}", error.hint)
                )
    platform.upload_outage_snapshots()
    if function_errors:
        raise function_errors[0]
    clear_record(platform.home, "snapshot")
    return [{"view": each.version.view, "cut": now, "keys": each.keys} for each in reports]


def is_snapshot_due(platform: Platform, library: Library) -> bool:
    """Checks whether any tier 1 view's snapshot is missing or more than a day old."""
    store = platform.outage_store()
    if store is None:
        return False
    stale_before = platform.clock.now() - DAY
    names = _views_to_snapshot(platform, library)
    return any(all(v.cut < stale_before for v in store.versions(name)) for name in names)


def _views_to_snapshot(platform: MetadataAndLake, library: Library) -> Mapping[str, FeatureView]:
    """Returns the views that tier 1 models use, skipping views whose table does not exist yet."""
    with platform.catalog() as catalog:
        resources = catalog.resources()
    families = {policy.family for policy in serving_policies(resources) if policy.tier == 1}
    views = {
        **_applied_views(resources, families, library),
        **_older_trained_views(platform.active_definitions(), resources, families),
    }
    tables = set(platform.lake().tables())
    available_ids = (
        n for n, v in views.items() if v.source.at is not None or v.source.table in tables
    )
    return {name: views[name] for name in available_ids}


def _older_trained_views(
    definitions: ActiveDefinitions, resources: Sequence[Resource], families: set[str]
) -> Mapping[str, FeatureView]:
    """Returns the older view definitions that these families' deployments were trained on."""
    addresses = {
        r.address for r in resources if r.kind == "Deployment" and r.spec["family"] in families
    }
    return {
        view_id(view): view
        for view in definitions.retained_views()
        if not addresses.isdisjoint(definitions.readers[view.fingerprint])
    }


def _applied_views(
    resources: Sequence[Resource], families: set[str], library: Library
) -> Mapping[str, FeatureView]:
    """Returns the views that these families use, keyed by online view id."""
    services = services_by_family(resources)
    views: dict[str, FeatureView] = {}
    for family in sorted(families & services.keys()):
        try:
            plan = resolve(library, services[family])
        except TondoError:
            continue  # a table does not exist yet, so there is nothing to snapshot
        views |= {view_id(view_plan.view): view_plan.view for view_plan in plan.views}
    return views
