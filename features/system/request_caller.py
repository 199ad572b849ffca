"""Identifies the current request's caller, for code that must isolate callers."""

from __future__ import annotations

from contextvars import ContextVar

CURRENT_CALLER: ContextVar[int] = ContextVar("tondo_request_caller", default=0)
"""A hash of the request's API key. NDJSON streams and anonymous requests share one value."""
