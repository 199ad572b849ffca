"""Erases an entity from backups by restoring, cleaning and rewriting each backup."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypedDict

from tondo.app.cluster.backup.results import BackupCleanup, ErasedBackup
from tondo.app.cluster.backup.service.copying import (
    BACKUP_MANIFEST,
    HOME_FOLDER,
    BackupCopier,
    list_backups,
    read_backup_manifest,
    write_backup_manifest,
)
from tondo.app.cluster.backup.service.create import PARTIAL_PREFIX, copy_home, lock_backup_folder
from tondo.app.cluster.backup.service.erased import content_digest
from tondo.app.cluster.backup.service.object_storage import (
    download_backup,
    is_storage_url,
    list_remote_backups,
    remove_unreferenced_files,
    replace_remote_backup,
    to_local_path,
)
from tondo.app.cluster.backup.service.restoring import backup_locations, copy_and_verify
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform, platform_for_copy
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.storage import open_storage


class ErasureOutcome(TypedDict):
    """The result of erasing from a backup, which must also be rewritten if it now hides keys."""

    rows: int
    left: list[str]
    hides_keys: bool


EraseFunction = Callable[[Platform], ErasureOutcome]
"""Erases the entity from an installation."""
_UNREACHABLE_MESSAGE = "not reachable from here: remove old backups"


def erase_in_backups(
    platform: Platform, erase: EraseFunction, on_progress: ProgressCallback
) -> list[ErasedBackup]:
    """Erases an entity from all reachable backups, and reports any unreachable backups.

    A backup is replaced only when its new copy is complete.
    """
    locations = backup_locations(platform)
    return [
        row
        for location in locations
        for row in (
            _erase_in_storage(platform, location.rstrip("/"), erase, on_progress)
            if is_storage_url(location)
            else _erase_in_folder(platform, location, locations, erase, on_progress)
        )
    ]


def has_remaining_data(row: ErasedBackup) -> bool:
    """Checks whether a reachable backup may still contain the entity's data."""
    return bool(row["left"]) and row["left"] != _UNREACHABLE_MESSAGE


def _erase_in_folder(
    platform: Platform,
    location: str,
    locations: Collection[str],
    erase: EraseFunction,
    on_progress: ProgressCallback,
) -> Iterator[ErasedBackup]:
    folder = to_local_path(location).absolute()
    if not folder.is_dir():
        yield {"backup": location, "rows": None, "left": _UNREACHABLE_MESSAGE}
        return
    if (folder / BACKUP_MANIFEST).is_file():  # a restore logs the path of a single backup
        folder = folder.parent
    if str(folder) != location and str(folder) in locations:
        return
    if not to_local_path(location).is_absolute():
        # Older releases logged relative paths, which may resolve to another installation's backups.
        hint = f"if this installation owns it, run: tondo backup {shlex.quote(str(folder))}"
        yield {"backup": location, "rows": None, "left": f"the backup path is relative; {hint}"}
        return
    with lock_backup_folder(folder):
        for backup in list_backups(folder):
            yield _try_rewrite(
                str(backup), partial(_rewrite_backup, platform, backup, erase, on_progress)
            )


def _erase_in_storage(
    platform: Platform, url: str, erase: EraseFunction, on_progress: ProgressCallback
) -> Iterator[ErasedBackup]:
    storage = open_storage(url)
    try:
        names = list_remote_backups(storage)
    except TondoError, OSError:
        yield {"backup": url, "rows": None, "left": _UNREACHABLE_MESSAGE}
        return

    def rewrite(name: str) -> BackupCleanup:
        with download_backup(platform, f"{url}/{name}", on_progress) as backup:
            proof, clean_copy = _create_clean_copy(
                platform, backup, backup.parent, erase, on_progress
            )
            if clean_copy is not None:
                replace_remote_backup(storage, backup.name, clean_copy, on_progress)
        return proof

    for name in names:
        yield _try_rewrite(f"{url}/{name}", partial(rewrite, name))
    remove_unreferenced_files(storage)


def _try_rewrite(backup: str, rewrite: Callable[[], BackupCleanup]) -> ErasedBackup:
    try:
        return {"backup": backup, **rewrite()}
    except (TondoError, OSError) as error:
        reason = error.what if isinstance(error, TondoError) else str(error)
        return {"backup": backup, "rows": None, "left": f"{reason}: remove it"}


def _rewrite_backup(
    platform: Platform, backup: Path, erase: EraseFunction, on_progress: ProgressCallback
) -> BackupCleanup:
    """Rewrites a backup if it contains any of the entity's data."""
    with TemporaryDirectory(dir=backup.parent, prefix=PARTIAL_PREFIX) as scratch:
        proof, clean_copy = _create_clean_copy(platform, backup, Path(scratch), erase, on_progress)
        if clean_copy is not None:
            # A crash at any point leaves a complete backup. The next run deletes leftovers.
            new_backup = clean_copy.rename(backup.with_name(clean_copy.name))
            backup.rename(Path(scratch, "old"))
            new_backup.rename(backup)
    return proof


def _create_clean_copy(
    original: Platform,
    backup: Path,
    scratch: Path,
    erase: EraseFunction,
    on_progress: ProgressCallback,
) -> tuple[BackupCleanup, Path | None]:
    """Copies a backup to ``scratch`` with the erased entity's data removed.

    Returns the result and the copy's path, which is None if there was nothing to erase.
    """
    home, clean_copy = scratch / "former", scratch / f"{backup.name}-erased"
    home.mkdir()
    copy_and_verify(backup, home, on_progress)
    platform = platform_for_copy(original, home)
    proof = erase(platform)
    rows, remaining_data = proof["rows"], "; ".join(proof["left"])
    if not (rows or proof["hides_keys"]):
        return {"rows": rows, "left": remaining_data, "digest": content_digest(backup)}, None
    clean_copy.mkdir(mode=0o700)
    (clean_copy / HOME_FOLDER).mkdir()
    copier = BackupCopier(home, clean_copy / HOME_FOLDER, None, {})
    copy_home(platform, copier, on_progress)
    write_backup_manifest(clean_copy, read_backup_manifest(backup), copier.copied)
    cleanup: BackupCleanup = {
        "rows": rows,
        "left": remaining_data,
        "digest": content_digest(clean_copy),
        "previousDigest": content_digest(backup),
    }
    return cleanup, clean_copy
