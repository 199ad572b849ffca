"""A standby copy of the home in object storage, for failover to another machine.

Even when external servers store the tables, models, resources, features and events, the home holds
essential data: keys, runs, training sets and the gateway's ledger. The copy uses the backup format
and is replaced after every change.
"""

from __future__ import annotations

import logging
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from tondo.app.backup.service.copying import (
    DIGESTS,
    Copied,
    Record,
    copy_whole,
    digests_in,
    files_in,
    stamp,
    write_record,
)
from tondo.app.backup.service.stored import FILES, backups_on, remove_old, store_record
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import moving
from tondo.app.installation.settings import Settings, lacking_for_nodes
from tondo.app.times import written
from tondo.features.system.files import atomic_write
from tondo.features.system.storage import Storage, open_storage
from tondo.serving.logs import log_as_json

_FOLDERS = (
    *("checks", "control", "erasures", "keys", "llm", "reports", "runs"),
    *("statistics", "training-sets"),
)
_PLACE = "home"
_log = logging.getLogger("tondo.standby")
Stamp = tuple[tuple[int, int], ...]


def is_kept(settings: Settings) -> bool:
    """Checks whether a standby copy is maintained, which requires all stores to be external."""
    return bool(settings.storage.url) and not lacking_for_nodes(settings)


class Standby:
    """Keeps a home's standby copy up to date. Only one process may use it at a time."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._storage = _place(platform.settings)
        self._stamps: dict[str, Stamp] = {}
        self._copied: dict[str, Copied] = {}

    def update(self) -> None:
        """Uploads the files that changed since the last call."""
        stamps = dict(self._found())
        if stamps == self._stamps:
            return
        files = {p: c for p, c in self._copied.items() if self._stamps[p] == stamps.get(p)}
        stored = self._storage.at(FILES).sizes()
        with tempfile.TemporaryDirectory(prefix="tondo-standby-") as scratch:
            for path in stamps.keys() - files.keys():
                with suppress(FileNotFoundError):  # it was removed a moment ago
                    files[path] = self._copy(path, stored, Path(scratch) / "file")
            now = self._platform.clock.now()
            write_record(Path(scratch), Record(written(now), ()), files)
            store_record(self._storage, stamp(now), Path(scratch))
        remove_old(self._storage, keep=1)
        self._copied = files
        self._stamps = {path: stamps[path] for path in files}

    def _found(self) -> Iterator[tuple[str, Stamp]]:
        root = self._platform.home.root
        for folder in _FOLDERS:
            for path in files_in(root, folder) if (root / folder).exists() else ():
                with suppress(FileNotFoundError):
                    yield path, _stamp(root / path)

    def _copy(self, path: str, stored: Mapping[str, int], copy: Path) -> Copied:
        copied = copy_whole(self._platform.home.root / path, path, copy)
        if stored.get(copied.digest) != copy.stat().st_size:
            self._storage.upload(copy, f"{FILES}/{copied.digest}")
        copy.unlink()
        return copied


def at_home(home: str) -> Platform:
    """Opens the platform for a process that needs the complete home.

    Ray starts these processes on the head node. After a failover, the first one downloads the
    standby copy.
    """
    log_as_json(logging.getLogger("tondo"))
    platform = platform_at(Path(home))
    if platform.home.copied.exists() and is_kept(platform.settings):
        take_over(platform.home, platform.settings)
    return platform


def take_over(home: Home, settings: Settings) -> str:
    """Makes this machine the primary by downloading the standby copy of the home.

    Returns the copy's timestamp, or an empty string if there is no copy or none is needed.
    """
    with moving(home):
        if home.keys.exists() and not home.copied.exists():
            return ""
        at = _fetch(home, settings)
        home.copied.unlink(missing_ok=True)
    if at:
        _log.warning("restored the home on this machine from the standby copy taken at %s", at)
    return at


def _fetch(home: Home, settings: Settings) -> str:
    storage = _place(settings)
    latest = next(iter(backups_on(storage)[-1:]), "")
    if not latest:
        return ""
    for path, digest in digests_in((storage.read(f"{latest}/{DIGESTS}") or b"").decode()).items():
        file = home.root / path
        if not file.exists():
            file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            with atomic_write(file, file.with_name(f".{file.name}.part")) as temporary:
                temporary.unlink(missing_ok=True)
                storage.download(f"{FILES}/{digest}", temporary)
                temporary.chmod(0o600)
    return latest


def _place(settings: Settings) -> Storage:
    return open_storage(settings.storage.url).at(_PLACE)


def _stamp(file: Path) -> Stamp:
    """Returns the modification time and size of a file and of its write-ahead log, if any."""
    log = file.with_name(f"{file.name}-wal")
    stats = [file.stat(), *([log.stat()] if log.exists() else [])]
    return tuple((stat.st_mtime_ns, stat.st_size) for stat in stats)
