"""The base class of everything that has a fingerprint."""

from __future__ import annotations

from tondo.features.values.frozen import ByValue


class Computed(ByValue):
    """Base class of the definitions and plans that compute feature values."""

    __slots__ = ()

    @property
    def fingerprint(self) -> str:
        """A 12-digit hex hash of the computation. Descriptions do not affect it."""
        from tondo.features.definitions.fingerprint import fingerprint_of

        return fingerprint_of(self)
