"""Who changed which resource or model version and when, and whether the records are intact."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import islice, takewhile
from operator import itemgetter
from typing import cast

from tondo.app.audit.results import (
    AuditLogEntry,
    AuditLogVerification,
    ChangeFeedPage,
    ProjectAuditEntry,
    WatchedChange,
)
from tondo.app.audit.service.record_marks import MARK, lost_records
from tondo.app.audit.service.rows import (
    joined,
    later_outcomes,
    of_change,
    of_entry,
    of_event,
    with_trainers,
)
from tondo.app.catalog.event_chain import SEAL
from tondo.app.catalog.kinds import kind_of
from tondo.app.catalog.store import PHASE, Catalog, Event
from tondo.app.control.service import KEY
from tondo.app.errors import BadInput, Conflict, DamagedData
from tondo.app.installation.audit_log.entries import ACCESS, Change
from tondo.app.installation.audit_log.record import (
    MLFLOW,
    PLATFORM,
    lines_after,
    recorded_changes,
    settle,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.times import read_length, read_moment, written
from tondo.genai_gateway.records.chain import last_line, verify_audit
from tondo.training.gallery import Audit, AuditEntry

START, NOW = "start", "now"
"""The tokens of the first change ever recorded, and of the next one."""
_SEEN = r"(\d{1,18})\.(\d{1,18})"
_TOKEN = re.compile(f"{_SEEN}-{_SEEN}(?:-{_SEEN})?", re.ASCII)
"""Tokens of earlier releases have only two parts."""
_NOTED = (ACCESS, "Job", KEY, "LlmKey", MLFLOW, PLATFORM, "Prompt", "Table", "Work")
"""The kinds of what is in the record of changes, but not in the catalog."""
_POLL_SECONDS = 0.5
_FURTHEST = 20_000
"""So many entries of each log are searched for the latest changes."""
_RECENT_BYTES = 400 * _FURTHEST
_HASH_DIGITS = 12
Read = Callable[..., Sequence[Event | AuditEntry]]


def changes(
    platform: Platform, of: str = "", actor: str = "", since: str = ""
) -> list[AuditLogEntry]:
    """What people changed or tried to change, each with its ``outcome``, oldest first.

    ``of`` is a kind, ``Kind/name``, a model family, ``family:version`` or ``family@alias``;
    ``since`` a time, or a length of time until now. Raises BadInput for others.
    """
    subject, first = _subject(of), _start(since, platform.clock.now())
    parts = tuple(f"{subject}{mark}" for mark in "/:@")  # of a kind, or of a model family
    with platform.catalog() as catalog, platform.gallery() as gallery:
        entries = with_trainers(catalog, cast(Audit, gallery).entries())
        events = catalog.events(since=first)
        outcomes = later_outcomes(events, catalog.list("Rule"))
    decided = [of_event(e, outcomes.get(e.position, "")) for e in events if is_decided(e)]
    attempts = map(of_change, joined(recorded_changes(platform)))
    rows = sorted([*decided, *map(of_entry, entries), *attempts], key=itemgetter(0))
    return [
        {"at": written(at), **row}
        for at, row in rows
        if at >= first
        and actor in ("", row["actor"])
        and (subject in ("", row["subject"]) or row["subject"].startswith(parts))
    ]


def _start(since: str, now: int) -> int:
    if not since:
        return 0
    try:
        return now - read_length(since)
    except BadInput:
        return read_moment(since)


def _subject(text: str) -> str:
    """The text with its kind, if it names one, as the catalog writes it."""
    kind, slash, name = text.partition("/")
    if noted := [each for each in _NOTED if kind.lower().removesuffix("s") == each.lower()]:
        return f"{noted[0]}{slash}{name}"
    try:
        return f"{kind_of(kind)}{slash}{name}" if kind else ""
    except BadInput:
        if slash:
            raise
        return text  # a model


def is_decided(event: Event) -> bool:
    """Whether somebody made the change; a run only goes on after it was created."""
    goes_on = event.kind == "Run" and event.action == "update"
    return event.action not in (PHASE, SEAL, MARK) and not goes_on


def verify(platform: Platform) -> list[AuditLogVerification]:
    """Checks the records of the catalog and the model registry.

    ``problem`` names the first entry that was changed, removed or added; it is empty if there is
    none. ``since`` is the time since when changes would be noticed, None for always.
    """
    rows = list[AuditLogVerification]()
    checks = {"catalog": _check_catalog, "models": _check_models}
    if platform.home.changes.exists():
        checks["other changes"] = _check_others
    for log, check in checks.items():
        row: AuditLogVerification = {"log": log, "entries": None, "since": None, "problem": ""}
        try:
            row["entries"], row["since"] = check(platform)
        except DamagedData as error:
            row["problem"] = error.what
        rows.append(row)
    problem = "it is missing or truncated"
    rows.extend(
        {"log": name, "entries": None, "since": None, "problem": problem}
        for name in lost_records(platform)
    )
    return rows


def _check_catalog(platform: Platform) -> tuple[int, str | None]:
    with platform.catalog() as catalog:
        record = catalog.verify()
    if record.since is None:
        return record.events, "the next change"
    return record.events, written(record.since) if record.since else None


def _check_models(platform: Platform) -> tuple[int, str | None]:
    with platform.gallery() as gallery:
        return cast(Audit, gallery).verify(), None


def _check_others(platform: Platform) -> tuple[int, str | None]:
    verdict = verify_audit(platform.home.changes)
    if not verdict.whole:
        raise DamagedData(f"the record was changed at entry {verdict.broken_at}")
    return verdict.records, None


@dataclass(frozen=True, slots=True)
class _Seen:
    """The last entry of a log that was given: its position, and its time or hash.

    The time or hash tells whether a token belongs to this log.
    """

    position: int = 0
    at: int = 0

    def __str__(self) -> str:
        return f"{self.position}.{self.at}"


def changes_since(platform: Platform, token: str = START, limit: int = 1_000) -> ChangeFeedPage:
    """The ``changes`` and attempts that have ended after a token, and the ``next`` token.

    The oldest come first, at most ``limit``. Each has a ``token``, after which the others follow.
    Besides the tokens of earlier changes, there are START and NOW. Raises BadInput for other
    texts, and Conflict for a token that does not belong to the records of this installation.
    """
    if limit < 1:
        raise BadInput(f"limit is {limit}, but must be at least 1")
    with platform.catalog() as catalog, platform.gallery() as gallery:
        audit = cast(Audit, gallery)
        seen = _seen(platform.home, catalog, audit, token)
        resources, models, others = seen
        settle(platform)
        lines = list(islice(lines_after(platform.home, others.position), limit))
        entries = with_trainers(catalog, audit.entries(after=models.position, limit=limit))
        last = entries[-1].position if entries else models.position
        events = catalog.events(after=resources.position, limit=limit)
        # What was recorded while this read comes next time, in its place among the others.
        unread = audit.entries(after=last, limit=1)
    known = takewhile(lambda event: not unread or event.at < unread[0].at, events)
    logs = (
        ((0, _Seen(e.position, e.at), *of_event(e)) for e in known),
        ((1, _Seen(e.position, e.at), *of_entry(e)) for e in entries),
        ((2, _line_seen(end, hashed), *of_change(change)) for end, hashed, change in lines),
    )
    changes: list[WatchedChange] = []
    for log, position, at, row in islice(merge(*logs, key=itemgetter(2)), limit):
        seen[log] = position
        if row["action"] not in (SEAL, MARK):
            changes.append({"token": _token(seen), "at": written(at), **row})
    return {"changes": changes, "next": _token(seen)}


def _token(seen: Sequence[_Seen]) -> str:
    return "-".join(map(str, seen))


def latest(
    platform: Platform, limit: int, is_shown: Callable[[ProjectAuditEntry], bool]
) -> list[ProjectAuditEntry]:
    """The latest decisions of people and rules that are to be shown, the latest first.

    Each has the ``project`` that its resource was in, or "" if the record does not say.
    """
    keys = [change for change in joined(_recent_changes(platform.home)) if change.kind == KEY]
    with platform.catalog() as catalog, platform.gallery() as gallery:
        audit, look = cast(Audit, gallery), 2 * limit
        while True:
            events = catalog.events(after=max(0, catalog.position() - look))
            entries = with_trainers(catalog, audit.entries(after=max(0, audit.position() - look)))
            outcomes = later_outcomes(events, catalog.list("Rule"))
            changes = [
                (*of_event(event, outcomes.get(event.position, "")), event.data.get("project", ""))
                for event in filter(is_decided, events)
            ]
            changes += [(*of_entry(entry), "") for entry in entries]
            changes += [(*of_change(change), "") for change in keys]
            changes.sort(key=itemgetter(0), reverse=True)
            # Before this time, a log that was not read to its start may have more.
            starts = [events[0].at] if events and catalog.position() > look else []
            starts += [entries[0].at] if entries and audit.position() > look else []
            since = max(starts, default=0) if look <= _FURTHEST else 0
            rows: Iterator[ProjectAuditEntry] = (
                {"at": written(at), **r, "project": p} for at, r, p in changes if at >= since
            )
            shown = list(islice(filter(is_shown, rows), limit))
            if len(shown) == limit or not since:
                return shown
            look *= 10


def _recent_changes(home: Home) -> Iterator[Change]:
    """The end of the log of other changes. The console reads it every few seconds."""
    start = _line_before(home, max(_line_before(home).position - _RECENT_BYTES, 0))
    return (change for _, _, change in lines_after(home, start.position))


def follow(platform: Platform, token: str = NOW) -> Iterator[WatchedChange]:
    """Gives each change after a token, as soon as it happens; does not end."""
    while True:
        news = changes_since(platform, token)
        yield from news["changes"]
        if news["next"] == token:
            time.sleep(_POLL_SECONDS)
        token = news["next"]


def _seen(home: Home, catalog: Catalog, audit: Audit, token: str) -> list[_Seen]:
    """What a token says was seen of the catalog, the model registry and the other changes."""
    if token == START:
        return [_Seen(), _Seen(), _Seen()]
    if token == NOW:
        latest = _at(catalog.events, catalog.position()), _at(audit.entries, audit.position())
        return [latest[0] or _Seen(), latest[1] or _Seen(), _line_before(home)]
    parts = _TOKEN.fullmatch(token)
    if parts is None:
        raise BadInput(
            f"{token!r} is not a token",
            f"Use one that was given with a change, or {START} or {NOW}.",
        )
    resources, models = _Seen(int(parts[1]), int(parts[2])), _Seen(int(parts[3]), int(parts[4]))
    read = _at(catalog.events, resources.position), _at(audit.entries, models.position)
    others = _Seen(int(parts[5]), int(parts[6])) if parts[5] else _line_before(home)
    if (resources, models) != read or others != _line_before(home, others.position):
        raise Conflict(
            "the token belongs to another installation, or to records that are gone",
            f"Read the present state, and continue with the token {NOW}; {START} gives everything.",
        )
    return [resources, models, others]


def _line_before(home: Home, position: int | None = None) -> _Seen:
    """The last line of the other changes, or the last that ends at or before a byte position."""
    try:
        file = home.changes.open("rb")
    except FileNotFoundError:
        return _Seen()
    with file:
        size = os.fstat(file.fileno()).st_size
        hashed, end = last_line(file.fileno(), size if position is None else min(position, size))
    return _line_seen(end, hashed)


def _line_seen(end: int, hashed: str) -> _Seen:
    return _Seen(end, int(hashed[:_HASH_DIGITS], 16))


def _at(read: Read, position: int) -> _Seen | None:
    """A position of a log with the time of the entry there, None if there is no such entry."""
    if position == 0:
        return _Seen()
    entries = read(after=position - 1, limit=1)
    return _Seen(entries[0].position, entries[0].at) if entries else None
