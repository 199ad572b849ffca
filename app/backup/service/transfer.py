"""``tondo transfer``: moves tables, models and resources to servers, or back to the home."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tondo.app.backup.service.copying import stamp
from tondo.app.catalog.store import copy_catalog
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.audit_log.record import PLATFORM, on_record
from tondo.app.installation.compose import Platform, copy_tables
from tondo.app.installation.home import Home
from tondo.features.system.clock import Clock
from tondo.features.system.progress import Advance


def transfer(platform: Platform, report: Advance, *, back: bool) -> Path | None:
    """Copies everything that servers can keep to those in the settings, or ``back`` to the home.

    It can be repeated after an interruption. Returns the folder to which it has moved the files
    that servers have replaced. Raises Conflict while the platform runs, and if the target has
    other data.
    """
    settings = platform.settings
    if not settings.state.url:
        raise BadInput("state.url and storage.url are not set", "Set both to the new servers.")
    if platform.cluster() is not None:
        raise Conflict("the platform is running", "Stop it first: tondo down")
    alone = settings.model_copy(
        update={name: getattr(settings, name).model_copy(update={"url": ""}) for name in _SERVERS}
    )
    files = replace(platform, settings=alone)
    if back:
        _copy(platform, files, report)
        return None
    _copy(files, platform, report)
    return _put_aside(files.home, files.clock)


_SERVERS = ("state", "storage")


def _copy(source: Platform, target: Platform, report: Advance) -> None:
    place = source.home.catalog
    former, new = source.database(place), target.database(place)
    if not former.exists():
        raise NotFound(f"there are no resources in {former}", "Check the settings.")
    if new.exists():
        raise Conflict(f"there are resources in {new} already", "Use an empty database.")
    with on_record(source, PLATFORM, "state", "transfer", f"to {new}"):
        _copy_data(source, target, report)
        # This comes last: without resources, the target still looks empty.
        copy_catalog(former, new, source.clock)


def _copy_data(source: Platform, target: Platform, report: Advance) -> None:
    artifacts, digests = target.artifacts(), source.artifacts().digests()
    for number, digest in enumerate(digests):
        report("models", number, len(digests))
        artifacts.put(source.artifacts().path(digest))
    if source.has_lake:
        copy_tables(source, target, lambda name: report(name, 0, 0))
    for each in source.library().sources():
        for partition in range(each.partitions if each.stream else 0):
            named = str(each.stream), partition
            target.snapshots(*named).take_over(source.snapshots(*named))
    report("registry", 0, 0)
    source.copy_gallery(target)


def _put_aside(home: Home, clock: Clock) -> Path:
    """Moves the files that are no longer used, so that no command reads them by mistake."""
    aside = home.root / f"before-{stamp(clock.now())}"
    for path in (home.artifacts, home.lake, home.gallery.parent, home.catalog):
        with suppress(FileNotFoundError):
            place = aside / path.relative_to(home.root)
            place.parent.mkdir(parents=True, exist_ok=True)
            path.rename(place)
    return aside
