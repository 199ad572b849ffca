"""Exceptions raised by training, packaging and the model registry."""

from __future__ import annotations

from tondo.features.errors import TondoError


class TrainingError(TondoError):
    """A model could not be trained, packaged or evaluated."""
