"""Identifies the current user for the audit log."""

from __future__ import annotations

import getpass

from tondo.app.access.roles import caller
from tondo.app.installation.jobs.submitters import current_submitter


def whoami() -> str:
    """Returns the current user's name: the API caller, the job's submitter or the OS user."""
    if (identity := caller.get() or current_submitter()) is not None:
        return identity.name
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return "unknown"
