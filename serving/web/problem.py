"""Converts errors to HTTP statuses and problem details (RFC 9457)."""

from __future__ import annotations

import shlex
from functools import lru_cache

import orjson

from tondo.features.errors import (
    BadInput,
    Conflict,
    DeadlinePassed,
    DefinitionError,
    NotFound,
    TondoError,
    Unavailable,
)
from tondo.serving.errors import (
    Forbidden,
    OverItsShare,
    Overloaded,
    OverQuota,
    ServerError,
    TooLarge,
    Unauthorized,
    WrongMethod,
)
from tondo.training.package.own_code.process import CodeFailed

PROBLEM_JSON = b"application/problem+json"

# The first match counts, so more specific errors come first.
_ERROR_STATUSES: tuple[tuple[type[TondoError], int, str], ...] = (
    (Unauthorized, 401, "Unauthorized"),
    (Forbidden, 403, "Forbidden"),
    (WrongMethod, 405, "Method Not Allowed"),
    (TooLarge, 413, "Content Too Large"),
    (DeadlinePassed, 504, "Deadline Passed"),
    (OverItsShare, 429, "Too Many Requests"),
    (OverQuota, 429, "Too Many Requests"),
    (Overloaded, 503, "Overloaded"),
    (ServerError, 500, "Internal Server Error"),
    (NotFound, 404, "Not Found"),
    (Conflict, 409, "Conflict"),
    (Unavailable, 503, "Unavailable"),
    (BadInput, 400, "Bad Request"),
    (DefinitionError, 400, "Bad Request"),
)
_INTERNAL_ERROR_STATUS = (500, "Internal Server Error")
STATUS_TITLES = dict(
    sorted([*((status, title) for _, status, title in _ERROR_STATUSES), _INTERNAL_ERROR_STATUS])
)
"""The title of every error status."""


def error_status(error: Exception) -> tuple[int, str]:
    """Returns an error's HTTP status and title. Unexpected errors map to 500."""
    return _status_for_type(type(error))  # type: ignore[arg-type]  # mypy thinks it has no hash


@lru_cache(256)
def _status_for_type(error_type: type[Exception]) -> tuple[int, str]:
    return next(
        (row[1:] for row in _ERROR_STATUSES if issubclass(error_type, row[0])),
        _INTERNAL_ERROR_STATUS,
    )


def error_headers(error: Exception) -> tuple[tuple[bytes, bytes], ...]:
    """Returns the HTTP response headers required for an error's status code."""
    if isinstance(error, Unauthorized):
        return ((b"www-authenticate", b"Bearer"),)
    if isinstance(error, WrongMethod):
        return ((b"allow", error.allowed.encode()),)
    if isinstance(error, Unavailable | OverQuota) and not isinstance(error, ServerError):
        return ((b"retry-after", b"%d" % getattr(error, "retry_after_s", 1)),)
    return ()


def error_message_and_hint(error: Exception, request_id: str = "") -> tuple[str, str]:
    """Returns an error's message and hint, hiding the details of unexpected errors."""
    if isinstance(error, TondoError):
        return error.what, error.hint
    option = f" --request {shlex.quote(request_id)}" if request_id else ""
    if "unknown categor" in str(error).partition("\n")[0].lower():
        # The encoder's own message has the value, which may be a feature the caller may not read.
        return (
            "the model failed on a category that was not seen in training",
            "Fit the encoder with handle_unknown='ignore', or 'use_encoded_value' for an "
            f"OrdinalEncoder. To see the category, run: tondo logs{option}",
        )
    if isinstance(error, CodeFailed):
        return (
            "the model's custom code raised an error for this request",
            f"Check for missing or extreme values. To see the error, run: tondo logs{option}",
        )
    return "the request failed with an internal error", f"Run: tondo logs{option}"


def format_error_reason(error: Exception, request_id: str = "") -> str:
    """Formats an error's message and hint as one line."""
    return ". ".join(filter(None, error_message_and_hint(error, request_id)))


def build_problem_details(error: Exception, request_id: str) -> tuple[int, bytes]:
    """Returns an error's HTTP status and problem details body."""
    status, title = error_status(error)
    detail, hint = error_message_and_hint(error, request_id)
    return status, orjson.dumps(
        {
            "type": "about:blank",
            "title": title,
            "status": status,
            "detail": detail,
            "hint": hint,
            "request_id": request_id,
            # Clients of the Open Inference Protocol read their errors here.
            "error": format_error_reason(error, request_id),
        }
    )
