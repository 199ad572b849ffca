"""Exceptions raised by actors."""

from __future__ import annotations

from tondo.features.errors import Conflict, NotFound, TondoError, Unavailable


class ActorError(TondoError):
    """Base class for actor errors. Errors from other packages propagate unchanged."""


__all__ = ["ActorError", "Conflict", "NotFound", "Unavailable"]
