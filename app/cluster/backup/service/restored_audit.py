"""Preserves the audit log across a restore, so that later actions remain auditable.

Newer catalog and registry entries cannot be added to the restored databases, so they are appended
to the change log instead.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict, replace
from operator import attrgetter
from pathlib import Path
from typing import Any, cast

import orjson

from tondo.app.cluster.backup.results import LostChange
from tondo.app.cluster.backup.service.copying import BackupManifest
from tondo.app.cluster.backup.service.restoring import build_report_row
from tondo.app.control.service import KEY_KIND
from tondo.app.governance.audit import (
    AuditedAction,
    attribute_to_trainers,
    event_to_row,
    is_deliberate_change,
    latest_outcomes,
    registry_entry_to_row,
)
from tondo.app.installation.audit_log.entries import (
    ACCESS_KIND,
    DONE,
    INTERRUPTED,
    NOT_RECORDED,
    RUNNING,
    AuditChange,
)
from tondo.app.installation.audit_log.reads import read_log_files
from tondo.app.installation.audit_log.record import PLATFORM_KIND, flush_audit_log
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.times import format_time
from tondo.features.errors import TondoError
from tondo.genai_gateway.records.chain import encode_chained_line, last_line, verify_audit
from tondo.training.gallery import Audit

_KEY_KINDS = (KEY_KIND, "LlmKey")
"""The resource kinds that a restore does not roll back."""
_MUTATING_OUTCOMES = (DONE, INTERRUPTED, NOT_RECORDED)
"""The outcomes of operations that changed state or may have changed it."""
_UNDO_NOTE = "undone by the restore at"
_PRESERVED_KINDS = (*_KEY_KINDS, ACCESS_KIND, "Job", PLATFORM_KIND, "Work")
_READ_ERRORS = (TondoError, sqlite3.Error, OSError, ValueError, LookupError, TypeError)
_change_key = attrgetter("at", "actor", "action", "kind", "name")
"""The fields that identify an entry before and after it is carried over."""


def preserve_audit_log(
    platform: Platform, backup: Platform, manifest: BackupManifest
) -> list[LostChange]:
    """Copies audit entries written since the backup from the current home to the restored home.

    Returns rows for the restore report. Damaged entries are skipped, because rehashing would make
    them look genuine. Raises OSError.
    """
    with suppress(*_READ_ERRORS):
        flush_audit_log(platform, is_final=True)
    log_entries, is_intact = _read_log(platform.home.changes)
    backup_counts = Counter(map(_change_key, _read_log(backup.home.changes)[0]))
    store_entries = list[AuditChange]()
    for read_entries in (_catalog_entries, _registry_entries):
        with suppress(*_READ_ERRORS):  # the restore report lists unreadable stores
            backup_counts.update(map(_change_key, read_entries(backup)))
            store_entries += read_entries(platform)
    new_changes = list(_missing_changes(log_entries, backup_counts))
    undo_note = (
        f"{_UNDO_NOTE} "
        f"{format_time(platform.clock.now())}{', except on servers' if manifest.elsewhere else ''}"
    )
    entries = sorted(
        [*new_changes, *_missing_changes(store_entries, backup_counts)], key=attrgetter("at")
    )
    _append_changes(backup.home.changes, [_mark_undone(each, undo_note) for each in entries])
    damaged_logs = [] if is_intact else [platform.home.changes.name]
    damaged_logs += _copy_chained_logs(platform.home, backup)
    return list(_summarize_changes(new_changes, damaged_logs))


def _summarize_changes(
    new_changes: list[AuditChange], damaged_logs: list[str]
) -> Iterator[LostChange]:
    """Yields one report row per subject and action, with the time of the latest change."""
    groups = defaultdict[tuple[str, str, str], list[AuditChange]](list)
    for change in new_changes:
        is_lost = _UNDO_NOTE not in change.reason  # or else an earlier restore has reported it
        is_backup = (change.kind, change.name) == (PLATFORM_KIND, "backup")
        if change.outcome in _MUTATING_OUTCOMES and is_lost and not is_backup:
            groups[change.kind, change.name, change.action].append(change)
    for (kind, name, action), changes in groups.items():
        count_suffix = f", {len(changes):,} times" if len(changes) > 1 else ""
        suffix = " (kept)" if kind in _KEY_KINDS else ""
        yield build_report_row(
            kind.lower() or "model", name, f"{action}{count_suffix}{suffix}", changes[-1].at
        )
    for log in damaged_logs:
        yield build_report_row(
            "audit log", log, "damaged; some entries exist only in the previous home"
        )


def _missing_changes(
    changes: Iterable[AuditChange], backup_counts: Counter[Any]
) -> Iterator[AuditChange]:
    """Yields the changes that are not in ``backup_counts``.

    Compares by content, because positions diverge after a restore.
    """
    for change in changes:
        if backup_counts[_change_key(change)]:
            backup_counts[_change_key(change)] -= 1
        else:
            yield change


def _mark_undone(change: AuditChange, note: str) -> AuditChange:
    if (
        change.kind in _PRESERVED_KINDS
        or change.outcome not in _MUTATING_OUTCOMES
        or _UNDO_NOTE in change.reason
    ):
        return change
    return replace(change, reason="; ".join(filter(None, (change.reason, note))))


def _read_log(path: Path) -> tuple[list[AuditChange], bool]:
    """Returns a log's entries that pass hash verification, and whether the whole log is intact."""
    changes, is_intact, previous_hash = list[AuditChange](), True, "0" * 64
    try:
        lines = path.read_bytes().split(b"\n")[:-1]  # a crash may have left half a line
    except OSError as error:
        return [], isinstance(error, FileNotFoundError | NotADirectoryError)
    for line in lines:
        try:
            data = orjson.loads(line)
            expected_hash, previous_hash = (
                encode_chained_line(previous_hash, data["record"])[0],
                data["hash"],
            )
            if expected_hash == previous_hash:
                changes.append(AuditChange(**data["record"]))
                continue
        except ValueError, LookupError, TypeError:
            pass
        is_intact = False
    return changes, is_intact


def _catalog_entries(platform: MetadataStores) -> list[AuditChange]:
    with platform.catalog() as catalog:
        events = catalog.events()
        outcomes = latest_outcomes(events, catalog.list("Rule"))
    return [
        _to_audit_change(*event_to_row(e, outcomes.get(e.position, "")))
        for e in events
        if is_deliberate_change(e)
    ]


def _registry_entries(platform: MetadataStores) -> list[AuditChange]:
    with platform.gallery() as gallery:
        entries = list(cast(Audit, gallery).entries())
    # Only the actor comes from the catalog, which may be what is damaged.
    with suppress(*_READ_ERRORS), platform.catalog() as catalog:
        entries = attribute_to_trainers(catalog, entries)
    return [_to_audit_change(*registry_entry_to_row(entry)) for entry in entries]


def _to_audit_change(timestamp: int, row: AuditedAction) -> AuditChange:
    kind, _, name = row["subject"].partition("/") if "/" in row["subject"] else ("", "", "")
    outcome = INTERRUPTED if row["outcome"] == RUNNING else row["outcome"]
    change = AuditChange(
        timestamp, row["actor"], row["action"], kind, name or row["subject"], row["what"]
    )
    return replace(change, outcome=outcome, reason=row["reason"]).sanitize()


def _append_changes(path: Path, changes: list[AuditChange]) -> None:
    if not changes:
        return
    path.parent.mkdir(exist_ok=True)
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        last_hash, end = last_line(file.fileno())
        file.truncate(end)
        file.seek(end)
        for change in changes:
            last_hash, line = encode_chained_line(last_hash, asdict(change))
            file.write(line)
        file.flush()
        os.fsync(file.fileno())


def _copy_chained_logs(home: Home, backup: Installation) -> Iterator[str]:
    """Copies the logs of the gateway and of reads that have grown, and yields the damaged ones."""
    gateway_logs = sorted(home.gateway.parent.glob("audit/*.jsonl"))
    for path in (*gateway_logs, *read_log_files(home)):
        backup_path = backup.home.root / path.relative_to(home.root)
        verdict = verify_audit(path)
        if not verdict.is_intact:
            yield f"{'llm' if path in gateway_logs else 'reads'}/{path.name}"
        elif not backup_path.exists() or verdict.records > verify_audit(backup_path).records:
            backup_path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            shutil.copy2(path, backup_path)
