"""The errors of the platform: what happened, why, and a hint on what to do."""

from __future__ import annotations


class TondoError(Exception):
    """Base of every error that the platform raises on purpose.

    The constructor's arguments equal ``args``, so errors can be pickled between processes.
    """

    def __init__(self, what: str, hint: str = "") -> None:
        super().__init__(what, hint)
        self.what = what
        self.hint = hint

    def __str__(self) -> str:
        return f"{self.what}\nHint: {self.hint}" if self.hint else self.what


class FeatureError(TondoError):
    """Base of the feature store's errors."""


class DefinitionError(FeatureError):
    """A definition is invalid; raised when it is created or resolved, never when it runs."""


class BadInput(FeatureError):
    """Data or a request from outside is invalid."""


class NotFound(FeatureError):
    """The name is unknown."""


class Conflict(FeatureError):
    """Another process changed the same thing first, or has locked it."""


class DamagedData(FeatureError):
    """Stored data is damaged."""


class QuotaExceeded(TondoError):
    """A project's quota refused the request. Subclasses also have the type that sets the status."""


class Transient(Exception):
    """Marks a failure that may be due to load or an outage, so that a retry may succeed."""


class Unavailable(FeatureError, Transient):
    """A store or server did not respond, so its answer is unknown."""


class DeadlinePassed(Unavailable):
    """The request's deadline has passed; no further work is started for it."""


class Unfinished(Unavailable, DamagedData):
    """A process that reads a model timed out or was killed, so the model is not known to be sound.

    It is also a DamagedData, so that callers who only need a sound model can catch that alone.
    """


class ValueStateError(FeatureError):
    """One value cannot be computed: its state is ``error``, and other values are not affected."""


def is_transient(error: BaseException | None) -> bool:
    """Whether a retry may succeed. Only the type decides, because messages quote users' text."""
    return isinstance(error, Transient | TimeoutError | ConnectionError)
