"""A copy of the home on the object storage, with which another machine goes on if this one is lost.

If servers keep tables, models, resources, features and events, little is left in the home, but
the platform needs it: keys, runs, training sets, the ledger of the GenAI Gateway. The copy has the
form of a stored backup and is replaced when something has changed.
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
    """Whether an installation has such a copy: if servers keep everything else."""
    return bool(settings.storage.url) and not lacking_for_nodes(settings)


class Standby:
    """Keeps the copy of a home up to date; one process at a time may do so."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._storage = _place(platform.settings)
        self._stamps: dict[str, Stamp] = {}
        self._copied: dict[str, Copied] = {}

    def update(self) -> None:
        """Stores what has changed since the last call."""
        stamps = dict(self._found())
        if stamps == self._stamps:
            return
        kept = {p: c for p, c in self._copied.items() if self._stamps[p] == stamps.get(p)}
        stored = self._storage.at(FILES).sizes()
        with tempfile.TemporaryDirectory(prefix="tondo-standby-") as scratch:
            for path in stamps.keys() - kept.keys():
                with suppress(FileNotFoundError):  # it was removed a moment ago
                    kept[path] = self._copy(path, stored, Path(scratch) / "file")
            now = self._platform.clock.now()
            write_record(Path(scratch), Record(written(now), ()), kept)
            store_record(self._storage, stamp(now), Path(scratch))
        remove_old(self._storage, keep=1)
        self._copied = kept
        self._stamps = {path: stamps[path] for path in kept}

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
    """The installation for a process that needs all of its home.

    Ray starts such processes on the machine of its head. If that is a new one, the first of them
    fetches what the lost one had.
    """
    log_as_json(logging.getLogger("tondo"))
    platform = platform_at(Path(home))
    if platform.home.copied.exists() and is_kept(platform.settings):
        take_over(platform.home, platform.settings)
    return platform


def take_over(home: Home, settings: Settings) -> str:
    """Makes this disk that of the home, with what a lost one had.

    Returns the time of the copy (RFC 3339); nothing if there is none, or nothing to do.
    """
    with moving(home):
        if home.keys.exists() and not home.copied.exists():
            return ""
        at = _fetch(home, settings)
        home.copied.unlink(missing_ok=True)
    if at:
        _log.warning("this machine goes on with the home as another one had it at %s", at)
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
    """What changes with a file; of a database, also its log."""
    log = file.with_name(f"{file.name}-wal")
    stats = [file.stat(), *([log.stat()] if log.exists() else [])]
    return tuple((stat.st_mtime_ns, stat.st_size) for stat in stats)
