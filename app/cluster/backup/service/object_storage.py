"""Backups in object storage: content-addressed files, plus one manifest per backup.

The manifest is written last, which makes a backup atomic.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from tondo.app.cluster.backup.service.copying import (
    BACKUP_MANIFEST,
    DIGESTS_FILE,
    HOME_FOLDER,
    parse_digests,
    read_digests,
)
from tondo.app.cluster.backup.service.create import Backup, back_up, require_home
from tondo.app.errors import DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.installation import Installation
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.storage import Storage, open_storage
from tondo.training.gallery.lock import WriterLock

FILES_PREFIX = "files"
_FILE_SCHEME = "file://"


def is_storage_url(location: str) -> bool:
    """Checks whether a location is an object storage URL rather than a local path."""
    return "://" in location and not location.startswith(_FILE_SCHEME)


def to_local_path(location: str) -> Path:
    """Converts a local path or ``file://`` URL to a Path."""
    return Path(location.removeprefix(_FILE_SCHEME))


def absolute_location(location: str) -> str:
    """Makes a backup location absolute, so that erasures can find it from any directory."""
    is_relative = not is_storage_url(location) and not to_local_path(location).is_absolute()
    return str(to_local_path(location).absolute()) if is_relative else location


def back_up_to_storage(
    platform: Platform, url: str, max_backups: int | None, on_progress: ProgressCallback
) -> Backup:
    """Creates a backup in object storage; see ``back_up``.

    Needs disk space for a temporary copy next to the home. The folder must not be shared with
    another installation.
    """
    require_home(platform)
    platform.require_primary()
    lock = WriterLock(platform.home.run / "backup.lock", "tondo backup")
    try:
        with _scratch_folder(platform, "backup") as folder:
            backup = back_up(platform, folder, None, on_progress)
            storage, local_backup = open_storage(url.rstrip("/")), Path(backup.place)
            new_bytes = _upload_backup(storage, local_backup, on_progress)
            if max_backups is not None and not backup.damaged:
                prune_remote_backups(storage, max_backups)
    finally:
        lock.release()
    return replace(backup, place=f"{url.rstrip('/')}/{local_backup.name}", new_bytes=new_bytes)


@contextmanager
def download_backup(
    platform: Installation, url: str, on_progress: ProgressCallback
) -> Iterator[Path]:
    """Downloads a backup, or the latest backup under a URL, to a temporary folder.

    Raises NotFound if no backup exists at the URL.
    """
    root, name = _locate_backup(url.rstrip("/"))
    with _scratch_folder(platform, "fetched") as scratch:
        folder = scratch / name
        folder.mkdir()
        for file_name in (DIGESTS_FILE, BACKUP_MANIFEST):
            content = root.read(f"{name}/{file_name}")
            if content is None:
                raise DamagedData(f"the backup is missing {file_name}", "Use another backup.")
            (folder / file_name).write_bytes(content)
        digests = read_digests(folder)
        for index, (path, digest) in enumerate(digests.items()):
            on_progress("download", index, len(digests))
            destination = folder / HOME_FOLDER / path
            destination.parent.mkdir(parents=True, exist_ok=True)
            root.download(f"{FILES_PREFIX}/{digest}", destination)
        yield folder


@contextmanager
def _scratch_folder(platform: Installation, name: str) -> Iterator[Path]:
    """Yields an empty, private folder next to the home, and deletes it afterwards."""
    home = platform.home.root.absolute()
    folder = home.with_name(f".{home.name}.{name}")
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(mode=0o700, parents=True)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _upload_backup(storage: Storage, folder: Path, on_progress: ProgressCallback) -> int:
    """Uploads the missing files, then the manifest. Returns the number of new bytes."""
    sizes = storage.at(FILES_PREFIX).object_sizes()  # a killed upload leaves an empty file on Azure
    digests, new_bytes = read_digests(folder), 0
    for index, (path, digest) in enumerate(digests.items()):
        on_progress("upload", index, len(digests))
        file = folder / HOME_FOLDER / path
        size = file.stat().st_size
        if sizes.get(digest) != size:
            storage.upload(file, f"{FILES_PREFIX}/{digest}")
            sizes[digest] = size
            new_bytes += size
    upload_manifest(storage, folder.name, folder)
    return new_bytes


def upload_manifest(storage: Storage, name: str, folder: Path) -> None:
    """Uploads a backup's digests and manifest, which commits the backup."""
    for file_name in (DIGESTS_FILE, BACKUP_MANIFEST):
        storage.write(f"{name}/{file_name}", (folder / file_name).read_bytes())


def replace_remote_backup(
    storage: Storage, name: str, folder: Path, on_progress: ProgressCallback
) -> None:
    """Replaces a remote backup with a local copy. A complete backup exists at all times."""
    _upload_backup(storage, folder, on_progress)
    _remove_backup(storage, name)
    upload_manifest(storage, name, folder)
    _remove_backup(storage, folder.name)


def _remove_backup(storage: Storage, name: str) -> None:
    storage.remove(f"{name}/{BACKUP_MANIFEST}")
    storage.remove(name)


def prune_remote_backups(storage: Storage, keep: int) -> None:
    """Deletes all but the latest ``keep`` backups, then any unreferenced files."""
    if all(storage.read(f"{name}/{DIGESTS_FILE}") for name in list_remote_backups(storage)[-keep:]):
        for name in list_remote_backups(storage)[:-keep]:
            _remove_backup(storage, name)
        remove_unreferenced_files(storage)


def remove_unreferenced_files(storage: Storage) -> None:
    """Deletes files that no backup references. Does nothing if any file list is missing."""
    listings = [storage.read(f"{name}/{DIGESTS_FILE}") for name in list_remote_backups(storage)]
    if not all(listings):
        return
    referenced_digests = {
        digest for text in listings if text for digest in parse_digests(text.decode()).values()
    }
    for file in storage.at(FILES_PREFIX).found():
        if file.base_name not in referenced_digests:
            storage.remove(f"{FILES_PREFIX}/{file.base_name}")


def _locate_backup(url: str) -> tuple[Storage, str]:
    """Resolves a URL to a backup's parent folder and name."""
    parent, _, name = url.rpartition("/")
    root = open_storage(url)
    if root.read(BACKUP_MANIFEST):
        return open_storage(parent), name
    names = list_remote_backups(root)
    if not names:
        raise NotFound(
            f"no backup found in {url}",
            "Check the URL: use the one that you passed to tondo backup.",
        )
    return root, names[-1]


def list_remote_backups(storage: Storage) -> list[str]:
    """Lists the names of the backups in object storage, oldest first."""
    manifests = (
        file for file in storage.found() if file.base_name == BACKUP_MANIFEST and file.size
    )
    return sorted(Path(file.path).parent.name for file in manifests)
