"""Converts gateway errors to OpenAI- and Anthropic-compatible HTTP error responses."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from tondo.genai_gateway.conversation import ANTHROPIC, Json
from tondo.genai_gateway.errors import (
    BadRequest,
    Blocked,
    CannotTranslate,
    Forbidden,
    GatewayError,
    Limited,
    NotFound,
    OutOfBudget,
    TooLarge,
    Unauthorized,
    Unavailable,
    UpstreamFailed,
    UpstreamTimedOut,
)

# Class of error, OpenAI's type and code, Anthropic's type. The first match counts.
_CODES_BY_CLASS: tuple[tuple[type[GatewayError], str, str | None, str], ...] = (
    (CannotTranslate, "invalid_request_error", "unsupported_parameter", "invalid_request_error"),
    (BadRequest, "invalid_request_error", "invalid_value", "invalid_request_error"),
    (Blocked, "invalid_request_error", "content_policy_violation", "invalid_request_error"),
    (Unauthorized, "invalid_request_error", "invalid_api_key", "authentication_error"),
    (Forbidden, "invalid_request_error", "permission_denied", "permission_error"),
    (NotFound, "invalid_request_error", "model_not_found", "not_found_error"),
    (TooLarge, "invalid_request_error", "request_too_large", "request_too_large"),
    (OutOfBudget, "insufficient_quota", "insufficient_quota", "rate_limit_error"),
    (Limited, "rate_limit_error", "rate_limit_exceeded", "rate_limit_error"),
    (UpstreamTimedOut, "server_error", "upstream_timeout", "timeout_error"),
    (UpstreamFailed, "server_error", "upstream_error", "api_error"),
    (Unavailable, "server_error", "unavailable", "overloaded_error"),
    (GatewayError, "server_error", None, "api_error"),
)


# Error types and codes for the upstream statuses that are passed on to the client.
_CODES_BY_STATUS: dict[int, tuple[str, str | None, str]] = {
    400: ("invalid_request_error", "upstream_refused", "invalid_request_error"),
    404: ("invalid_request_error", "model_not_found", "not_found_error"),
    409: ("invalid_request_error", "conflict", "invalid_request_error"),
    413: ("invalid_request_error", "request_too_large", "request_too_large"),
    422: ("invalid_request_error", "upstream_refused", "invalid_request_error"),
    429: ("rate_limit_error", "rate_limit_exceeded", "rate_limit_error"),
    503: ("server_error", "overloaded", "overloaded_error"),
    529: ("server_error", "overloaded", "overloaded_error"),
}


def openai_error_body(error: GatewayError, request_id: str) -> Json:
    """Builds an OpenAI error body, including details from an OpenAI-compatible upstream."""
    error_type, code = _error_codes(error)[:2]
    field = error.field if isinstance(error, BadRequest) else ""
    upstream_error = _upstream_error(error)
    if not (isinstance(error, UpstreamFailed) and error.details.schema.startswith("openai")):
        # Only this code has the same meaning everywhere.
        is_portable = upstream_error.get("code") == "context_length_exceeded"
        upstream_error = {"code": upstream_error["code"]} if is_portable else {}
    return {
        "error": {
            "param": _shorten(field) or None,
            **upstream_error,
            "message": _format_message(error),
            "type": upstream_error.get("type") or error_type,
            "code": upstream_error.get("code") or code,
            "request_id": request_id,
        }
    }


def anthropic_error_body(error: GatewayError, request_id: str) -> Json:
    """Builds an Anthropic error body, including details from an Anthropic upstream."""
    body = {"type": _error_codes(error)[2]}
    if isinstance(error, UpstreamFailed) and error.details.schema == ANTHROPIC:
        body |= {name: value for name, value in _upstream_error(error).items() if name != "code"}
    return {
        "type": "error",
        "error": {**body, "message": _format_message(error)},
        "request_id": request_id,
    }


def http_status(error: GatewayError) -> int:
    """Returns an error's HTTP status, or the upstream's status if it is relevant to the client."""
    if isinstance(error, UpstreamFailed) and error.upstream_status in _CODES_BY_STATUS:
        return error.upstream_status
    return error.status


def error_headers(error: GatewayError) -> list[tuple[bytes, bytes]]:
    """Returns the authentication, retry and rate limit headers for an error response."""
    headers: list[tuple[bytes, bytes]] = []
    if isinstance(error, Unauthorized):
        headers.append((b"www-authenticate", b"Bearer"))
    wait_s = getattr(error, "retry_after_s", 0.0)
    if wait_s > 0:
        headers.append((b"retry-after", b"%d" % math.ceil(wait_s)))
    elif isinstance(error, Unavailable):
        headers.append((b"retry-after", b"1"))
    if isinstance(error, OutOfBudget) or (isinstance(error, UpstreamFailed) and wait_s <= 0):
        # The official clients would retry these in vain: a spent budget stays spent, and the
        # gateway has already tried every target.
        headers.append((b"x-should-retry", b"false"))
    if isinstance(error, UpstreamFailed):
        headers += encode_rate_limit_headers(error.details.limits)
    return headers


def encode_rate_limit_headers(limits: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    """Encodes a provider's rate limit headers for forwarding to the client."""
    return [(name.encode(), value.encode("latin-1", "replace")) for name, value in limits.items()]


def _error_codes(error: GatewayError) -> tuple[str, str | None, str]:
    if isinstance(error, UpstreamFailed) and error.upstream_status in _CODES_BY_STATUS:
        return _CODES_BY_STATUS[error.upstream_status]
    return next(row[1:] for row in _CODES_BY_CLASS if isinstance(error, row[0]))


def _upstream_error(error: GatewayError) -> Mapping[str, Any]:
    """Returns the provider's raw error if its status is forwarded, or else an empty dict."""
    if isinstance(error, UpstreamFailed) and error.upstream_status in _CODES_BY_STATUS:
        return error.details.error
    return {}


def _format_message(error: GatewayError) -> str:
    what = _shorten(error.what)
    return f"{what.rstrip('.')}. Hint: {_shorten(error.hint)}" if error.hint else what


def _shorten(text: str) -> str:
    """Cuts the middle of a text that quotes a long input. Secrets were redacted while whole."""
    return text if len(text) <= 2_000 else f"{text[:1_500]}…{text[-499:]}"
