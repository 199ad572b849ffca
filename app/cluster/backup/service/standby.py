"""A standby copy of the home in object storage, for failover to another machine.

Even when external servers store the tables, models, resources, features and events, the home holds
essential data: keys, runs, training sets and the audit logs. The copy uses the backup format
and is replaced after every change.
"""

from __future__ import annotations

import hashlib
import logging
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from tondo.app.cluster.backup.service.copying import (
    DIGESTS_FILE,
    BackupManifest,
    CopiedFile,
    copy_consistently,
    files_to_back_up,
    format_file_timestamp,
    parse_digests,
    write_backup_manifest,
)
from tondo.app.cluster.backup.service.object_storage import (
    FILES_PREFIX,
    list_remote_backups,
    prune_remote_backups,
    upload_manifest,
)
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.gateway_audit import saving_gateway_audit
from tondo.app.installation.home import Copied, Home, home_paths
from tondo.app.installation.other_nodes import home_ownership_lock
from tondo.app.installation.settings import Settings, single_node_settings
from tondo.app.times import format_time
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import atomic_write
from tondo.features.system.storage import Storage, open_storage
from tondo.serving.logs import log_as_json

_REPLICATED_FOLDERS = sorted({path.partition("/")[0] for path in home_paths(Copied.TO_STANDBY)})
_STORAGE_PREFIX = "home"
_log = logging.getLogger("tondo.standby")
FileFingerprint = tuple[tuple[int, int], ...]


def is_standby_enabled(settings: Settings) -> bool:
    """Checks whether a standby copy is maintained, which requires all stores to be external."""
    return bool(settings.storage.url) and not single_node_settings(settings)


class StandbyReplicator:
    """Keeps a home's standby copy up to date."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._storage = _standby_storage(platform.settings)
        self._fingerprints: dict[str, FileFingerprint] = {}
        self._copied_files: dict[str, CopiedFile] = {}

    def update(self) -> None:
        """Uploads the files that changed since the last call."""
        self._platform.require_primary()
        # An erasure updates the copy too, and would prune files that are being uploaded.
        self._platform.home.run.mkdir(parents=True, exist_ok=True)
        with (
            file_lock(self._platform.home.run / "standby.lock"),
            saving_gateway_audit(self._platform),
        ):
            self._upload_changes()

    def copied_bytes(self, file: Path) -> int:
        """Returns the size that a file had in the last update."""
        copy = self._copied_files.get(file.relative_to(self._platform.home.root).as_posix())
        return copy.bytes if copy else 0

    def _upload_changes(self) -> None:
        fingerprints = dict(self._scan_files())
        if fingerprints == self._fingerprints:
            return
        remote_sizes = self._storage.at(FILES_PREFIX).object_sizes()
        files = {
            p: c
            for p, c in self._copied_files.items()
            if self._fingerprints[p] == fingerprints.get(p) and c.digest in remote_sizes
        }
        with tempfile.TemporaryDirectory(prefix="tondo-standby-") as scratch:
            for path in fingerprints.keys() - files.keys():
                with suppress(FileNotFoundError):  # the file was deleted after the scan
                    files[path] = self._copy(path, remote_sizes, Path(scratch) / "file")
            now = self._platform.clock.now()
            write_backup_manifest(Path(scratch), BackupManifest(format_time(now), ()), files)
            upload_manifest(self._storage, format_file_timestamp(now), Path(scratch))
        prune_remote_backups(self._storage, keep=1)
        self._copied_files = files
        self._fingerprints = {path: fingerprints[path] for path in files}

    def _scan_files(self) -> Iterator[tuple[str, FileFingerprint]]:
        root = self._platform.home.root
        for folder in _REPLICATED_FOLDERS:
            for path in files_to_back_up(root, folder) if (root / folder).exists() else ():
                with suppress(FileNotFoundError):
                    yield path, _fingerprint(root / path)

    def _copy(self, path: str, remote_sizes: Mapping[str, int], local_copy: Path) -> CopiedFile:
        copied_file = copy_consistently(self._platform.home.root / path, path, local_copy)
        if remote_sizes.get(copied_file.digest) != local_copy.stat().st_size:
            self._storage.upload(local_copy, f"{FILES_PREFIX}/{copied_file.digest}")
        local_copy.unlink()
        return copied_file


def open_primary_platform(home: str) -> Platform:
    """Opens the platform for a process that needs the complete home.

    Ray starts these processes on the head node. After a failover, the first to start downloads the
    standby copy.
    """
    log_as_json(logging.getLogger("tondo"))
    platform = platform_at(Path(home))
    if platform.home.copied.exists() and is_standby_enabled(platform.settings):
        promote_to_primary(platform.home, platform.settings)
    return platform


def promote_to_primary(home: Home, settings: Settings) -> str:
    """Makes this machine the primary by downloading the standby copy of the home.

    Returns the copy's timestamp, or an empty string if there is no copy or none is needed.
    """
    with home_ownership_lock(home):
        if home.keys.exists() and not home.copied.exists():
            return ""
        home.copied.touch()  # so that an interrupted download is continued
        timestamp = _download_missing_files(home, settings)
        home.copied.unlink(missing_ok=True)
    if timestamp:
        _log.warning(
            "restored the home on this machine from the standby copy taken at %s", timestamp
        )
    return timestamp


def replace_with_standby_copy(home: Home, settings: Settings) -> None:
    """Makes the home equal to the standby copy, which another cluster has updated."""
    with home_ownership_lock(home):
        timestamp, digests = _read_standby_listing(settings)
        if not timestamp:
            message = f"{settings.storage.url} has no copy of the platform's home"
            raise NotFound(message, "Set storage.url as on the old cluster.")
        for folder in _REPLICATED_FOLDERS:
            for file in (home.root / folder).rglob("*"):
                if file.is_file() and file.relative_to(home.root).as_posix() not in digests:
                    file.unlink()
        _download(home, settings, {p: d for p, d in digests.items() if _digest(home.root / p) != d})
        home.copied.unlink(missing_ok=True)


def _download_missing_files(home: Home, settings: Settings) -> str:
    def is_missing(file: Path) -> bool:
        # A command that failed on this machine may have started an audit log of its own.
        return file == home.changes or not file.exists()

    timestamp, digests = _read_standby_listing(settings)
    _download(home, settings, {p: d for p, d in digests.items() if is_missing(home.root / p)})
    return timestamp


def _read_standby_listing(settings: Settings) -> tuple[str, Mapping[str, str]]:
    """Returns the copy's timestamp, or "" if there is none, and the digest of each file."""
    storage = _standby_storage(settings)
    timestamp = next(iter(list_remote_backups(storage)[-1:]), "")
    listing = storage.read(f"{timestamp}/{DIGESTS_FILE}") if timestamp else None
    return timestamp, parse_digests((listing or b"").decode())


def _download(home: Home, settings: Settings, digests: Mapping[str, str]) -> None:
    storage = _standby_storage(settings)
    for path, digest in digests.items():
        file = home.root / path
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with atomic_write(file, file.with_name(f".{file.name}.part")) as temporary_path:
            temporary_path.unlink(missing_ok=True)
            storage.download(f"{FILES_PREFIX}/{digest}", temporary_path)
            temporary_path.chmod(0o600)


def _digest(file: Path) -> str:
    with suppress(FileNotFoundError), file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()
    return ""


def _standby_storage(settings: Settings) -> Storage:
    return open_storage(settings.storage.url).at(_STORAGE_PREFIX)


def _fingerprint(file: Path) -> FileFingerprint:
    """Returns the modification time and size of a file and of its write-ahead log, if any."""
    wal_file = file.with_name(f"{file.name}-wal")
    stats = [file.stat(), *([wal_file.stat()] if wal_file.exists() else [])]
    return tuple((stat.st_mtime_ns, stat.st_size) for stat in stats)
