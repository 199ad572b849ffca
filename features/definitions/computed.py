"""The base class of everything that has a fingerprint."""

from __future__ import annotations

from tondo.features.values.checks import set_fields
from tondo.features.values.frozen import ByValue


class Computed(ByValue):
    """Base class of the definitions and plans that compute feature values."""

    __slots__ = ("_fingerprint",)

    @property
    def fingerprint(self) -> str:
        """A 12-digit hex hash of the computation. Descriptions do not affect it."""
        fingerprint: str | None = getattr(self, "_fingerprint", None)
        if fingerprint is None:  # definitions are immutable, so it is computed once
            from tondo.features.definitions.fingerprint import fingerprint_of

            set_fields(self, _fingerprint=(fingerprint := fingerprint_of(self)))
        return fingerprint
