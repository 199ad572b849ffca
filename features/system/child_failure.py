"""Error reports sent from a child process to its parent."""

from __future__ import annotations

from dataclasses import dataclass

import orjson

from tondo.features.errors import TondoError, is_transient


@dataclass(frozen=True, slots=True)
class ChildFailure:
    """A serializable error from a child process, which the parent converts to an exception."""

    what: str
    hint: str
    is_transient: bool = False

    @classmethod
    def from_exception(
        cls, error: Exception, *, default_what: str, default_hint: str
    ) -> ChildFailure:
        """Builds a report from an exception. Non-Tondo errors get the default message and hint."""
        if isinstance(error, TondoError):
            return cls(error.what, error.hint, is_transient(error))
        return cls(default_what, default_hint, is_transient(error))

    def encode(self) -> bytes:
        """Serializes the failure to JSON."""
        return orjson.dumps(self)

    @classmethod
    def decode(cls, report: bytes) -> ChildFailure:
        """Deserializes a failure from JSON."""
        return cls(**orjson.loads(report))
