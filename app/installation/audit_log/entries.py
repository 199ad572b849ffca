"""Audit log entries for operations that do not create a resource or model version."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from tondo.app.errors import Cancelled, Hidden, TondoError
from tondo.app.row_values import redact_all_values
from tondo.serving.refusals import is_denial

ACCESS_KIND = "Access"
"""The entry kind for API requests. The entry's name is the request path."""
DONE, DRY_RUN, RUNNING = "done", "dry run", "running"
REFUSED, FAILED, CANCELLED = "refused", "failed", "cancelled"
INTERRUPTED = "interrupted"
"""The outcome when the process was killed. The change may or may not have been applied."""
NOT_RECORDED = "unknown"
"""The outcome for entries written by older releases, which did not record one."""
UNSUCCESSFUL_OUTCOMES = (REFUSED, FAILED, CANCELLED, INTERRUPTED)
FAILED_SUFFIX = " failed"
"""Appended to an unsuccessful action's name, for clients that predate ``outcome``."""
AUDIT_FORMAT_VERSION = 2

_SECRET_PATTERNS = (
    (re.compile(r"tondo_[\w-]{40,}|eyJ[\w-]{8,}\.[\w.-]*", re.ASCII), "***"),  # keys and JWTs
    # Skip abfss URLs: their user part is the Azure container, which erasure needs to find backups.
    (re.compile(r"(?<!abfss)://[^\s/]*@"), "://***@"),
    (re.compile(r"(?i)(password|secret|token|signature|api_?key)=[^\s,&]+"), r"\1=***"),
)
_URL_PATH = re.compile(r"(https?://[^\s/?]+)[/?]\S+")
"""Matches URL paths, which are redacted because webhook URLs embed a secret in the path."""
_MAX_TEXT_LENGTH, _MAX_REASON_BYTES = 4_000, 300


@dataclass(frozen=True, slots=True)
class AuditChange:
    """An audit log entry: the actor, action, target, time (UTC µs) and outcome.

    ``kind`` is empty for a model. ``count`` is the number of identical attempts that the entry
    represents. Field defaults allow reading entries written in format version 1.
    """

    at: int
    actor: str
    action: str
    kind: str
    name: str
    what: str = ""
    outcome: str = NOT_RECORDED
    reason: str = ""
    count: int = 1
    format: int = 1

    def as_failure(self) -> AuditChange:
        """Converts an ``"<action> failed"`` entry to a failure, with ``what`` as the reason."""
        action = self.action.removesuffix(FAILED_SUFFIX)
        return replace(self, action=action, outcome=FAILED, what="", reason=self.what)

    def sanitize(self) -> AuditChange:
        """Returns a copy that is safe to store: no secrets, row values or control characters."""
        reason = _URL_PATH.sub(r"\1/***", _redact_text(redact_all_values(self.reason)))
        return replace(
            self,
            actor=_redact_text(self.actor),
            name=_redact_text(self.name),
            what=_redact_text(self.what),
            reason=truncate_utf8(reason, _MAX_REASON_BYTES),
            format=AUDIT_FORMAT_VERSION,
        )


def failure_outcome(error: BaseException) -> str:
    """Returns the audit outcome for an attempt that raised ``error``."""
    if isinstance(error, KeyboardInterrupt | Cancelled):
        return CANCELLED
    return REFUSED if isinstance(error, Hidden) or is_denial(error) else FAILED


def failure_reason(error: BaseException) -> str:
    """Returns the failure reason to record for an error.

    Unexpected errors are reduced to their type name, since their message could leak data.
    """
    return error.what if isinstance(error, TondoError) else type(error).__name__


def truncate_utf8(text: str, max_bytes: int) -> str:
    """Truncates a string to at most ``max_bytes`` UTF-8 bytes."""
    return text.encode()[:max_bytes].decode(errors="ignore")


def _redact_text(text: str) -> str:
    text = text[:_MAX_TEXT_LENGTH]
    for pattern, replacement in _SECRET_PATTERNS:
        text = pattern.sub(replacement, text)
    return text if text.isprintable() else "".join(c if c.isprintable() else " " for c in text)
