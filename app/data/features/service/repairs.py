"""Finds the online views that differ from what the platform last loaded, or now needs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from tondo.app.catalog.view_versions import grids_in_use
from tondo.app.data.features.service.foreign_versions import (
    find_foreign_version,
    was_restored_after,
)
from tondo.app.data.features.service.indexes import index_cut, indexes_in_use
from tondo.app.data.features.service.materializing import needs_grid_copy
from tondo.app.data.features.service.online_records import (
    OnlineRecord,
    read_online_records,
    record_version,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.installation.store_owner import check_online_stores
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.views import FeatureView
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.provenance import Version
from tondo.features.online.scanning import probe
from tondo.features.online.view_ids import view_id
from tondo.training.package.candidates.stored import usable_header


class Repair(NamedTuple):
    """A view to load again, or with ``grid`` its copy for that grid, or an index of its items.

    Attributes:
        problem: What is wrong, or "" if a model merely needs a new grid copy or index.
        until: The cutoff that the user last chose, if any.
        is_automatic: False if only a person can tell whether the values may be replaced.
        index_id: The id of the index that is missing.
    """

    view: FeatureView
    problem: str
    until: int | None = None
    grid: Grid | None = None
    is_automatic: bool = True
    index_id: str = ""


def find_repairs(platform: Platform) -> list[Repair]:
    """Checks the applied views and the earlier ones in use. Skips those never materialized."""
    records = read_online_records(platform.home)
    if not (records or platform.has_online_store) or read_pending(platform.home).requests:
        return []  # an erasure rebuilds views itself
    check_online_stores(platform)
    definitions, repairs = platform.active_definitions(), list[Repair]()
    with platform.catalog() as catalog, platform.gallery() as gallery:
        grids = grids_in_use(catalog, gallery)
    for view in (*definitions.library.views(), *definitions.retained_views()):
        with suppress(Unavailable):  # an outage has its own alert, and nothing can be repaired yet
            repairs += _check_view(platform, view, records, grids.get(view.fingerprint, set()))
    with suppress(DamagedData, Unavailable):
        for name, index in indexes_in_use(platform).items():
            store = platform.online()
            if not usable_header(store, name) and index_cut(store, index.plan) is not None:
                repairs.append(Repair(index.plan.catalog_view, "", index_id=name))
    return repairs


def _check_view(
    platform: Platform, view: FeatureView, records: Mapping[str, OnlineRecord], grids: set[Grid]
) -> Iterator[Repair]:
    if view.source.is_open:
        digest = view.source.derived and derivation_digest(view.source)
        for name, each in records.items():
            if name.startswith(f"{view.name}@") and each.derivation == digest:
                yield Repair(view, "its table has the rows of another definition", each.until)
                break
        return
    record, versions = records.get(view_id(view)), platform.online().versions(view_id(view))
    if record is None:
        if not versions:
            return
        record = OnlineRecord(versions[0].number)  # from an earlier release, or after the backup
        record_version(platform.home, view, record.number, None, overwrite=False)
    if (foreign := find_foreign_version(platform, view)) is not None:
        is_own = was_restored_after(platform, foreign.cut)
        yield Repair(
            view,
            "its values come from rows that the lake does not have",
            record.until,
            is_automatic=is_own,
        )
    elif max((each.number for each in versions), default=0) < record.number:
        yield Repair(view, "the online store has lost its latest values", record.until)
    elif record.was_skipped:
        yield Repair(
            view, "it was not refreshed while another definition was applied", record.until
        )
    elif problem := _damage(platform, view, versions[0]):
        yield Repair(view, problem, record.until)
    else:
        for grid in grids:
            copies = platform.online().versions(view_id(view, grid))
            problem = _damage(platform, view, copies[0]) if copies else ""
            if problem or needs_grid_copy(platform, view, grid, record.until):
                yield Repair(view, problem, record.until, grid)


def _damage(platform: Platform, view: FeatureView, version: Version) -> str:
    store, pending = platform.online(), read_pending(platform.home)
    try:
        probe(store, version.view)
        if store.locate(version.view).store in platform.settings.online.servers:
            store.tail_summary(version)  # the embedded store would read every file
    except DamagedData as error:
        return error.what
    # Earlier releases did not hide erased rows in external tables, so a load would restore them.
    is_clean = not pending.stale_tables and not any(
        s.at and not ErasedKeys(s, platform.lake(), find_columns=list).erased_at  # in any column
        for s in with_joined_sources([view.source])
    )
    is_stale = any(
        version in each.versions for each in pending.stale_views if not each.is_outage_snapshot
    )
    return "it has not been rebuilt since an erasure" if is_stale and is_clean else ""
