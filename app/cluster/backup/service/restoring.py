"""``tondo restore``: atomically replaces the home with a backup."""

from __future__ import annotations

import hashlib
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

import orjson

from tondo.app.cluster.backup.results import LostChange
from tondo.app.cluster.backup.service.copying import (
    HOME_FOLDER,
    BackupManifest,
    find_backup,
    format_file_timestamp,
    read_backup_manifest,
    read_digests,
)
from tondo.app.errors import Conflict, DamagedData, Unavailable
from tondo.app.installation.audit_log.entries import UNSUCCESSFUL_OUTCOMES
from tondo.app.installation.audit_log.record import (
    PLATFORM_KIND,
    read_audit_entries,
    record_failure,
)
from tondo.app.installation.compose import Platform, platform_for_copy
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.stores.online import OnlineStores
from tondo.app.times import format_time
from tondo.features.errors import TondoError
from tondo.features.offline.tables.lake_location import CATALOG_FILE
from tondo.features.system.keyring import Keyring
from tondo.features.system.progress import ProgressCallback
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter
from tondo.training.gallery.port import Audit

AuditLogMerger = Callable[[Platform, Platform, BackupManifest], Sequence[LostChange]]
"""Copies a home's newer audit entries into a restored backup, and summarizes them."""
ErasureApplier = Callable[[Path, Path], Sequence[LostChange]]
"""Applies the erasures after a backup to its copy, and summarizes them. Takes both folders."""


@dataclass(frozen=True, slots=True)
class RestoreResult:
    """The result of a restore.

    ``former`` is where the previous home was moved, if there was one. ``lost`` lists the changes
    made after the backup.
    """

    folder: Path
    record: BackupManifest
    former: Path | None
    lost: Sequence[LostChange]


def restore(
    platform: Platform,
    place: Path,
    report: ProgressCallback,
    carry_over: AuditLogMerger,
    apply_erasures: ErasureApplier,
) -> RestoreResult:
    """Replaces the home with a backup, or with the latest backup in a folder.

    The current home is renamed. Raises Conflict if the platform is running and DamagedData if the
    backup is corrupt; in both cases nothing is changed.
    """
    folder = find_backup(place)
    manifest, home = read_backup_manifest(folder), platform.home.root.absolute()
    if platform.cluster() is not None:
        raise Conflict("the platform is running", "Stop it first: tondo down")
    staging_folder = home.with_name(f".{home.name}.restoring")
    shutil.rmtree(staging_folder, ignore_errors=True)
    try:
        staging_folder.mkdir(mode=0o700, parents=True)
        copy_and_verify(folder, staging_folder, report)
        lost_changes = (
            _lost_changes(platform, staging_folder, folder, carry_over) if home.exists() else []
        )
        lost_changes += apply_erasures(folder, staging_folder)
        _preserve_api_keys(home, staging_folder)
        _commit_spool(platform, Home(staging_folder).spool)
        previous_home = _swap_home(home, staging_folder, platform.clock.now())
    except OSError as error:
        raise Unavailable(f"failed to restore {home}: {error}", _RESTORE_FAILED_HINT) from error
    finally:
        shutil.rmtree(staging_folder, ignore_errors=True)
    platform_for_copy(platform, home)  # updates the paths that an erasure recorded while staging
    return RestoreResult(folder, manifest, previous_home, lost_changes)


_RESTORE_FAILED_HINT = (
    "Check the disk. If the home is a mount point, set TONDO_HOME to a folder inside it."
)


def backup_locations(platform: Platform) -> list[str]:
    """Returns the backup paths and URLs from the audit log, oldest first."""
    changes = (
        c for c in read_audit_entries(platform) if (c.kind, c.name) == (PLATFORM_KIND, "backup")
    )
    # A failed restore's location may be a typo, or hold someone else's backups.
    trusted_changes = (
        c for c in changes if not (c.action == "restore" and c.outcome in UNSUCCESSFUL_OUTCOMES)
    )
    return list(dict.fromkeys(change.what for change in trusted_changes if change.what))


@contextmanager
def audit_failed_restore(platform: Platform, location: str) -> Iterator[None]:
    """Records a failed or canceled restore in the current home's audit log."""
    try:
        yield
    except BaseException as error:
        with suppress(OSError, ValueError, LookupError, TypeError):  # the home may be damaged
            if any(platform.home.root.iterdir()):  # an empty home must stay empty for a retry
                record_failure(platform, error, PLATFORM_KIND, "backup", "restore", location)
        raise


def copy_and_verify(folder: Path, staging_folder: Path, on_progress: ProgressCallback) -> None:
    """Copies a backup's files. Raises DamagedData if a file is missing or corrupt."""
    digests = read_digests(folder)
    for index, (path, digest) in enumerate(digests.items()):
        on_progress("files", index, len(digests))
        destination = staging_folder / path
        destination.parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileNotFoundError):
            shutil.copy2(folder / HOME_FOLDER / path, destination)
            with destination.open("rb") as file:
                if hashlib.file_digest(file, "sha256").hexdigest() == digest:
                    continue
        raise DamagedData(
            f"{folder / HOME_FOLDER / path} differs from what was backed up", "Use another backup."
        )


def _commit_spool(platform: OfflineStores, spool: Path) -> None:
    """A lake on servers is newer than the backup, and may have these rows in other batches."""
    if platform.settings.state.url and any(spool.glob("*/*")):
        SpoolCommitter(spool, LakePredictions(platform.lake(), drops_duplicates=True)).commit()


def _preserve_api_keys(home: Path, staging_folder: Path) -> None:
    """Preserves the current API keys, because the backup may contain revoked keys."""
    keyring = Keyring(Home(staging_folder).erasure_secrets)
    erasure_secrets = keyring.secrets()  # those of both homes, by now
    for name in ("keys", "llm/keys.json"):
        if not (home / "keys").exists() and not (home / name).exists():
            continue
        _remove_path(staging_folder / name)
        if (home / name).is_dir():
            shutil.copytree(home / name, staging_folder / name)
        elif (home / name).exists():
            (staging_folder / name).parent.mkdir(exist_ok=True)
            shutil.copy2(home / name, staging_folder / name)
    keyring.replace(erasure_secrets)


def _remove_path(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _swap_home(home: Path, staging_folder: Path, now: int) -> Path | None:
    """Swaps in the restored home. Returns the old home's new path, or None if it was empty."""
    if not home.exists() or not any(home.iterdir()):
        staging_folder.rename(home)
        return None
    previous_home = home.with_name(f"{home.name}.before-{format_file_timestamp(now)}")
    home.rename(previous_home)
    try:
        staging_folder.rename(home)
    except OSError:
        previous_home.rename(home)
        raise
    return previous_home


def _lost_changes(
    platform: Platform, restored_home: Path, backup: Path, merge_audit_log: AuditLogMerger
) -> list[LostChange]:
    """Lists the changes made since the backup, and adds them to the restored audit log.

    Unreadable stores are listed too.
    """
    restored_platform = replace(
        platform, settings=platform.settings.model_copy(update={"home": restored_home})
    )
    comparisons: dict[str, Callable[[Platform, Platform], Iterator[LostChange]]] = {
        "resources": _lost_resources,
        "registry": _lost_registry_entries,
        "tables": _lost_rows,
        "events": _lost_events,
    }
    rows: list[LostChange] = []
    for name, compare in comparisons.items():
        try:
            rows += compare(platform, restored_platform)
        except (TondoError, sqlite3.Error, OSError, ValueError, LookupError) as error:
            rows.append(
                build_report_row(name, "all", f"unknown, because the data cannot be read: {error}")
            )
    # Erasures also clean backups, so their proofs decide whether they are lost, not the audit log.
    erasures = {
        (PLATFORM_KIND.lower(), path.stem) for path in platform.home.erasures.glob("*.json")
    }
    audit_rows = merge_audit_log(platform, restored_platform, read_backup_manifest(backup))
    return [*rows, *(row for row in audit_rows if (row["what"], row["name"]) not in erasures)]


def build_report_row(
    category: str, name: str, change: str, timestamp: int | None = None
) -> LostChange:
    """Builds a row of the restore report. ``timestamp`` is in UTC µs."""
    return {
        "what": category,
        "name": name,
        "change": change,
        "at": format_time(timestamp) if timestamp else None,
    }


def _lost_resources(
    live_platform: MetadataStores, restored_platform: MetadataStores
) -> Iterator[LostChange]:
    with live_platform.catalog() as catalog, restored_platform.catalog() as restored_catalog:
        for event in catalog.events(after=restored_catalog.position()):
            yield build_report_row("resource", f"{event.kind}/{event.name}", event.action, event.at)


def _lost_registry_entries(
    live_platform: MetadataStores, restored_platform: MetadataStores
) -> Iterator[LostChange]:
    with live_platform.gallery() as gallery, restored_platform.gallery() as restored_gallery:
        for entry in cast(Audit, gallery).entries(after=cast(Audit, restored_gallery).position()):
            yield build_report_row("model", entry.subject, entry.action, entry.at)


def _lost_rows(
    live_platform: Installation, restored_platform: Installation
) -> Iterator[LostChange]:
    restored_counts = _row_counts(restored_platform.home.lake)
    for name, rows in _row_counts(live_platform.home.lake).items():
        if rows != restored_counts.get(name, 0):
            yield build_report_row("table", name, f"{rows - restored_counts.get(name, 0):+,} rows")


def _row_counts(lake: Path) -> Mapping[str, int]:
    """Returns each table's row count, using only its metadata."""
    if not (lake / CATALOG_FILE).exists():
        return {}
    query = "SELECT table_namespace || '.' || table_name, metadata_location FROM iceberg_tables"
    with closing(sqlite3.connect(lake / CATALOG_FILE, timeout=30)) as catalog:
        files = dict(catalog.execute(query))
    counts = {}
    for name, location in files.items():
        table = orjson.loads(lake.joinpath(*Path(location).parts[-4:]).read_bytes())
        summaries = {each["snapshot-id"]: each["summary"] for each in table.get("snapshots", ())}
        latest_summary = summaries.get(table.get("current-snapshot-id"), {})
        counts[name] = int(latest_summary.get("total-records", 0))
    return counts


def _lost_events(live_platform: Platform, restored_platform: Platform) -> Iterator[LostChange]:
    is_on_server = live_platform.settings.stream.is_on_server
    if is_on_server and any(
        row["name"].startswith("Source/")
        for row in _lost_resources(live_platform, restored_platform)
    ):
        advice = (
            "newer events remain in the log: apply your current sources before running tondo up"
        )
        yield build_report_row("stream", "all", advice)
    for stream in sorted(live_platform.home.log.glob("*/partitions")):
        name = stream.parent.name
        lost_count = _event_count(live_platform, name) - _event_count(restored_platform, name)
        if lost_count:
            yield build_report_row("stream", name, f"{lost_count:+,} events")


def _event_count(platform: OnlineStores, stream: str) -> int:
    """Returns the total number of events ever appended to a stream."""
    partitions_file = platform.home.log / stream / "partitions"
    if not partitions_file.exists():
        return 0
    log: Any = platform.event_log(stream, int(partitions_file.read_text()))
    with log:
        return sum(log.end(partition) for partition in range(log.partitions))
