"""Who sent the current request, for work that has to keep callers apart."""

from __future__ import annotations

from contextvars import ContextVar

CALLER: ContextVar[int] = ContextVar("tondo_request_caller", default=0)
"""A hash of the request's API key. NDJSON streams and requests without a key are one caller."""
