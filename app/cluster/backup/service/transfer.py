"""``tondo transfer``: moves tables, models and resources to servers, or back to the home."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.store import copy_catalog
from tondo.app.cluster.backup.service.copying import format_file_timestamp
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.home import Home
from tondo.app.installation.stores.offline import copy_tables
from tondo.app.projects.user_code import copy_bundles
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback


def transfer(platform: Platform, on_progress: ProgressCallback, *, back: bool) -> Path | None:
    """Copies tables, models and resources to the configured servers, or ``back`` to the home.

    Safe to rerun after an interruption. Returns the folder that the old local files were moved to.
    Raises Conflict if the platform is running or the target already has other data.
    """
    settings = platform.settings
    if not settings.state.url:
        raise BadInput(
            "state.url and storage.url are not set", "Set both to the URLs of the new servers."
        )
    if platform.cluster() is not None:
        raise Conflict("the platform is running", "Stop it first: tondo down")
    local_platform = replace(platform, settings=settings.with_local_state())
    if back:
        collect_gateway_audit(platform)
        _copy_state(platform, local_platform, on_progress)
        return None
    _copy_state(local_platform, platform, on_progress)
    return _archive_local_files(local_platform.home, local_platform.clock)


def _copy_state(source: Platform, target: Platform, on_progress: ProgressCallback) -> None:
    path = source.home.catalog
    source_db, target_db = source.database(path), target.database(path)
    if not source_db.exists():
        raise NotFound(f"no resources found in {source_db}", "Check the settings.")
    if target_db.exists():
        raise Conflict(f"{target_db} already contains resources", "Use an empty database.")
    with audit_attempt(source, PLATFORM_KIND, "state", "transfer", f"to {target_db}"):
        _copy_data(source, target, on_progress)
        # This comes last: without resources, the target still looks empty.
        copy_catalog(source_db, target_db, source.clock)


def _copy_data(source: Platform, target: Platform, on_progress: ProgressCallback) -> None:
    artifacts, digests = target.artifacts(), source.artifacts().digests()
    for index, digest in enumerate(digests):
        on_progress("models", index, len(digests))
        artifacts.put(source.artifacts().path(digest))
    code = source.code_store()
    on_progress("code", 0, 0)
    # An old bundle may lack a file that was erased. `tondo doctor` reports incomplete bundles.
    copy_bundles(code, target.code_store(), filter(code.has, code.digests()))
    if source.has_lake:
        copy_tables(source, target, lambda name: on_progress(name, 0, 0))
    for definition in source.library().sources():
        for partition in range(definition.partitions if definition.stream else 0):
            partition_key = str(definition.stream), partition
            target.snapshots(*partition_key).copy_latest_from(source.snapshots(*partition_key))
    on_progress("registry", 0, 0)
    source.copy_gallery(target)


def _archive_local_files(home: Home, clock: Clock) -> Path:
    """Moves obsolete local files to an archive folder, so that they are not read by mistake."""
    archive = home.root / f"before-{format_file_timestamp(clock.now())}"
    for path in (home.artifacts, home.code, home.lake, home.gallery.parent, home.catalog):
        with suppress(FileNotFoundError):
            destination = archive / path.relative_to(home.root)
            destination.parent.mkdir(parents=True, exist_ok=True)
            path.rename(destination)
    return archive
