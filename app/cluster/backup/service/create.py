"""``tondo backup``: takes a consistent copy of the home while the platform runs.

The copy takes two passes. The first copies large files that rarely change. The second is fast and
copies each file before the files that it references. Referenced files are always written first, so
the backup has no dangling references: stream state is copied before online values and events, and
the registry before its packages. The first pass covers files that are deleted in the meantime.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path

from tondo.app.catalog.store import Catalog
from tondo.app.cluster.backup.service.copying import (
    HOME_FOLDER,
    BackupCopier,
    BackupManifest,
    format_file_timestamp,
    list_backups,
    read_digests,
    write_backup_manifest,
)
from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.times import format_time
from tondo.features.errors import TondoError
from tondo.features.offline.tables.lake_location import CATALOG_FILE
from tondo.features.system.clock import Clock
from tondo.features.system.privacy import create_private_folder, make_private
from tondo.features.system.progress import ProgressCallback
from tondo.serving.prediction_logs.spool import lock_spool
from tondo.training.gallery import SqlGallery
from tondo.training.gallery.lock import WriterLock

PARTIAL_PREFIX = ".part-"
"""The name prefix of incomplete backup folders."""
_COPY_ORDER = ("control", "llm", "keys", "gallery", "stream", "online")


@dataclass(frozen=True, slots=True)
class Backup:
    """The location and size of a completed backup.

    ``new_bytes`` excludes files shared with earlier backups. ``damaged`` lists files that were
    already corrupt. ``elsewhere`` lists data on external servers, which is not backed up.
    """

    place: Path | str
    files: int
    bytes: int
    new_bytes: int
    damaged: tuple[str, ...]
    elsewhere: tuple[str, ...]


def back_up(
    platform: Platform, folder: Path, max_backups: int | None, on_progress: ProgressCallback
) -> Backup:
    """Atomically creates a backup in ``folder``, retaining only the latest ``max_backups`` backups.

    Deletes nothing if a file was damaged, because an older backup may have an intact copy. Raises
    Conflict if another backup to the folder is in progress.
    """
    home = require_home(platform)
    if folder.resolve().is_relative_to(home):
        raise BadInput(
            f"backup folder {folder} must be outside the Tondo home",
            "Use a folder on another disk.",
        )
    folder.mkdir(parents=True, exist_ok=True)
    with lock_backup_folder(folder):
        backup = _create_backup(platform, home, folder, on_progress)
        if max_backups is not None and not backup.damaged:
            for old_backup in list_backups(folder)[:-max_backups]:
                shutil.rmtree(old_backup)
    return backup


def require_home(platform: Installation) -> Path:
    """Returns the home's path. Raises BadInput if it does not exist."""
    home = platform.home.root.resolve()
    if not home.is_dir():
        raise BadInput(f"nothing to back up in {home}", "Check TONDO_HOME.")
    return home


@contextmanager
def lock_backup_folder(folder: Path) -> Iterator[None]:
    """Locks a backup folder, makes its backups private, and deletes those left unfinished."""
    lock = WriterLock(folder / ".lock", "tondo backup")
    try:
        for partial_backup in folder.glob(f"{PARTIAL_PREFIX}*"):
            shutil.rmtree(partial_backup)
        for backup in list_backups(folder):  # the folder itself may be shared with other programs
            make_private(backup)
        yield
    finally:
        lock.release()


def _create_backup(
    platform: Platform, home: Path, folder: Path, on_progress: ProgressCallback
) -> Backup:
    now = platform.clock.now()
    destination = folder / format_file_timestamp(now)
    staging_folder = folder / f"{PARTIAL_PREFIX}{destination.name}"
    try:
        create_private_folder(staging_folder)
        (staging_folder / HOME_FOLDER).mkdir()
        latest_backup = next(reversed(list_backups(folder)), None)
        digests = read_digests(latest_backup) if latest_backup else {}
        copier = BackupCopier(
            home,
            staging_folder / HOME_FOLDER,
            latest_backup and latest_backup / HOME_FOLDER,
            digests,
        )
        copy_home(platform, copier, on_progress)
        damaged_paths = sorted(path for path, copy in copier.copied.items() if not copy.is_whole)
        damaged_paths += _integrity_errors(Home(staging_folder / HOME_FOLDER), platform.clock)
        manifest = BackupManifest(
            format_time(now), tuple(_describe_external_data(platform.settings))
        )
        write_backup_manifest(staging_folder, manifest, copier.copied)
        staging_folder.rename(destination)
    except (OSError, sqlite3.Error) as error:
        raise Unavailable(
            f"the backup failed: {error}", "The partial backup was removed."
        ) from error
    finally:
        shutil.rmtree(staging_folder, ignore_errors=True)
    copied_files = copier.copied.values()
    return Backup(
        destination,
        files=len(copied_files),
        bytes=sum(each.bytes for each in copied_files),
        new_bytes=sum(each.bytes for each in copied_files if each.is_new),
        damaged=tuple(damaged_paths),
        elsewhere=manifest.elsewhere,
    )


def copy_home(platform: Platform, copier: BackupCopier, on_progress: ProgressCallback) -> None:
    """Creates a consistent copy of the Tondo home directory."""
    home = platform.home
    with suppress(Unavailable):  # the newest records stay in PostgreSQL until the next backup
        collect_gateway_audit(platform)
    names = sorted(path.name for path in home.root.iterdir())
    for index, name in enumerate(names):
        on_progress("files", index, len(names))
        copier.copy(name, databases=False)
    on_progress("databases", 0, 0)
    for name in filter(names.__contains__, _COPY_ORDER):
        copier.copy(name)
    has_lake_catalog = (home.lake / CATALOG_FILE).exists()
    with platform.lake().pin_files() if has_lake_catalog else nullcontext():
        # The lock ensures that each prediction is copied from either the spool or the lake.
        with lock_spool(home.spool) if home.spool.exists() else nullcontext():
            copier.copy("run/serving.json")
            copier.copy("run/predictions")
            copier.copy("lake/catalog.db")
        for folder in home.lake.glob("*/*/metadata"):  # writers remove the oldest files
            copier.copy(folder.relative_to(home.root).as_posix())
        for name in names:
            copier.copy(name)
    # Last, because the catalog may have been copied after an apply that added code.
    copier.copy(home.code.name)


def _integrity_errors(copied_home: Home, clock: Clock) -> Iterator[str]:
    """Verifies the audit logs of the catalog and the model registry, and yields any errors."""
    for path, store_class in ((copied_home.catalog, Catalog), (copied_home.gallery, SqlGallery)):
        try:
            if path.exists():
                with store_class(path, clock, read_only=True) as store:
                    store.verify()
        except TondoError as error:
            yield f"{path.name}: {error}"


def _describe_external_data(settings: Settings) -> Iterator[str]:
    """Describes the data on external servers, which a backup does not include."""
    if settings.state.url:
        yield "resources, model versions and tables (stored in PostgreSQL and at storage.url)"
    for store in settings.online.servers:
        yield f"online features (stored in {store})"
    if settings.stream.is_on_server:
        yield f"events (stored in {settings.stream.log})"
