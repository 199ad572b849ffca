"""Names the caller of a request, for the prediction log and the audit of reads."""

from __future__ import annotations

from contextvars import ContextVar
from urllib.parse import unquote

CALLER = ContextVar("caller", default="")
"""The name of the current request's caller, or "" if reads are not audited."""
CALLER_HEADER = "x-tondo-caller"
RAY_CALLER = "ray"
"""The caller of a request that came through a Ray handle, and so has no key."""
_OPERATOR = "key:operator"
_MAX_NAME_LENGTH = 200


def represented_caller(actor: str, header: str) -> str:
    """Returns the user that a request's ``CALLER_HEADER`` names, or "" if it is not trusted.

    Commands and the control API pass on their users' requests with the operator's key.
    """
    return unquote(header)[:_MAX_NAME_LENGTH] if actor == _OPERATOR else ""
