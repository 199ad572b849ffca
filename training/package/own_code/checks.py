"""Pre-registration validation for custom-code models."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np

from tondo.features.errors import BadInput
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.package.own_code.main import BAD_RESULT_PREFIX
from tondo.training.package.own_code.process import CodeFailed


@contextmanager
def reject_unusable_results() -> Iterator[None]:
    """Converts errors about malformed results to BadInput. Other errors keep their traceback."""
    try:
        yield
    except CodeFailed as error:
        message = str(error).partition("\n")[0].removeprefix("ValueError: ")
        if not message.startswith(BAD_RESULT_PREFIX):
            raise
        hint = "Return a number for each row, or a column for each class, target or quantile."
        raise BadInput(message, hint) from None


def reject_class_label_output(path: Path, answer: Answer, scores: Floats) -> None:
    """Raises BadInput if an MLflow model returns class labels instead of probabilities."""
    is_mlflow = read_metadata(path)["class"] == "saved:Saved"
    if is_mlflow and answer.kind in ("probability", "classes") and np.isin(scores, (0, 1)).all():
        raise BadInput(
            "the model only returns 0 or 1, but probabilities are required",
            "Wrap the model in an mlflow.pyfunc.PythonModel or a custom_model class whose "
            "predict method calls predict_proba.",
        )
