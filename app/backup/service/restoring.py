"""``tondo restore``: puts a backup in the place of the home, whole or not at all."""

from __future__ import annotations

import hashlib
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, cast

import orjson

from tondo.app.backup.results import LostChange
from tondo.app.backup.service.copying import (
    HOME,
    Record,
    backup_at,
    read_digests,
    read_record,
    stamp,
)
from tondo.app.backup.service.erased import undone_erasures
from tondo.app.errors import Conflict, DamagedData, Unavailable
from tondo.app.installation.audit_log.entries import UNSUCCESSFUL
from tondo.app.installation.audit_log.record import PLATFORM, record_failure, recorded_changes
from tondo.app.installation.compose import Platform
from tondo.app.times import written
from tondo.features.errors import TondoError
from tondo.features.offline.lake_place import CATALOG
from tondo.features.system.progress import Advance
from tondo.training.gallery.port import Audit

CarryOver = Callable[[Platform, Platform, Record], Sequence[LostChange]]
"""Adds the later entries of a home's audit log to the copy of a backup, and summarizes them."""


@dataclass(frozen=True, slots=True)
class Restored:
    """Which backup the home now is, and where the former home is, if there was one.

    ``lost`` is what only the former home has, see ``_later``.
    """

    folder: Path
    record: Record
    former: Path | None
    lost: Sequence[LostChange]


def restore(platform: Platform, place: Path, report: Advance, carry_over: CarryOver) -> Restored:
    """Replaces the home by a backup, or by the latest one in a folder of backups.

    The present home is renamed. Raises Conflict while the platform runs, and DamagedData for a
    backup that is not what was written; nothing has changed then.
    """
    folder = backup_at(place)
    record, home = read_record(folder), platform.home.root.absolute()
    if platform.cluster() is not None:
        raise Conflict("the platform is running", "Stop it first: tondo down")
    part = home.with_name(f".{home.name}.restoring")
    shutil.rmtree(part, ignore_errors=True)
    try:
        part.mkdir(mode=0o700, parents=True)
        copy_checked(folder, part, report)
        _keep_keys(home, part)
        lost = _later(platform, part, folder, carry_over) if home.exists() else []
        former = _exchanged(home, part, platform.clock.now())
    except OSError as error:
        raise Unavailable(f"{home} was not restored: {error}", _HINT) from error
    finally:
        shutil.rmtree(part, ignore_errors=True)
    return Restored(folder, record, former, lost)


_HINT = "Check the disk. If the home is a mounted disk, set TONDO_HOME to a folder on it."


def backup_places(platform: Platform) -> list[str]:
    """The folders and URLs of backups that the audit log names, oldest first."""
    changes = (c for c in recorded_changes(platform) if (c.kind, c.name) == (PLATFORM, "backup"))
    # The place of a failed restore may be a typo, or have somebody else's backups.
    known = (c for c in changes if not (c.action == "restore" and c.outcome in UNSUCCESSFUL))
    return list(dict.fromkeys(change.what for change in known if change.what))


@contextmanager
def failed_restore_on_record(platform: Platform, place: str) -> Iterator[None]:
    """Records a restore that fails or is cancelled, in the home that it did not replace."""
    try:
        yield
    except BaseException as error:
        with suppress(OSError, ValueError, LookupError, TypeError):  # the home may be damaged
            if any(platform.home.root.iterdir()):  # an empty one must stay empty for the next try
                record_failure(platform, error, PLATFORM, "backup", "restore", place)
        raise


def copy_checked(folder: Path, part: Path, report: Advance) -> None:
    """Copies every file of a backup. Raises DamagedData for one that is missing or differs."""
    digests = read_digests(folder)
    for number, (path, digest) in enumerate(digests.items()):
        report("files", number, len(digests))
        copy = part / path
        copy.parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileNotFoundError):
            shutil.copy2(folder / HOME / path, copy)
            with copy.open("rb") as opened:
                if hashlib.file_digest(opened, "sha256").hexdigest() == digest:
                    continue
        raise DamagedData(
            f"{folder / HOME / path} differs from what was backed up", "Use another backup."
        )


def _keep_keys(home: Path, part: Path) -> None:
    """Takes the keys of the present home, because the backup has some that were revoked since."""
    for name in ("keys", "llm/keys.json"):
        if not (home / "keys").exists() and not (home / name).exists():
            continue
        _remove(part / name)
        if (home / name).is_dir():
            shutil.copytree(home / name, part / name)
        elif (home / name).exists():
            (part / name).parent.mkdir(exist_ok=True)
            shutil.copy2(home / name, part / name)


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _exchanged(home: Path, part: Path, now: int) -> Path | None:
    """Moves the new home to its place, and returns where the former one is, if it had files."""
    if not home.exists() or not any(home.iterdir()):
        part.rename(home)
        return None
    former = home.with_name(f"{home.name}.before-{stamp(now)}")
    home.rename(former)
    try:
        part.rename(home)
    except OSError:
        former.rename(home)
        raise
    return former


def _later(platform: Platform, copy: Path, backup: Path, carry_over: CarryOver) -> list[LostChange]:
    """Lists what came after a copy of the home, and adds it to the copy's audit log.

    A part that cannot be read is listed as well.
    """
    then = replace(platform, settings=platform.settings.model_copy(update={"home": copy}))
    parts: dict[str, Callable[[Platform, Platform], Iterator[LostChange]]] = {
        "resources": _resources,
        "registry": _registry,
        "tables": _rows,
        "events": _events,
        "erasures": partial(_erasures, backup),
    }
    rows: list[LostChange] = []
    for name, part in parts.items():
        try:
            rows += part(platform, then)
        except (TondoError, sqlite3.Error, OSError, ValueError, LookupError) as error:
            rows.append(report_row(name, "all", f"unknown, since they cannot be read: {error}"))
    return [*rows, *carry_over(platform, then, read_record(backup))]


def report_row(what: str, name: str, change: str, at: int | None = None) -> LostChange:
    """A row of ``Restored.lost``; ``at`` is in UTC µs."""
    return {"what": what, "name": name, "change": change, "at": written(at) if at else None}


def _resources(now: Platform, then: Platform) -> Iterator[LostChange]:
    with now.catalog() as catalog, then.catalog() as former:
        for event in catalog.events(after=former.position()):
            yield report_row("resource", f"{event.kind}/{event.name}", event.action, event.at)


def _registry(now: Platform, then: Platform) -> Iterator[LostChange]:
    with now.gallery() as gallery, then.gallery() as former:
        for entry in cast(Audit, gallery).entries(after=cast(Audit, former).position()):
            yield report_row("model", entry.subject, entry.action, entry.at)


def _rows(now: Platform, then: Platform) -> Iterator[LostChange]:
    former = _row_counts(then.home.lake)
    for name, rows in _row_counts(now.home.lake).items():
        if rows != former.get(name, 0):
            yield report_row("table", name, f"{rows - former.get(name, 0):+,} rows")


def _row_counts(lake: Path) -> Mapping[str, int]:
    """The rows of each table, without a look at its files."""
    if not (lake / CATALOG).exists():
        return {}
    query = "SELECT table_namespace || '.' || table_name, metadata_location FROM iceberg_tables"
    with closing(sqlite3.connect(lake / CATALOG, timeout=30)) as catalog:
        files = dict(catalog.execute(query))
    counts = {}
    for name, at in files.items():
        table = orjson.loads(lake.joinpath(*Path(at).parts[-4:]).read_bytes())
        snapshots = {each["snapshot-id"]: each["summary"] for each in table.get("snapshots", ())}
        latest = snapshots.get(table.get("current-snapshot-id"), {})
        counts[name] = int(latest.get("total-records", 0))
    return counts


def _events(now: Platform, then: Platform) -> Iterator[LostChange]:
    is_on_server = now.settings.stream.log != "embedded"
    if is_on_server and any(row["name"].startswith("Source/") for row in _resources(now, then)):
        advice = "later events stay in the log: apply your current sources before tondo up"
        yield report_row("stream", "all", advice)
    for stream in sorted(now.home.log.glob("*/partitions")):
        name = stream.parent.name
        new = _end(now, name) - _end(then, name)
        if new:
            yield report_row("stream", name, f"{new:+,} events")


def _end(platform: Platform, stream: str) -> int:
    """The number of events that a stream ever had."""
    partitions = platform.home.log / stream / "partitions"
    if not partitions.exists():
        return 0
    log: Any = platform.event_log(stream, int(partitions.read_text()))
    with log:
        return sum(log.end(partition) for partition in range(log.partitions))


def _erasures(backup: Path, now: Platform, then: Platform) -> Iterator[LostChange]:
    for erasure in undone_erasures(now.home.erasures, then.home.erasures, backup):
        yield report_row("erasure", erasure, "must be done again: tondo features erase")
