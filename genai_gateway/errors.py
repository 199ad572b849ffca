"""The gateway's exception types.

Each error has a message, an optional hint and an HTTP ``status``. Constructor arguments must match
``args``, so that errors can be pickled between processes.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from tondo.genai_gateway.conversation import Usage


class GatewayError(Exception):
    """Base class of the gateway's errors."""

    status = 500

    def __init__(self, what: str, hint: str = "") -> None:
        super().__init__(what, hint)
        self.what = what
        self.hint = hint

    def __str__(self) -> str:
        return f"{self.what}\nHint: {self.hint}" if self.hint else self.what


class BadRequest(GatewayError):
    """The request is invalid. ``field`` identifies the offending field."""

    status = 400

    def __init__(self, what: str, hint: str = "", field: str = "") -> None:
        super().__init__(what, hint)
        self.args = (what, hint, field)
        self.field = field


class CannotTranslate(BadRequest):
    """The request uses a feature that the target provider's API does not support."""


class Blocked(GatewayError):
    """A guardrail blocked the request or the response."""

    status = 400


class Unauthorized(GatewayError):
    """The API key is missing, unknown or expired."""

    status = 401


class Forbidden(GatewayError):
    """The API key does not permit this request."""

    status = 403


class NotFound(GatewayError):
    """The model, prompt or path does not exist."""

    status = 404


class TooLarge(GatewayError):
    """The request body exceeds the maximum size."""

    status = 413


class Limited(GatewayError):
    """A rate limit was exceeded. The client can retry after ``retry_after_s`` seconds."""

    status = 429

    def __init__(self, what: str, hint: str = "", retry_after_s: float = 0.0) -> None:
        super().__init__(what, hint)
        self.args = (what, hint, retry_after_s)
        self.retry_after_s = retry_after_s


class OutOfBudget(GatewayError):
    """A project, user or API key budget is exhausted, counting in-flight requests."""

    status = 429


class Unavailable(GatewayError):
    """A service that the gateway depends on is unavailable."""

    status = 503


class ConfigurationError(GatewayError):
    """The gateway's configuration is invalid."""


@dataclass(frozen=True, slots=True)
class UpstreamDetails:
    """The raw error body and rate limit headers from a failed provider call.

    ``usage`` is the usage reported for a response that could not be parsed.
    """

    schema: str = ""
    error: Mapping[str, Any] = field(default_factory=dict)
    limits: Mapping[str, str] = field(default_factory=dict)
    usage: Usage | None = None


class UpstreamFailed(GatewayError):
    """A model server failed or sent an invalid response.

    ``retryable`` is true if a retry may succeed. ``retry_after_s`` is the delay requested by the
    server, or 0. ``details`` contains the server's raw error.
    """

    status = 502
    retry_helps = True

    def __init__(
        self,
        what: str,
        hint: str = "",
        upstream_status: int = 0,
        retryable: bool | None = None,
        retry_after_s: float = 0.0,
        details: UpstreamDetails | None = None,
    ) -> None:
        super().__init__(what, hint)
        self.args = (what, hint, upstream_status, retryable, retry_after_s, details)
        self.upstream_status = upstream_status
        self.retryable = self.retry_helps if retryable is None else retryable
        self.retry_after_s = retry_after_s
        self.details = details or UpstreamDetails()


class UnreadableAnswer(UpstreamFailed):
    """A model server sent a response that cannot be parsed but will still be billed."""

    retry_helps = False


class UpstreamTimedOut(UpstreamFailed):
    """The gateway timed out waiting for the first token, the next token or the full response."""

    status = 504
