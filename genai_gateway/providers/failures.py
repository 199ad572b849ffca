"""Classifies upstream errors as retryable or not, and extracts their retry delay."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from email.utils import parsedate_to_datetime

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import UpstreamDetails, UpstreamFailed

_RETRYABLE_STATUSES = frozenset({408, 409, 425, 429, 500, 502, 503, 504, 529})
# An account that is out of credit also gets a 429, but retrying does not help.
_QUOTA_ERRORS = ("insufficient_quota", "billing_error", "billing_hard_limit_reached")
# Phrases that indicate an exceeded context window, for providers with no error code for it.
_CONTEXT_LENGTH_PHRASES = (
    "prompt is too long",
    "maximum context length",
    "exceeds the maximum number of tokens",
    "exceeds the available context size",
)
CONTEXT_LENGTH_EXCEEDED = "context_length_exceeded"
_RATE_LIMIT_PREFIXES = ("x-ratelimit-", "anthropic-ratelimit-")
_MAX_ERROR_BYTES = 8_192
# The equivalent HTTP status for each error type that can appear in a 200 response.
_STATUS_BY_ERROR_TYPE = {
    "rate_limit_error": 429,
    "rate_limit_exceeded": 429,
    "insufficient_quota": 429,
    "overloaded_error": 529,
    "invalid_request_error": 400,
    "authentication_error": 401,
    "permission_error": 403,
    "not_found_error": 404,
    "request_too_large": 413,
    "timeout_error": 504,
}


def failure_from_status(
    status: int, headers: Mapping[str, str], body: Json, now: datetime
) -> UpstreamFailed:
    """Builds the error for a non-200 upstream response."""
    error = _extract_error(body)
    return UpstreamFailed(
        f"the upstream returned {status}: {_error_message(body)}",
        _hint_for_status(status),
        upstream_status=status,
        retryable=status in _RETRYABLE_STATUSES and not _is_quota_error(error),
        retry_after_s=retry_after_s(headers, now) or _retry_delay_s(error),
        details=UpstreamDetails(error=error, limits=extract_rate_limit_headers(headers)),
    )


def failure_from_body(body: Json) -> UpstreamFailed:
    """Returns the error reported in the body of a 200 response or in a stream event."""
    error = _extract_error(body)
    kind, code = error.get("type"), error.get("code")
    status = _STATUS_BY_ERROR_TYPE.get(str(kind)) or _STATUS_BY_ERROR_TYPE.get(str(code)) or 0
    if not status and isinstance(code, int) and 400 <= code < 600:
        status = code
    return UpstreamFailed(
        f"the upstream sent an error in its response: {_error_message(body)}",
        _hint_for_status(status),
        upstream_status=status,
        retryable=(not status or status in _RETRYABLE_STATUSES) and not _is_quota_error(error),
        retry_after_s=_retry_delay_s(error),
        details=UpstreamDetails(error=error),
    )


def extract_rate_limit_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the provider's rate limit headers."""
    return {name: value for name, value in headers.items() if name.startswith(_RATE_LIMIT_PREFIXES)}


def _extract_error(body: Json) -> Json:
    """Extracts the error object from a response body, adding a code for context length errors."""
    error = body.get("error", body)
    if not isinstance(error, dict) or len(orjson.dumps(error)) > _MAX_ERROR_BYTES:
        return {}
    message = str(error.get("message")).lower()
    if not isinstance(error.get("code"), str) and any(
        phrase in message for phrase in _CONTEXT_LENGTH_PHRASES
    ):
        return {**error, "code": CONTEXT_LENGTH_EXCEEDED}
    return error


def _is_quota_error(error: Json) -> bool:
    return error.get("code") in _QUOTA_ERRORS or error.get("type") in _QUOTA_ERRORS


def _retry_delay_s(error: Json) -> float:
    """Returns the retry delay in a Google error's details, in seconds, or 0."""
    details = error.get("details")
    for detail in details if isinstance(details, list) else ():
        delay = detail.get("retryDelay") if isinstance(detail, dict) else None
        if isinstance(delay, str):
            return _parse_delay(delay.removesuffix("s")) or 0.0
    return 0.0


def retry_after_s(headers: Mapping[str, str], now: datetime) -> float:
    """Returns the delay in seconds from the ``Retry-After`` headers, or 0 if none is set."""
    for name in ("retry-after-ms", "x-ms-retry-after-ms"):
        milliseconds = _parse_delay(headers.get(name, ""))
        if milliseconds is not None:
            return milliseconds / 1000
    value = headers.get("retry-after", "")
    seconds = _parse_delay(value)
    return seconds if seconds is not None else _seconds_until(value, now)


def _seconds_until(value: str, now: datetime) -> float:
    try:
        return max(0.0, (parsedate_to_datetime(value) - now).total_seconds())
    except TypeError, ValueError:
        return 0.0


def _parse_delay(value: str) -> float | None:
    try:
        number = float(value)
    except ValueError:
        return None
    return number if 0 <= number < 1e9 else None


def _hint_for_status(status: int) -> str:
    if status in (401, 403):
        return "Ask the operator to check the gateway's credentials for this provider."
    return ""


def _error_message(body: Json) -> str:
    error = body.get("error", body)
    text = error.get("message") if isinstance(error, dict) else error
    if not text:
        text = body.get("message") or body.get("detail") or "(no message)"
    return str(text)
