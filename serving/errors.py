"""Exceptions raised by the prediction service."""

from __future__ import annotations

from tondo.features.errors import (
    BadInput,
    DeadlinePassed,
    NotFound,
    QuotaExceeded,
    TondoError,
    Unavailable,
)


class ServingError(TondoError):
    """Base class for errors of the prediction service."""


class UnknownModel(ServingError, NotFound):
    """The requested model is not being served."""


class DidNotLoad(ServingError, Unavailable):
    """The model should be served, but this replica could not load any version of it."""


class UnknownExclusions(ServingError, Unavailable):
    """A list of items to exclude could not be read, so no model may recommend any."""


class CannotLog(ServingError, Unavailable):
    """A prediction is withheld, because it was selected for the log and cannot be stored."""


class Unauthorized(ServingError):
    """The request's API key is missing or invalid."""


class Forbidden(ServingError):
    """The API key is valid, but may not be used for this request."""


class WrongMethod(ServingError):
    """The HTTP method is not allowed for this path. ``allowed`` is the supported method."""

    def __init__(self, what: str, hint: str = "", allowed: str = "") -> None:
        super().__init__(what, hint)
        self.args = (what, hint, allowed)
        self.allowed = allowed


class TooLarge(ServingError, BadInput):
    """The request is larger than the service accepts."""


class ServerError(ServingError, Unavailable):
    """A remote server returned status 500. Retrying is unlikely to help."""


class Overloaded(ServingError, Unavailable):
    """The replica is overloaded. It is safe to try again."""

    retry_after_s = 1


class OverItsShare(Overloaded):
    """A model has reached its limit of in-flight requests."""


class ModelQueueFull(Overloaded):
    """Other requests to a model leave no time for this one. The model itself has not failed."""


class ModelHung(ServingError, Unavailable):
    """A model's running batch is far overdue, so it cannot score other requests."""


class ForwardQueueFull(ModelQueueFull):
    """Too many requests are waiting for a model's GPU replicas. Its fallback may respond."""


class ForwardTimeout(ServingError, DeadlinePassed):
    """A model's GPU replicas did not respond in time. Its fallback may still respond."""


class TooLargeForQuota(TooLarge, QuotaExceeded):
    """The request alone exceeds the project's daily quota."""


class OverQuota(ServingError, QuotaExceeded):
    """The project's quota is exhausted. A retry may succeed after ``retry_after_s``."""

    def __init__(self, what: str, hint: str = "", retry_after_s: int = 1) -> None:
        super().__init__(what, hint)
        self.args = (what, hint, retry_after_s)
        self.retry_after_s = retry_after_s


class NoEventWriter(ServingError, Unavailable):
    """The event writer is moving or starting. It has not taken the events."""
