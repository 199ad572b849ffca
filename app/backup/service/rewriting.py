"""Erases an entity from backups by restoring, cleaning and rewriting each backup."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from typing_extensions import TypedDict

from tondo.app.backup.results import BackupCleanup, ErasedBackup
from tondo.app.backup.service.copying import (
    HOME,
    RECORD,
    Copier,
    backups_in,
    read_record,
    write_record,
)
from tondo.app.backup.service.erased import content_digest
from tondo.app.backup.service.making import LEFT, alone, copy_home
from tondo.app.backup.service.restoring import backup_places, copy_checked
from tondo.app.backup.service.stored import (
    backups_on,
    fetched,
    is_stored,
    on_disk,
    remove_unneeded,
    replace_stored,
)
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform, platform_at
from tondo.features.system.progress import Advance
from tondo.features.system.storage import open_storage


class _Proof(TypedDict):
    rows: int
    left: list[str]


Erase = Callable[[Platform], _Proof]
"""Erases the entity from an installation, and returns the proof."""
_AWAY = "not reachable from here: remove old backups"


def erase_in_backups(platform: Platform, erase: Erase, report: Advance) -> list[ErasedBackup]:
    """Erases the entity from all reachable backups, and reports the unreachable ones.

    A backup is replaced only when its new copy is complete.
    """
    locations = backup_places(platform)
    return [
        row
        for location in locations
        for row in (
            _on_storage(platform, location.rstrip("/"), erase, report)
            if is_stored(location)
            else _in_folder(location, locations, erase, report)
        )
    ]


def has_leftovers(row: ErasedBackup) -> bool:
    """Checks whether a reachable backup may still contain the entity's data."""
    return bool(row["left"]) and row["left"] != _AWAY


def _in_folder(
    location: str, locations: Collection[str], erase: Erase, report: Advance
) -> Iterator[ErasedBackup]:
    folder = on_disk(location).absolute()
    if not folder.is_dir():
        yield {"backup": location, "rows": None, "left": _AWAY}
        return
    if (folder / RECORD).is_file():  # a restore names a single backup
        folder = folder.parent
    if str(folder) != location and str(folder) in locations:
        return
    if not on_disk(location).is_absolute():
        # Older releases logged relative paths, which may resolve to another installation's backups.
        hint = f"if it is this installation's, run: tondo backup {shlex.quote(str(folder))}"
        yield {"backup": location, "rows": None, "left": f"recorded by a relative path; {hint}"}
        return
    with alone(folder):
        for backup in backups_in(folder):
            yield _tried(str(backup), partial(_rewritten, backup, erase, report))


def _on_storage(
    platform: Platform, url: str, erase: Erase, report: Advance
) -> Iterator[ErasedBackup]:
    storage = open_storage(url)
    try:
        names = backups_on(storage)
    except (TondoError, OSError):
        yield {"backup": url, "rows": None, "left": _AWAY}
        return

    def rewrite(name: str) -> BackupCleanup:
        with fetched(platform, f"{url}/{name}", report) as backup:
            proof, new = _cleaned(backup, backup.parent, erase, report)
            if new is not None:
                replace_stored(storage, backup.name, new, report)
        return proof

    for name in names:
        yield _tried(f"{url}/{name}", partial(rewrite, name))
    remove_unneeded(storage)


def _tried(backup: str, rewrite: Callable[[], BackupCleanup]) -> ErasedBackup:
    try:
        return {"backup": backup, **rewrite()}
    except (TondoError, OSError) as error:
        reason = error.what if isinstance(error, TondoError) else str(error)
        return {"backup": backup, "rows": None, "left": f"{reason}: remove it"}


def _rewritten(backup: Path, erase: Erase, report: Advance) -> BackupCleanup:
    """Rewrites a backup if it contains any of the entity's data."""
    with TemporaryDirectory(dir=backup.parent, prefix=LEFT) as scratch:
        proof, clean_copy = _cleaned(backup, Path(scratch), erase, report)
        if clean_copy is not None:
            # A crash at any point leaves a complete backup. The next run deletes leftovers.
            new = clean_copy.rename(backup.with_name(clean_copy.name))
            backup.rename(Path(scratch, "old"))
            new.rename(backup)
    return proof


def _cleaned(
    backup: Path, scratch: Path, erase: Erase, report: Advance
) -> tuple[BackupCleanup, Path | None]:
    """Writes a copy of a backup without the entity to ``scratch``.

    Returns the result and the copy's path, which is None if there was nothing to erase.
    """
    home, clean_copy = scratch / "former", scratch / f"{backup.name}-erased"
    home.mkdir()
    copy_checked(backup, home, report)
    platform = platform_at(home)
    proof = erase(platform)
    rows, left = proof["rows"], "; ".join(proof["left"])
    if not rows:
        return {"rows": rows, "left": left, "digest": content_digest(backup)}, None
    (clean_copy / HOME).mkdir(parents=True)
    copier = Copier(home, clean_copy / HOME, None, {})
    copy_home(platform, copier, report)
    write_record(clean_copy, read_record(backup), copier.copied)
    return {"rows": rows, "left": left, "digest": content_digest(clean_copy)}, clean_copy
