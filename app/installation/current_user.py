"""Identifies the current user for the audit log."""

from __future__ import annotations

import getpass
from contextvars import ContextVar
from urllib.parse import quote

from tondo.app.access.roles import caller
from tondo.app.installation.jobs.submitters import current_submitter
from tondo.serving.callers import CALLER_HEADER

represented_user = ContextVar("tondo_represented_user", default="")
"""The user for whom a local command has sent the current request with the operator's key."""


def whoami() -> str:
    """Returns the current user's name: the API caller, the job's submitter or the OS user."""
    if (identity := caller.get() or current_submitter()) is not None:
        return identity.name
    return _system_user()


def current_reader() -> str:
    """Returns the name under which the current user's reads and predictions are recorded."""
    return represented_user.get() or whoami() or _system_user()


def reader_header() -> dict[str, str]:
    """Returns the header that says for whom a request with the operator's key is sent."""
    return {CALLER_HEADER: quote(current_reader())}


def _system_user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return "unknown"
