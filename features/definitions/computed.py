"""The base class of everything that has a fingerprint."""

from __future__ import annotations

from tondo.features.values.frozen import ByValue


class Computed(ByValue):
    """Base of definitions and plans by which values are computed."""

    __slots__ = ()

    @property
    def fingerprint(self) -> str:
        """Twelve hex digits for what it computes; descriptions do not change them."""
        from tondo.features.definitions.fingerprint import fingerprint_of

        return fingerprint_of(self)
