"""The platform's exceptions, each with a message and an optional hint."""

from __future__ import annotations

import re

_MAX_VALUE, _MAX_LINE, _MAX_MESSAGE = 300, 2_000, 20_000
_QUOTED_OR_WORD = re.compile(r"""(?<!\w)(['"])(?:[^'"\\\n]++|\\.|(?!\1)['"])*+\1?|[^\s'"]+""")


def shorten(message: str) -> str:
    """Bounds a message, however much input it quotes. An ordinary message is returned as it is.

    Long values are cut first, and keep their quotes: the words around them explain the error, and
    stored messages are redacted by their quotes.
    """
    if not message.isascii():  # half a surrogate pair could be neither sent nor stored
        message = message.encode(errors="backslashreplace").decode()
    if len(message) <= _MAX_LINE:
        return message
    message = _QUOTED_OR_WORD.sub(_shorten_value, message, count=_MAX_MESSAGE)
    lines = _cut(message, _MAX_MESSAGE).split("\n")
    return "\n".join(_cut(line, _MAX_LINE) for line in lines)


def _shorten_value(match: re.Match[str]) -> str:
    value, quote = match[0], match[1] or ""
    return value if len(value) <= _MAX_VALUE else _cut(value, _MAX_VALUE - 1) + quote


def _cut(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length - 1]}…"


class TondoError(Exception):
    """The base class for all Tondo errors.

    The constructor's arguments equal ``args``, so errors can be pickled between processes.
    """

    def __init__(self, what: str, hint: str = "") -> None:
        self.what, self.hint = shorten(what), shorten(hint)
        super().__init__(self.what, self.hint)

    def __str__(self) -> str:
        return f"{self.what}\nHint: {self.hint}" if self.hint else self.what


class FeatureError(TondoError):
    """The base class for feature store errors."""


class DefinitionError(FeatureError):
    """A definition is invalid; raised when it is created or resolved, never when it runs."""


class BadInput(FeatureError):
    """Input data or a request is invalid."""


class NotFound(FeatureError):
    """The requested resource does not exist."""


class Conflict(FeatureError):
    """Another process has modified or locked the resource."""


class DamagedData(FeatureError):
    """Stored data is damaged."""


class QuotaExceeded(TondoError):
    """A request exceeds a project's quota. Subclasses mix in the error that sets the status."""


class Transient(Exception):
    """A mixin for retryable errors, such as those caused by overload or an outage."""


class Unavailable(FeatureError, Transient):
    """A store or server did not respond, so the outcome is unknown."""


class Interrupted(Unavailable):
    """The process that handled a call has stopped. Its successor may handle the next call."""


class ErasureInProgress(Exception):
    """A mixin for refusals that an erasure causes on purpose, and that end with it."""


class StreamPaused(Unavailable, ErasureInProgress):
    """A stream is not being processed, because an erasure is rewriting its state."""


class TablePaused(Conflict, ErasureInProgress):
    """A table accepts no writes, because an erasure is rewriting its files."""


class DeadlinePassed(Unavailable):
    """The request's deadline has passed; no further work is started for it."""


class Unfinished(Unavailable, DamagedData):
    """Model validation did not finish because its process timed out or was killed.

    Subclasses DamagedData, so callers can catch all validation failures with one exception type.
    """


class ValueStateError(FeatureError):
    """A single value failed to compute. Only that value's state is set to ``error``."""


def is_transient(error: BaseException | None) -> bool:
    """Returns whether an error is retryable.

    Only the exception type is checked, because the message may contain user input.
    """
    return isinstance(error, Transient | TimeoutError | ConnectionError)
