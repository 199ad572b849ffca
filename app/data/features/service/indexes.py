"""Builds the item indexes of the recommenders in use, and drops the others."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.catalog.view_versions import versions_in_use
from tondo.app.data.features.service.large_work import join_in_small_tasks
from tondo.app.data.features.service.placement import guard_move
from tondo.app.errors import DamagedData, NotFound, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import MINUTE
from tondo.features.language.expressions import uses_query_time
from tondo.features.offline.events import open_event_table
from tondo.features.offline.freshness import has_changed, newest_row
from tondo.features.offline.lake import Lake
from tondo.features.offline.tables.derived_state import InputState
from tondo.features.online.store import OnlineStore
from tondo.features.online.view_ids import is_index, online_views, view_id
from tondo.features.system.file_locks import file_lock
from tondo.features.system.progress import ProgressCallback
from tondo.training.candidates.retriever import Retriever
from tondo.training.gallery import ModelVersion
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.stored import (
    IndexHeader,
    drop_index,
    is_dropped,
    publish_index,
    usable_header,
)
from tondo.training.package.manifest import parse_manifest
from tondo.training.package.package import MANIFEST_FILE, TOWERS_FOLDER, read_json

_TIME_COLUMN = "__index_time"
_MAX_DRIFT = 10 * MINUTE
"""How far features that change all the time may lag, so that loading several views builds once."""


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    """An index, with the name and the towers' folder of one version that needs it."""

    plan: CandidatePlan
    version: str
    towers: Path


def index_definition(platform: MetadataStores, version: ModelVersion) -> IndexDefinition | None:
    """Returns the index that a version searches, if any. Opens only recommenders' packages."""
    if "item" in version.inputs:
        with suppress(NotFound):  # a pruned version reads nothing
            package = platform.artifacts().path(version.digest)
            if plan := parse_manifest(read_json(package / MANIFEST_FILE)).indexed_candidates:
                return IndexDefinition(plan, version.name, package / TOWERS_FOLDER)
    return None


def indexes_in_use(
    platform: MetadataStores, view: FeatureView | None = None
) -> dict[str, IndexDefinition]:
    """Returns the indexes of the versions in use by id, or of those that read ``view``."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        versions = [version for _, version in versions_in_use(catalog, gallery)]
    readers = (v for v in versions if not view or view.fingerprint in v.lineage.features.values())
    indexes = filter(None, (index_definition(platform, each) for each in readers))
    return {index.plan.index_id: index for index in indexes}


def index_lock(home: Home) -> AbstractContextManager[int]:
    """Must be held to change any index, so that no build can undo an erasure."""
    home.indexes.mkdir(parents=True, exist_ok=True)
    return file_lock(home.indexes, create=False)


def refresh_indexes(
    platform: Platform,
    views: Sequence[FeatureView],
    on_progress: ProgressCallback,
    *,
    full: bool = False,
) -> None:
    """Updates the indexes that read the views. The first failure is raised after the others."""
    errors = list[TondoError]()
    for view, index in ((v, each) for v in views for each in indexes_in_use(platform, v).values()):
        if view_id(view) in online_views(index.plan.index_plan):
            try:
                with index_lock(platform.home):
                    update_index(platform, index, on_progress, full=full)
            except TondoError as error:
                what = f"view {view.name} is online, but the index of {index.version} was not built"
                errors.append(type(error)(f"{what}: {error.what}", error.hint))
    _drop_unused_indexes(platform)
    if errors:
        raise errors[0]


def _drop_unused_indexes(platform: Platform) -> None:
    """Drops the indexes that no version needs. After a failure, the next call does."""
    if not platform.home.indexes.exists():  # listing the views would be wasted
        return
    with suppress(DamagedData, Unavailable):
        store = platform.online()
        if names := stored_indexes(store) - indexes_in_use(platform).keys():
            with index_lock(platform.home):
                for name in names - indexes_in_use(platform).keys():
                    drop_index(store, name)


def stored_indexes(store: OnlineStore) -> set[str]:
    """Returns the ids of the indexes that may have cells."""
    return {name for name in store.views() if is_index(name) and not is_dropped(store, name)}


def index_cut(store: OnlineStore, plan: CandidatePlan) -> int | None:
    """Returns the latest cut (UTC µs) of an index's views, or None until all are online.

    So an imported package cannot make the platform compute a view that was never applied.
    """
    versions = [store.versions(name) for name in online_views(plan.index_plan)]
    return max(each[0].cut for each in versions) if all(versions) else None


def update_index(
    platform: Platform,
    index: IndexDefinition,
    on_progress: ProgressCallback,
    *,
    full: bool = False,
    purge: bool = False,
) -> None:
    """Builds an index if its inputs may have changed, or with ``full`` in any case.

    The caller holds ``index_lock``. See ``publish_index`` for ``purge``.
    """
    store, lake, plan = platform.online(), platform.lake(), index.plan
    if (cut := index_cut(store, plan)) is None:
        return
    features = locate_plan(lake, plan.index_plan)
    sources = with_joined_sources(each.view.source for each in features.views)
    has_moved = store.locate(plan.index_id).store != store.placement.store_for(plan.index_id)
    header = None if full or has_moved else usable_header(store, plan.index_id)
    if header and not (
        _has_aged(features, header.version.cut, cut) or _has_new_rows(lake, sources, header, cut)
    ):
        return

    def join(service: ServicePlan, rows: pa.Table) -> pa.Table:
        service = replace(
            locate_plan(lake, service), lag=0, delay=0
        )  # like views, it has all before its cut
        return join_in_small_tasks(platform, service, rows, _TIME_COLUMN, waits_for_erasures=False)

    on_progress(f"index {plan.item}", 0, 1)
    # Read first, so that a load during the build counts as a change.
    inputs = {source.table: _table_state(lake, source) for source in sources}
    (items,) = Retriever(plan, index.towers, lake, join, _TIME_COLUMN).indexes(np.array([cut]))
    with guard_move(platform, store, plan.index_id):
        publish_index(store, plan, items, cut, inputs, purge=purge)
    on_progress(f"index {plan.item}", 1, 1)


def _table_state(lake: Lake, source: Source) -> tuple[int, int] | None:
    """Returns a table's snapshot and row count, or None if those would not reveal a change."""
    if source.is_hybrid or isinstance(source.at, Query):
        return None
    rows = lake.describe(source.table).rows if source.at is None else 0
    return open_event_table(source, lake).latest(), rows


def _has_new_rows(lake: Lake, sources: Sequence[Source], header: IndexHeader, cut: int) -> bool:
    start, end = sorted((header.version.cut, cut))
    return any(
        (state := header.inputs.get(source.table)) is None
        or has_changed(lake, source, InputState(source.table, *state))
        or (start < end and newest_row(lake, source, end) >= start)
        for source in sources
    )


def _has_aged(plan: ServicePlan, old_cut: int, cut: int) -> bool:
    """Whether time alone may have changed a feature."""
    derived = (*(each.derived for each in plan.views), *(each.derived for each in plan.requests))
    expressions = [expr for features in derived for _, expr in features]
    drifts = any(map(uses_query_time, [*expressions, *(key.expr for key in plan.computed_keys)]))
    for view, each in ((v.view, each) for v in plan.views for each in v.aggregations.values()):
        if each.earliest_event_time(old_cut, view.hop) != each.earliest_event_time(cut, view.hop):
            return True
        drifts |= bool(view.ttl or each.half_life or each.ending or each.includes_request)
    return drifts and abs(cut - old_cut) > _MAX_DRIFT
