"""Loads the online views that need repair, after deriving their tables where necessary."""

from __future__ import annotations

from tondo.app.access.roles import Identity
from tondo.app.data.derived.results import RepairedView
from tondo.app.data.derived.service.deriving import derive_with_upstream
from tondo.app.data.features import (
    Repair,
    find_repairs,
    load_grid_copy,
    load_view,
    publish_view,
    refresh_indexes,
    view_lock,
)
from tondo.app.errors import TondoError
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.records import clear_record
from tondo.app.installation.store_owner import claim_online_stores
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.derived.side_tables import locate_views
from tondo.features.offline.lake import Lake
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.online.view_ids import view_id
from tondo.features.system.progress import ProgressCallback


def repair_views(
    platform: Platform, caller: Identity, on_progress: ProgressCallback
) -> list[RepairedView]:
    """Carries out all repairs. The first failure is raised after the others are done."""
    results, errors = list[RepairedView](), list[TondoError]()
    claim_online_stores(platform)
    for name in dict.fromkeys(each.view.name for each in find_repairs(platform)):
        with view_lock(platform.home, name, on_progress):
            # A command that held the lock may have done the work.
            for repair in (each for each in find_repairs(platform) if each.view.name == name):
                try:
                    if repair.is_automatic:
                        results.append(_repair(platform, caller, repair, on_progress))
                except TondoError as error:
                    errors.append(error)
    if errors:
        raise errors[0]
    clear_record(platform.home, "online-repair")
    return results


def _repair(
    platform: Platform, caller: Identity, repair: Repair, on_progress: ProgressCallback
) -> RepairedView:
    view, lake = repair.view, platform.lake()
    for source in with_joined_sources([locate_views(lake, [view])[0].source]):
        if source.derived is not None and (source.is_open or not _has_rows(lake, source)):
            derive_with_upstream(
                platform, caller, source.name, on_progress, full=False, skip_check=False
            )
    (view,) = locate_views(
        lake, [platform.library().view(view.name) if view.source.is_open else view]
    )
    need = "an index of its items" if repair.index_id else "it as of the latest time of its grid"
    reason = repair.problem or f"a model needs {need}"
    with audit_attempt(platform, "FeatureView", view.name, "materialize", reason):
        if repair.grid is None:
            if not repair.index_id:
                load_view(platform, view, repair.until, on_progress, full=True)
            refresh_indexes(platform, [view], on_progress)
        else:
            load_grid_copy(
                platform, view, repair.grid, repair.until, on_progress, full=bool(repair.problem)
            )
            publish_view(platform, view)
    return {"view": view_id(view), "reason": reason}


def _has_rows(lake: Lake, source: Source) -> bool:
    state = read_state(lake, source.table)
    return state is not None and state.has_rows_of(source)
