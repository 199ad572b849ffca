"""Results of reading and verifying the audit log. Times are RFC 3339 in UTC."""

from typing_extensions import TypedDict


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
    """A change or an attempt; ``count`` is the number of identical attempts that it stands for."""

    at: str


class ProjectAuditEntry(AuditLogEntry):
    """An entry with the project that its resource was in, which is empty if unknown."""

    project: str


class WatchedChange(AuditLogEntry):
    """An audit log entry. Pass its ``token`` as ``since`` to resume after it."""

    token: str


class ChangeFeedPage(TypedDict):
    """Changes, oldest first. Pass ``next`` as ``since`` to get the following ones."""

    changes: list[WatchedChange]
    next: str


class AuditLogVerification(TypedDict):
    """The integrity of one audit log; ``problem`` is empty if it is intact.

    ``entries`` is null if they could not be counted. ``since`` is when tamper detection starts: a
    time, "the next change", or null for the beginning of the log.
    """

    log: str
    entries: int | None
    since: str | None
    problem: str
