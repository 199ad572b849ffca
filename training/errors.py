"""Exceptions raised by training, packaging and the model registry."""

from __future__ import annotations

from tondo.features.errors import BadInput, TondoError, Transient


class TrainingError(TondoError):
    """A model could not be trained, packaged or evaluated."""


class WorkerDidNotStart(TrainingError, Transient):
    """Ray gave up on starting a worker process, as it does on an overloaded node."""


class NoRows(BadInput):
    """A model's table has no labeled rows, or none for one of its splits."""


class Incomparable(BadInput):
    """Two sets of predictions cannot be compared, or not with the requested settings."""
