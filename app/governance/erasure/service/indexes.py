"""Rebuilds the item indexes that an erased entity may be in, or may have contributed to.

Removing an item's row would not do: its vector also shaped the clusters, and a user's events count
in the vectors of items. Nothing is recorded, so every attempt rebuilds them.
"""

from __future__ import annotations

from functools import partial

from tondo.app.data.features import (
    index_cut,
    index_lock,
    indexes_in_use,
    stored_indexes,
    update_index,
)
from tondo.app.errors import TondoError
from tondo.app.governance.erasure.service.locations import LocationResult
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.stale_views import RebuildReport
from tondo.features.online.view_ids import is_index, online_views
from tondo.features.system.progress import ProgressCallback
from tondo.serving.models.indexes import remove_copies
from tondo.training.package.candidates.stored import drop_index, usable_header


def rebuild_indexes(
    scope: ErasureScope, report: RebuildReport, on_progress: ProgressCallback
) -> list[LocationResult]:
    """Replaces or drops indexes and nodes' copies. Call it once the tables are clean."""
    platform, store, results = scope.platform, scope.online_store(), []
    folder = platform.home.indexes
    if store is None or not (folder.exists() or any(map(is_index, store.views()))):
        return []
    with index_lock(platform.home):
        in_use = {} if scope.shares_servers else indexes_in_use(platform)
        for name in sorted(stored_indexes(store)):
            index, how = in_use.get(name), "rebuilt from the cleaned tables"
            if index and not any(map(scope.reads_entity, online_views(index.plan.index_plan))):
                continue
            if index is None or index_cut(store, index.plan) is None:
                drop_index(store, name)
                how = "dropped"
            else:
                try:
                    update_index(platform, index, on_progress, full=True, purge=True)
                except TondoError:  # its message may contain a key; materializing again shows it
                    report.failed.add(index.plan.catalog_view.name)
                    continue
            projects = tuple(sorted(filter(None, scope.view(name).projects)))
            results.append(LocationResult("index", name, how, 1, 0, projects=projects))
        headers = filter(None, (usable_header(store, name) for name in in_use))
        remove_old_copies = partial(remove_copies, folder, {header.digest for header in headers})
        remove_old_copies()
        scope.runtime.run_on_other_nodes(remove_old_copies)
    return results
