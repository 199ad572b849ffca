"""Queries, follows and verifies the audit logs."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import islice, takewhile
from operator import itemgetter
from typing import cast

from tondo.app.catalog.event_chain import SEAL_ACTION
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.store import PHASE_ACTION, Catalog, CatalogEvent
from tondo.app.control.service import KEY_KIND
from tondo.app.errors import BadInput, Conflict, DamagedData
from tondo.app.governance.audit.results import (
    AuditedAction,
    AuditLogEntry,
    AuditLogVerification,
    ChangeFeedPage,
    ProjectAuditEntry,
    WatchedChange,
)
from tondo.app.governance.audit.service.checkpoints import CHECKPOINT_ACTION, find_truncated_logs
from tondo.app.governance.audit.service.rows import (
    attribute_to_trainers,
    change_to_row,
    event_to_row,
    latest_outcomes,
    merge_attempts,
    registry_entry_to_row,
)
from tondo.app.installation.audit_log.entries import ACCESS_KIND, AuditChange
from tondo.app.installation.audit_log.reads import read_log_files, recorded_reads
from tondo.app.installation.audit_log.record import (
    MLFLOW_KIND,
    PLATFORM_KIND,
    flush_audit_log,
    read_audit_entries,
    read_lines_after,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.reading import (
    flush_reads,
)
from tondo.app.times import format_time, parse_time
from tondo.features.durations import parse_duration_or_zero
from tondo.genai_gateway.records.chain import last_line, verify_audit
from tondo.training.gallery import Audit, AuditEntry

START_TOKEN, NOW_TOKEN = "start", "now"
"""Special resume tokens: START replays all changes, and NOW returns only new changes."""
_CURSOR_PATTERN = r"(\d{1,18})\.(\d{1,18})"
_TOKEN_PATTERN = re.compile(f"{_CURSOR_PATTERN}-{_CURSOR_PATTERN}(?:-{_CURSOR_PATTERN})?", re.ASCII)
"""Matches a resume token: three cursors, or two if an older release issued it."""
_AUDIT_ONLY_KINDS = (
    ACCESS_KIND,
    "Job",
    KEY_KIND,
    "LlmKey",
    MLFLOW_KIND,
    "Package",
    PLATFORM_KIND,
    "Prompt",
    "Table",
    "TrainingSet",
    "Work",
)
"""The kinds that appear in the audit log but not in the catalog."""
_POLL_INTERVAL_S = 0.5
_MAX_SCAN_ENTRIES = 20_000
"""The search for recent changes stops once it has scanned this many entries per log."""
_RECENT_BYTES = 400 * _MAX_SCAN_ENTRIES
_HASH_DIGITS = 12
LogEntryReader = Callable[..., Sequence[CatalogEvent | AuditEntry]]


def list_changes(
    platform: Platform, target: str = "", actor: str = "", since: str = ""
) -> list[AuditLogEntry]:
    """Returns changes and attempted changes, each with its ``outcome``, oldest first.

    ``target`` is a kind, ``Kind/name``, a model family, ``family:version`` or ``family@alias``.
    ``since`` is a time or a duration before now. Raises BadInput if either is invalid.
    """
    subject, start = _normalize_subject(target), _parse_since(since, platform.clock.now())
    kind, is_resource, _ = subject.partition("/")
    with platform.catalog() as catalog, platform.gallery() as gallery:
        entries = attribute_to_trainers(
            catalog, () if is_resource else cast(Audit, gallery).entries()
        )
        events = catalog.events(kind if is_resource else None, since=start)
        outcomes = latest_outcomes(events, catalog.list("Rule"))
    event_rows = [
        event_to_row(e, outcomes.get(e.position, "")) for e in events if is_deliberate_change(e)
    ]
    attempts = map(change_to_row, merge_attempts(read_audit_entries(platform)))
    rows = [*event_rows, *map(registry_entry_to_row, entries), *attempts]
    return _select_rows(rows, subject, actor, start)


def list_reads(
    platform: Installation, target: str = "", actor: str = "", since: str = ""
) -> list[AuditLogEntry]:
    """Returns reads of data, oldest first. The filters are those of ``list_changes``."""
    subject, start = _normalize_subject(target), _parse_since(since, platform.clock.now())
    flush_reads()
    rows = map(change_to_row, recorded_reads(platform.home, start))
    return _select_rows(rows, subject, actor, start)


def _select_rows(
    rows: Iterable[tuple[int, AuditedAction]], subject: str, actor: str, start: int
) -> list[AuditLogEntry]:
    prefixes = tuple(f"{subject}{separator}" for separator in "/:@")  # Kind/, family: or family@
    matches = [
        (timestamp, row)
        for timestamp, row in rows
        if timestamp >= start
        and actor in ("", row["actor"])
        and (subject in ("", row["subject"]) or row["subject"].startswith(prefixes))
    ]
    return [{"at": format_time(time), **row} for time, row in sorted(matches, key=itemgetter(0))]


def _parse_since(since: str, now: int) -> int:
    if not since:
        return 0
    try:
        return now - parse_duration_or_zero(since)
    except BadInput:
        return parse_time(since)


def _normalize_subject(text: str) -> str:
    """Normalizes the kind in a subject filter to the catalog's spelling."""
    kind, slash, name = text.partition("/")
    if matches := [
        audit_kind
        for audit_kind in _AUDIT_ONLY_KINDS
        if kind.lower().removesuffix("s") == audit_kind.lower()
    ]:
        return f"{matches[0]}{slash}{name}"
    try:
        return f"{parse_kind(kind)}{slash}{name}" if kind else ""
    except BadInput:
        if slash:
            raise
        return text  # a model


def is_deliberate_change(event: CatalogEvent) -> bool:
    """Checks whether an event is a requested change, as opposed to a status or internal update."""
    is_run_update = event.kind == "Run" and event.action == "update"
    return event.action not in (PHASE_ACTION, SEAL_ACTION, CHECKPOINT_ACTION) and not is_run_update


def verify_logs(platform: Platform) -> list[AuditLogVerification]:
    """Verifies the catalog log, the model registry log, and the logs of changes and reads.

    In each result, ``problem`` identifies the first altered entry and is empty if the log is
    intact. ``since`` is the time at which tamper detection started, or None if the whole log is
    covered.
    """
    rows = list[AuditLogVerification]()
    checks = {"catalog": _check_catalog, "models": _check_model_registry}
    if platform.home.changes.exists():
        checks["other changes"] = _check_change_log
    if read_log_files(platform.home):
        checks["reads"] = _check_read_log
    for log_name, check in checks.items():
        row: AuditLogVerification = {"log": log_name, "entries": None, "since": None, "problem": ""}
        try:
            row["entries"], row["since"] = check(platform)
        except DamagedData as error:
            row["problem"] = error.what
        rows.append(row)
    problem = "the log is missing or truncated"
    rows.extend(
        {"log": name, "entries": None, "since": None, "problem": problem}
        for name in find_truncated_logs(platform)
    )
    return rows


def _check_catalog(platform: MetadataStores) -> tuple[int, str | None]:
    with platform.catalog() as catalog:
        verification = catalog.verify()
    if verification.since is None:
        return verification.events, "the next change"
    return verification.events, format_time(verification.since) if verification.since else None


def _check_model_registry(platform: MetadataStores) -> tuple[int, str | None]:
    with platform.gallery() as gallery:
        return cast(Audit, gallery).verify(), None


def _check_read_log(platform: Installation) -> tuple[int, str | None]:
    verdicts = {path.name: verify_audit(path) for path in read_log_files(platform.home)}
    for name, verdict in verdicts.items():
        if not verdict.is_intact:
            raise DamagedData(f"{name} was changed at entry {verdict.broken_at}")
    return sum(verdict.records for verdict in verdicts.values()), None


def _check_change_log(platform: Installation) -> tuple[int, str | None]:
    verdict = verify_audit(platform.home.changes)
    if not verdict.is_intact:
        raise DamagedData(f"the audit log was changed at entry {verdict.broken_at}")
    return verdict.records, None


@dataclass(frozen=True, slots=True)
class _Cursor:
    """A read position in a log.

    ``at`` is the timestamp or hash of the last delivered entry. It is used to verify that a token
    came from this log.
    """

    position: int = 0
    at: int = 0

    def __str__(self) -> str:
        return f"{self.position}.{self.at}"


def changes_since(
    platform: Platform, token: str = START_TOKEN, limit: int = 1_000
) -> ChangeFeedPage:
    """Returns up to ``limit`` changes and completed attempts after a resume token, oldest first.

    Each change has a ``token`` to resume from, and the page has a ``next`` token. START and NOW are
    also valid tokens. Raises BadInput for a malformed token, and Conflict for a token that does not
    match this installation's logs.
    """
    if limit < 1:
        raise BadInput(f"limit must be at least 1, got {limit}")
    with platform.catalog() as catalog, platform.gallery() as gallery:
        registry_log = cast(Audit, gallery)
        cursors = _parse_token(platform.home, catalog, registry_log, token)
        catalog_cursor, registry_cursor, change_log_cursor = cursors
        flush_audit_log(platform)
        lines = list(islice(read_lines_after(platform.home, change_log_cursor.position), limit))
        entries = attribute_to_trainers(
            catalog, registry_log.entries(after=registry_cursor.position, limit=limit)
        )
        last_position = entries[-1].position if entries else registry_cursor.position
        events = catalog.events(after=catalog_cursor.position, limit=limit)
        # Defer events newer than the first unread registry entry, so the feed stays in order.
        unread_entries = registry_log.entries(after=last_position, limit=1)
    ready_events = takewhile(
        lambda event: not unread_entries or event.at < unread_entries[0].at, events
    )
    logs = (
        ((0, _Cursor(e.position, e.at), *event_to_row(e)) for e in ready_events),
        ((1, _Cursor(e.position, e.at), *registry_entry_to_row(e)) for e in entries),
        ((2, _line_cursor(end, digest), *change_to_row(change)) for end, digest, change in lines),
    )
    changes: list[WatchedChange] = []
    for log_index, position, timestamp, row in islice(merge(*logs, key=itemgetter(2)), limit):
        cursors[log_index] = position
        if row["action"] not in (SEAL_ACTION, CHECKPOINT_ACTION):
            changes.append({"token": _format_token(cursors), "at": format_time(timestamp), **row})
    return {"changes": changes, "next": _format_token(cursors)}


def _format_token(cursors: Sequence[_Cursor]) -> str:
    return "-".join(map(str, cursors))


def latest_changes(
    platform: MetadataStores, limit: int, predicate: Callable[[ProjectAuditEntry], bool]
) -> list[ProjectAuditEntry]:
    """Returns the latest changes by users and rules that match ``predicate``, newest first.

    Each entry includes its resource's ``project`` at the time, or "" if that was not recorded.
    """
    key_changes = [
        change
        for change in merge_attempts(_recent_changes(platform.home))
        if change.kind == KEY_KIND
    ]
    with platform.catalog() as catalog, platform.gallery() as gallery:
        registry_log, scan_depth = cast(Audit, gallery), 2 * limit
        while True:
            events = catalog.events(after=max(0, catalog.position() - scan_depth))
            entries = attribute_to_trainers(
                catalog, registry_log.entries(after=max(0, registry_log.position() - scan_depth))
            )
            outcomes = latest_outcomes(events, catalog.list("Rule"))
            changes = [
                (
                    *event_to_row(event, outcomes.get(event.position, "")),
                    event.data.get("project", ""),
                )
                for event in filter(is_deliberate_change, events)
            ]
            changes += [(*registry_entry_to_row(entry), "") for entry in entries]
            changes += [(*change_to_row(change), "") for change in key_changes]
            changes.sort(key=itemgetter(0), reverse=True)
            # Results are complete only back to the oldest entry read from each partial log.
            start_times = [events[0].at] if events and catalog.position() > scan_depth else []
            start_times += (
                [entries[0].at] if entries and registry_log.position() > scan_depth else []
            )
            since = max(start_times, default=0) if scan_depth <= _MAX_SCAN_ENTRIES else 0
            rows: Iterator[ProjectAuditEntry] = (
                {"at": format_time(timestamp), **row, "project": project}
                for timestamp, row, project in changes
                if timestamp >= since
            )
            matches = list(islice(filter(predicate, rows), limit))
            if len(matches) == limit or not since:
                return matches
            scan_depth *= 10


def _recent_changes(home: Home) -> Iterator[AuditChange]:
    """Reads only the tail of the change log, since the console polls it every few seconds."""
    start = _last_line_cursor(home, max(_last_line_cursor(home).position - _RECENT_BYTES, 0))
    return (change for _, _, change in read_lines_after(home, start.position))


def follow(platform: Platform, token: str = NOW_TOKEN) -> Iterator[WatchedChange]:
    """Polls indefinitely, yielding each change recorded after ``token``."""
    while True:
        page = changes_since(platform, token)
        yield from page["changes"]
        if page["next"] == token:
            time.sleep(_POLL_INTERVAL_S)
        token = page["next"]


def _parse_token(home: Home, catalog: Catalog, registry_log: Audit, token: str) -> list[_Cursor]:
    """Parses a token into cursors for the catalog, the model registry and the change log."""
    if token == START_TOKEN:
        return [_Cursor(), _Cursor(), _Cursor()]
    if token == NOW_TOKEN:
        end_cursors = (
            _cursor_at(catalog.events, catalog.position()),
            _cursor_at(registry_log.entries, registry_log.position()),
        )
        return [end_cursors[0] or _Cursor(), end_cursors[1] or _Cursor(), _last_line_cursor(home)]
    token_match = _TOKEN_PATTERN.fullmatch(token)
    if token_match is None:
        raise BadInput(
            f"{token!r} is not a valid resume token",
            f"Pass the token of an earlier change, or {START_TOKEN} or {NOW_TOKEN}.",
        )
    catalog_cursor, registry_cursor = (
        _Cursor(int(token_match[1]), int(token_match[2])),
        _Cursor(int(token_match[3]), int(token_match[4])),
    )
    actual_cursors = (
        _cursor_at(catalog.events, catalog_cursor.position),
        _cursor_at(registry_log.entries, registry_cursor.position),
    )
    change_log_cursor = (
        _Cursor(int(token_match[5]), int(token_match[6]))
        if token_match[5]
        else _last_line_cursor(home)
    )
    if (
        catalog_cursor,
        registry_cursor,
    ) != actual_cursors or change_log_cursor != _last_line_cursor(home, change_log_cursor.position):
        raise Conflict(
            "the resume token is from another installation or refers to deleted entries",
            f"Reload the current state and continue with the token {NOW_TOKEN}, or replay "
            f"from {START_TOKEN}.",
        )
    return [catalog_cursor, registry_cursor, change_log_cursor]


def _last_line_cursor(home: Home, position: int | None = None) -> _Cursor:
    """Returns the cursor of the change log's last line, optionally up to a byte position."""
    try:
        file = home.changes.open("rb")
    except FileNotFoundError:
        return _Cursor()
    with file:
        size = os.fstat(file.fileno()).st_size
        digest, end = last_line(file.fileno(), size if position is None else min(position, size))
    return _line_cursor(end, digest)


def _line_cursor(end: int, digest: str) -> _Cursor:
    return _Cursor(end, int(digest[:_HASH_DIGITS], 16))


def _cursor_at(read_entries: LogEntryReader, position: int) -> _Cursor | None:
    """Returns the cursor for a log position, or None if there is no entry there."""
    if position == 0:
        return _Cursor()
    entries = read_entries(after=position - 1, limit=1)
    return _Cursor(entries[0].position, entries[0].at) if entries else None
