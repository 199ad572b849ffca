"""Writes bundles to an installation's code store, and removes those that were never applied."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.projects.user_code.service.references import FUNCTION, find_code
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.user_code.locations import captured_bundle, missing_bundle_error

if TYPE_CHECKING:
    from tondo.features.user_code.store import CodeStore

_STAGED_RETENTION_S = 2 * 86_400


def lock_code_store(home: Home) -> AbstractContextManager[object]:
    """Excludes other writers, so that a cleanup cannot remove a file that a new bundle reuses."""
    home.make()
    return exclusive_file_lock(home.run / "code.lock")


def store_bundles(
    platform: MetadataStores, digests: Iterable[str], *, staged: bool = False
) -> None:
    """Stores bundles that were uploaded, or captured in this process. Raises NotFound."""
    for digest in digests:
        store = platform.code_store()
        if store.has(digest):
            continue
        from tondo.features.user_code.listings import open_captured

        with lock_code_store(platform.home):
            if store.has(digest, or_staged=True) and (listing := store.listing(digest)):
                store.put(listing, store.open_file, staged=staged)
            elif bundle := captured_bundle(digest):
                store.put(*open_captured(bundle), staged=staged)
            else:
                raise missing_bundle_error(digest)


def store_plan_functions(platform: MetadataStores, plans: Iterable[ServicePlan]) -> None:
    """Stores the functions of plans for good, because a model or a training set will name them."""
    references = find_code([to_data(plan) for plan in plans])
    store_bundles(platform, {each.digest for each in references if each.kind == FUNCTION})


def copy_bundles(source: CodeStore, target: CodeStore, digests: Iterable[str]) -> None:
    """Copies bundles between stores, and verifies them. Raises NotFound or DamagedData."""
    for digest in digests:
        if (listing := source.listing(digest)) is None:
            raise missing_bundle_error(digest)
        target.put(listing, source.open_file)


def remove_unapplied_code(platform: MetadataStores) -> None:
    """Removes the bundles that only plans and drafts have used, two days after their last use."""
    if not (platform.settings.storage.url or platform.home.code.exists()):
        return
    cutoff = time.time() - _STAGED_RETENTION_S  # compared with the times of files
    with lock_code_store(platform.home):
        platform.code_store().remove_staged(cutoff)
        for receipt in platform.home.code_uploads.glob("*/*"):
            if receipt.stat().st_mtime < cutoff:
                receipt.unlink()
