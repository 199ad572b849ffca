"""Rebuilds the online views in which other entities' features include erased events.

Such views are recorded before anything is removed, because only the erased rows reveal them. The
record also makes readers return errors for incomplete cells, until their versions are dropped.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from tondo.app.data.features import materialization_lock
from tondo.app.data.features import materialize as materialize_view
from tondo.app.errors import TondoError
from tondo.app.governance.erasure.service.feature_values import cell_key_columns
from tondo.app.governance.erasure.service.scope import ErasureScope, entity_views
from tondo.app.governance.erasure.service.survey import Survey
from tondo.app.installation.pending_erasures import edit_pending, read_pending
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.derived.side_tables import locate_views
from tondo.features.online.materialize import materialize
from tondo.features.online.provenance import Version
from tondo.features.online.reads.erasure_mask import StaleView, key_digest
from tondo.features.online.store import OnlineStore
from tondo.features.online.view_ids import base_view_id, view_id
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import declared_table


@dataclass(slots=True)
class RebuildReport:
    """The names of the views that were rebuilt, skipped or failed, and the ids of unused ones."""

    rebuilt: set[str] = field(default_factory=set)
    skipped: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    unused: set[str] = field(default_factory=set)
    still_served: dict[str, Sequence[str]] = field(default_factory=dict)
    """The consumers of each view that can no longer be computed, by view id."""


def active_views(platform: MetadataAndLake) -> dict[str, FeatureView]:
    """Returns the view definitions that can be materialized, by view id."""
    definitions = platform.active_definitions()
    return {view_id(v): v for v in (*definitions.retained_views(), *definitions.library.views())}


def record_stale_views(survey: Survey, shared_id_tables: Collection[str]) -> None:
    """Durably records the versions that this pass makes stale."""
    if stale_views := list(_find_stale_views(survey, shared_id_tables)):
        with edit_pending(survey.platform.home) as pending:
            pending.stale_views = list(dict.fromkeys([*pending.stale_views, *stale_views]))
        survey.scope.runtime.sync()


def record_views_of_table(scope: ErasureScope, table: str) -> None:
    """Durably records every version that was built from a table whose rows were recomputed."""
    for is_outage_snapshot in (False, True):
        if (store := _open_store(scope, is_outage_snapshot)) is None:
            continue
        for name in entity_views(store):
            sources = [each.item.source for each in scope.inventory.view_versions(name)]
            if any(reads_table(source, {table}) for source in sources):
                versions = frozenset(store.versions(name))
                is_joined = any(source.table != table for source in sources)
                view = StaleView(
                    name, is_outage_snapshot, versions, frozenset(), False, is_joined, False
                )
                with edit_pending(scope.platform.home) as pending:
                    pending.stale_views.append(view)


def reads_table(source: Source, tables: Collection[str]) -> bool:
    """Whether a source, or a view that it joins, is stored in one of the tables."""
    return any(each.table in tables for each in with_joined_sources([source]))


def rebuild_stale_views(
    survey: Survey, report: RebuildReport, on_progress: ProgressCallback
) -> None:
    """Materializes each stale view at its current cut, and drops its stale versions."""
    scope, platform = survey.scope, survey.platform
    pending = read_pending(platform.home)
    stale_views = pending.stale_views
    views = active_views(platform) if stale_views else {}
    for stale_view in stale_views:
        if not _remaining_versions(scope, stale_view):
            continue
        if (view := views.get(base_view_id(stale_view.view))) is None:
            fingerprint = base_view_id(stale_view.view).partition("@")[2]
            if consumers := platform.active_definitions().readers.get(fingerprint):
                report.still_served[stale_view.view] = consumers
            else:
                report.unused.add(stale_view.view)
        elif scope.shares_servers or reads_table(
            view.source, {*map(declared_table, pending.stale_tables)}
        ):
            report.skipped.add(view.name)
        elif view.name not in report.failed:
            try:
                scope.runtime.when_unlocked(partial(_rebuild, scope, view, stale_view, on_progress))
                report.rebuilt.add(view.name)
            except TondoError:  # its message may contain a key; materializing again shows it
                report.failed.add(view.name)


def forget_rebuilt_views(scope: ErasureScope) -> None:
    """Removes the records of versions that no longer exist. Clear the shared caches first."""
    with edit_pending(scope.platform.home) as pending:
        pending.stale_views = [v for v in pending.stale_views if _remaining_versions(scope, v)]


def dropped_versions_with_keys(scope: ErasureScope) -> list[Version]:
    """Returns the dropped versions whose states in checkpoints may hold a key from a join."""
    return [
        version
        for each in read_pending(scope.platform.home).stale_views
        if each.has_joined_keys and not each.is_outage_snapshot
        for version in each.versions - _remaining_versions(scope, each)
    ]


def _find_stale_views(survey: Survey, shared_id_tables: Collection[str]) -> Iterator[StaleView]:
    for is_outage_snapshot in (False, True):
        if (store := _open_store(survey.scope, is_outage_snapshot)) is None:
            continue
        for name in entity_views(store):
            views = [each.item for each in survey.scope.inventory.view_versions(name)]
            gaps = survey.referencing_keys(name) - survey.own_keys(name)
            has_shared_ids = any(view.source.table in shared_id_tables for view in views)
            is_stale = (
                gaps or has_shared_ids or any(_affects_others(view, survey) for view in views)
            )
            if is_stale and (versions := store.versions(name)):
                yield StaleView(
                    name,
                    is_outage_snapshot,
                    frozenset(versions),
                    frozenset(map(key_digest, gaps)),
                    not is_outage_snapshot and any(_joins_gaps(view, survey) for view in views),
                    any(
                        cell_key_columns(survey.scope.lineage, view) & view.source.joined.keys()
                        for view in views
                    ),
                    has_shared_ids,
                )


def _affects_others(view: FeatureView, survey: Survey) -> bool:
    """Whether an erased row may have contributed to a cell that is not erased with it."""
    has_stored_key = {*view.event_key_columns}.isdisjoint(
        view.source.joined
    ) and not key_expressions(view.key)
    if not has_stored_key and survey.rows.get(view.source.table):
        return True  # the surveyed rows may lack the columns that the key is computed from
    *joined_sources, _ = with_joined_sources([view.source])
    if any(survey.rows.get(source.table) for source in joined_sources):
        return True
    columns = survey.scope.lineage.view_key_columns(view)
    return not survey.is_always_keyed_by(view.source.table, columns)


def _joins_gaps(view: FeatureView, survey: Survey) -> bool:
    """Whether stream workers would join the view's new events with incomplete cells."""
    names = (view_id(join.view) for join in joined_views(view.source))
    return view.source.stream is not None and any(
        survey.referencing_keys(name) - survey.own_keys(name) for name in names
    )


def _open_store(scope: ErasureScope, is_outage_snapshot: bool) -> OnlineStore | None:
    platform = scope.platform
    if is_outage_snapshot:
        return platform.outage_store() if platform.home.outage.exists() else None
    return scope.online_store()


def _remaining_versions(scope: ErasureScope, stale_view: StaleView) -> frozenset[Version]:
    store = _open_store(scope, stale_view.is_outage_snapshot)
    return stale_view.versions.intersection(
        () if store is None else store.versions(stale_view.view)
    )


def _rebuild(
    scope: ErasureScope, view: FeatureView, stale_view: StaleView, on_progress: ProgressCallback
) -> None:
    platform, store = scope.platform, _open_store(scope, stale_view.is_outage_snapshot)
    assert store is not None, "a store with versions must exist"
    lake, now, cut = platform.lake(), platform.clock.now(), store.versions(stale_view.view)[0].cut
    if view.source.is_hybrid:
        cut = now  # the table's boundary may have passed the old cut
    if stale_view.is_outage_snapshot:
        with materialization_lock(platform.home, view, "outage") as scratch:
            materialize(
                locate_views(lake, [view])[0], lake, store, cut, now=now, scratch=scratch, full=True
            )
    else:
        if stale_view.has_shared_ids and view.source.stream is not None:
            cut = now  # replaying the log would count former duplicates that never reached the lake
        materialize_view(platform, view, cut, on_progress, full=True, online_id=stale_view.view)
    for version in store.versions(stale_view.view)[1:]:  # a rollback must not reach them
        store.drop(version)
