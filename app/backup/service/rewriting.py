"""Erases an entity from backups: each is opened as a home of its own, cleaned, and copied again."""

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
    """Cleans all backups that this installation has made and can reach, and lists the others.

    A backup is replaced only when its new copy is complete.
    """
    locations = backup_places(platform)
    return [
        row
        for place in locations
        for row in (
            _on_storage(platform, place.rstrip("/"), erase, report)
            if is_stored(place)
            else _in_folder(place, locations, erase, report)
        )
    ]


def has_leftovers(row: ErasedBackup) -> bool:
    """Whether a backup is within reach, and may still have data of the entity."""
    return bool(row["left"]) and row["left"] != _AWAY


def _in_folder(
    place: str, locations: Collection[str], erase: Erase, report: Advance
) -> Iterator[ErasedBackup]:
    folder = on_disk(place).absolute()
    if not folder.is_dir():
        yield {"backup": place, "rows": None, "left": _AWAY}
        return
    if (folder / RECORD).is_file():  # a restore names a single backup
        folder = folder.parent
    if str(folder) != place and str(folder) in locations:
        return
    if not on_disk(place).is_absolute():
        # Earlier releases recorded it like this. From here, it may be another installation's.
        hint = f"if it is this installation's, run: tondo backup {shlex.quote(str(folder))}"
        yield {"backup": place, "rows": None, "left": f"recorded by a relative path; {hint}"}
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

    def rewritten(name: str) -> BackupCleanup:
        with fetched(platform, f"{url}/{name}", report) as backup:
            proof, new = _cleaned(backup, backup.parent, erase, report)
            if new is not None:
                replace_stored(storage, backup.name, new, report)
        return proof

    for name in names:
        yield _tried(f"{url}/{name}", partial(rewritten, name))
    remove_unneeded(storage)


def _tried(backup: str, rewrite: Callable[[], BackupCleanup]) -> ErasedBackup:
    try:
        return {"backup": backup, **rewrite()}
    except (TondoError, OSError) as error:
        why = error.what if isinstance(error, TondoError) else str(error)
        return {"backup": backup, "rows": None, "left": f"{why}: remove it"}


def _rewritten(backup: Path, erase: Erase, report: Advance) -> BackupCleanup:
    """Replaces a backup if it has anything of the entity."""
    with TemporaryDirectory(dir=backup.parent, prefix=LEFT) as place:
        proof, part = _cleaned(backup, Path(place), erase, report)
        if part is not None:
            # Whenever this ends, the folder has a complete backup: leftovers are deleted next time.
            new = part.rename(backup.with_name(part.name))
            backup.rename(Path(place, "old"))
            new.rename(backup)
    return proof


def _cleaned(
    backup: Path, scratch: Path, erase: Erase, report: Advance
) -> tuple[BackupCleanup, Path | None]:
    """What was erased, and a new backup without it in ``scratch``; None if there was nothing."""
    home, part = scratch / "former", scratch / f"{backup.name}-erased"
    home.mkdir()
    copy_checked(backup, home, report)
    opened = platform_at(home)
    proof = erase(opened)
    rows, left = proof["rows"], "; ".join(proof["left"])
    if not rows:
        return {"rows": rows, "left": left, "digest": content_digest(backup)}, None
    (part / HOME).mkdir(parents=True)
    copier = Copier(home, part / HOME, None, {})
    copy_home(opened, copier, report)
    write_record(part, read_record(backup), copier.copied)
    return {"rows": rows, "left": left, "digest": content_digest(part)}, part
