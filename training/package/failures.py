"""Converts exceptions from model libraries and custom code to TondoError."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.features.errors import BadInput, DamagedData, TondoError, Unfinished, is_transient
from tondo.training.package.child import BUSY_HINT
from tondo.training.package.file_columns import join_names
from tondo.training.package.reasons import summarize_error

ENCODER_HINT = (
    "Fit the encoder with handle_unknown='ignore', or 'use_encoded_value' for an OrdinalEncoder."
)
_PREDICTION_FAILURE_HINT = (
    "Look for rows with new, missing or extreme values. Convert them with columns= in model.py, "
    "or change the model so that it handles them."
)


def prediction_failure(model: str, error: Exception) -> TondoError:
    """Converts a runtime's exception to a one-line error without a traceback."""
    message = f"{model} failed: {summarize_error(error)}"
    if is_transient(error):
        return Unfinished(message, BUSY_HINT)
    return DamagedData(
        message, ENCODER_HINT if "unknown categor" in message.lower() else _PREDICTION_FAILURE_HINT
    )


def missing_signature_error(columns: Iterable[str], error: Exception) -> BadInput:
    """Builds the error for a failed prediction by an MLflow model with no signature."""
    return BadInput(
        "the model has no signature, and calling it with the family's numeric columns "
        f"({join_names(columns)}) failed: {summarize_error(error)}",
        "Log the model with signature=mlflow.models.infer_signature(X), where X is the training "
        "data frame.",
    )
