"""Who is making the current change."""

from __future__ import annotations

import getpass

from tondo.app.access.roles import caller
from tondo.app.installation.jobs.submitters import current_submitter


def whoami() -> str:
    """Who makes a change, for the record: the API's caller, the job's submitter, or the user."""
    if (identity := caller.get() or current_submitter()) is not None:
        return identity.name
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return "unknown"
