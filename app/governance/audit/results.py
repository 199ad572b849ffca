"""Result types for audit log operations. Timestamps are RFC 3339 in UTC."""

from typing import TypedDict


class AuditedAction(TypedDict):
    """An attempted action, with its actor and outcome."""

    actor: str
    action: str
    subject: str
    what: str
    reason: str
    outcome: str
    count: int


class AuditLogEntry(AuditedAction):
    """An audit log entry. ``count`` is the number of identical attempts it represents."""

    at: str


class ProjectAuditEntry(AuditLogEntry):
    """An audit log entry with the project that then owned the resource (empty if unknown)."""

    project: str


class WatchedChange(AuditLogEntry):
    """An audit log entry. Pass its ``token`` as ``since`` to resume after it."""

    token: str


class ChangeFeedPage(TypedDict):
    """A page of changes, oldest first. Pass ``next`` as ``since`` to get the next page."""

    changes: list[WatchedChange]
    next: str


class AuditLogVerification(TypedDict):
    """The result of verifying an audit log. ``problem`` is empty if the log is intact.

    ``entries`` is the entry count, or null if unknown. ``since`` is the start of tamper detection:
    a timestamp, "the next change", or null if the whole log is covered.
    """

    log: str
    entries: int | None
    since: str | None
    problem: str
