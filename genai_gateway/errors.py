"""The gateway's errors. Each says what happened and gives a hint.

Constructor arguments equal ``args``, so that errors can be sent between processes. ``status`` is
the HTTP status; the surfaces write the body of the response.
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
    """The input is invalid; ``field`` names the wrong field."""

    status = 400

    def __init__(self, what: str, hint: str = "", field: str = "") -> None:
        super().__init__(what, hint)
        self.args = (what, hint, field)
        self.field = field


class CannotTranslate(BadRequest):
    """The target's schema has no equivalent for a part of the request."""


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
    """The request body exceeds the limit."""

    status = 413


class Limited(GatewayError):
    """A rate limit is reached; a retry makes sense after ``retry_after_s`` seconds."""

    status = 429

    def __init__(self, what: str, hint: str = "", retry_after_s: float = 0.0) -> None:
        super().__init__(what, hint)
        self.args = (what, hint, retry_after_s)
        self.retry_after_s = retry_after_s


class OutOfBudget(GatewayError):
    """The budget of a project, a user or a key is spent or reserved for other requests."""

    status = 429


class Unavailable(GatewayError):
    """A service that the gateway depends on is unavailable."""

    status = 503


class ConfigurationError(GatewayError):
    """The gateway's configuration is invalid."""


@dataclass(frozen=True, slots=True)
class UpstreamDetails:
    """A provider's raw ``error`` in its ``schema``, and its rate limit headers.

    ``usage`` is the usage reported for a response that could not be parsed.
    """

    schema: str = ""
    error: Mapping[str, Any] = field(default_factory=dict)
    limits: Mapping[str, str] = field(default_factory=dict)
    usage: Usage | None = None


class UpstreamFailed(GatewayError):
    """A model server failed or sent an invalid response.

    ``retryable`` says whether a retry may help; ``retry_after_s`` is the delay that the server
    asked for, 0 if none. ``details`` is what the server itself says.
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
    """A model server timed out on the first token, the next token or the whole response."""

    status = 504
