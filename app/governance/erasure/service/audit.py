"""Audits erasure attempts that produce no proof. Audit entries never contain the key."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tondo.app.installation.audit_log.entries import failure_outcome
from tondo.app.installation.audit_log.record import (
    PLATFORM_KIND,
    audit_attempt,
    is_recorded,
    mark_recorded,
)
from tondo.app.installation.compose import Platform


def record_attempt(platform: Platform, entity: str, outcome: str, reason: str = "") -> None:
    """Writes an attempt's outcome to the audit log. A failed write only causes a warning."""
    if platform.home.root.exists():
        with audit_attempt(
            platform, PLATFORM_KIND, "erasure", "erase", entity, required=False
        ) as attempt:
            attempt.outcome, attempt.reason = outcome, reason


@contextmanager
def audit_failures(platform: Platform, entity: str = "") -> Iterator[None]:
    """Records any exception raised in the block in the audit log, unless already recorded.

    Only the exception's type is logged, because its message may contain the key.
    """
    try:
        yield
    except (Exception, KeyboardInterrupt) as error:
        if not is_recorded(error):
            record_attempt(platform, entity, failure_outcome(error), type(error).__name__)
            mark_recorded(error)
        raise
