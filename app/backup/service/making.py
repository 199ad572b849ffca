"""``tondo backup``: a copy of the home as of one moment, while the platform runs.

Whatever was stored before that moment is in the copy. It is made twice. The first time copies what
is large and rarely changes. The second time is quick, and copies files before those that they refer
to: since these are written first, a copy never refers to something that it does not have. So the
state of streams comes before the values that they wrote and before their events, and the registry
before its packages. What is deleted meanwhile is there from the first time.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from tondo.app.backup.service.copying import (
    HOME,
    Copier,
    Record,
    backups_in,
    read_digests,
    stamp,
    write_record,
)
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.app.times import written
from tondo.features.errors import TondoError
from tondo.features.offline.lake_place import CATALOG
from tondo.features.system.clock import Clock
from tondo.features.system.progress import Advance
from tondo.serving.prediction_logs.spool import holding
from tondo.training.gallery import SqliteGallery
from tondo.training.gallery.lock import WriterLock

LEFT = ".part-"
"""How the names of folders begin that are not complete yet."""
_REFERRING = ("control", "llm", "keys", "gallery", "stream", "online")


@dataclass(frozen=True, slots=True)
class Backup:
    """A backup: its place, its size, and how much of that no earlier one has.

    ``damaged`` says what was damaged already, ``elsewhere`` what the platform keeps on servers.
    """

    place: Path | str
    files: int
    bytes: int
    new_bytes: int
    damaged: tuple[str, ...]
    elsewhere: tuple[str, ...]


def back_up(platform: Platform, folder: Path, keep: int | None, report: Advance) -> Backup:
    """Makes a backup in a folder, whole or not at all, and removes all but the latest ``keep``.

    Removes none if anything was damaged, since an earlier backup may have it whole.
    Raises Conflict while another backup is made there.
    """
    home = existing_home(platform)
    if folder.resolve().is_relative_to(home):
        raise BadInput(f"{folder} is inside the home", "Use a folder on another disk.")
    folder.mkdir(parents=True, exist_ok=True)
    with alone(folder):
        backup = _made(platform, home, folder, report)
        if keep is not None and not backup.damaged:
            for old in backups_in(folder)[:-keep]:
                shutil.rmtree(old)
    return backup


def existing_home(platform: Platform) -> Path:
    """The folder to back up. Raises BadInput if there is none."""
    home = platform.home.root.resolve()
    if not home.is_dir():
        raise BadInput(f"there is nothing to back up in {home}", "Check TONDO_HOME.")
    return home


@contextmanager
def alone(folder: Path) -> Iterator[None]:
    """Keeps others from making a backup here, and removes what a killed process has left."""
    lock = WriterLock(folder / ".lock", "tondo backup")
    try:
        for left in folder.glob(f"{LEFT}*"):
            shutil.rmtree(left)
        yield
    finally:
        lock.release()


def _made(platform: Platform, home: Path, folder: Path, report: Advance) -> Backup:
    now = platform.clock.now()
    place = folder / stamp(now)
    part = folder / f"{LEFT}{place.name}"
    part.mkdir(mode=0o700)  # there are keys in it
    try:
        (part / HOME).mkdir()
        latest = next(reversed(backups_in(folder)), None)
        known = read_digests(latest) if latest else {}
        copier = Copier(home, part / HOME, latest and latest / HOME, known)
        copy_home(platform, copier, report)
        damaged = sorted(path for path, copy in copier.copied.items() if not copy.is_whole)
        damaged += _altered(Home(part / HOME), platform.clock)
        record = Record(written(now), tuple(_elsewhere(platform.settings)))
        write_record(part, record, copier.copied)
        part.rename(place)
    except (OSError, sqlite3.Error) as error:
        raise Unavailable(
            f"the backup failed: {error}", "The partial backup was removed."
        ) from error
    finally:
        shutil.rmtree(part, ignore_errors=True)
    copied = copier.copied.values()
    return Backup(
        place,
        files=len(copied),
        bytes=sum(each.bytes for each in copied),
        new_bytes=sum(each.bytes for each in copied if each.is_new),
        damaged=tuple(damaged),
        elsewhere=record.elsewhere,
    )


def copy_home(platform: Platform, copier: Copier, report: Advance) -> None:
    """Copies a home as of one moment."""
    home = platform.home
    names = sorted(path.name for path in home.root.iterdir() if path.name != home.run.name)
    for number, name in enumerate(names):
        report("files", number, len(names))
        copier.copy(name, databases=False)
    report("databases", 0, 0)
    for name in filter(names.__contains__, _REFERRING):
        copier.copy(name)
    has_files = (home.lake / CATALOG).exists()
    with platform.lake().keeping_files() if has_files else nullcontext():
        # Predictions are either in the lake or on their way there.
        with holding(home.spool) if home.spool.exists() else nullcontext():
            copier.copy("run/serving.json")
            copier.copy("run/predictions")
            copier.copy("lake/catalog.db")
        for folder in home.lake.glob("*/*/metadata"):  # writers remove the oldest files
            copier.copy(folder.relative_to(home.root).as_posix())
        for name in names:
            copier.copy(name)


def _altered(copy: Home, clock: Clock) -> Iterator[str]:
    """Checks the records of all changes, of resources and of model versions."""
    for path, opened in ((copy.catalog, Catalog), (copy.gallery, SqliteGallery)):
        try:
            if path.exists():
                with opened(path, clock, read_only=True) as checked:
                    checked.verify()
        except TondoError as error:
            yield f"{path.name}: {error}"


def _elsewhere(settings: Settings) -> Iterator[str]:
    """What the platform keeps on servers."""
    if settings.state.url:
        yield "resources, model versions and tables: in PostgreSQL and at storage.url"
    if settings.online.store != "embedded":
        yield f"features online: in {settings.online.store}"
    if settings.stream.log != "embedded":
        yield f"events: in {settings.stream.log}"
