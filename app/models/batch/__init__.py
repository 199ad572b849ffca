"""Batch predictions: into a file, or once for each row into a lake table."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import BatchMethods
    from .policy import LateInput
    from .results import BatchPredictionResult
    from .service.features import frozen_view_reason, frozen_view_warnings
    from .service.periods import find_late_inputs, score_period
    from .service.scored_tables import PREDICTED_AT, PREDICTED_FROM, ScoredTable, scored_tables
else:
    __getattr__, __dir__ = lazy_exports(__name__)
