"""What training checks of a model with code of its own, before it becomes a version."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np

from tondo.features.errors import BadInput
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.own_code.archive import read_about
from tondo.training.package.own_code.main import UNUSABLE
from tondo.training.package.own_code.process import CodeFailed


@contextmanager
def unusable_results() -> Iterator[None]:
    """Raises BadInput for a result that does not fit. Errors of the code keep their traceback."""
    try:
        yield
    except CodeFailed as error:
        what = str(error).partition("\n")[0].removeprefix("ValueError: ")
        if not what.startswith(UNUSABLE):
            raise
        hint = "Return a number for each row, or a column for each part of the answer."
        raise BadInput(what, hint) from None


def check_not_classes(path: Path, answer: Answer, scores: Floats) -> None:
    """Raises BadInput if MLflow returns a classifier's classes where a probability is needed."""
    is_of_mlflow = read_about(path)["class"] == "saved:Saved"
    if is_of_mlflow and answer.kind in ("probability", "classes") and np.isin(scores, (0, 1)).all():
        raise BadInput(
            "the model only ever answers 0 or 1, which are classes and not probabilities",
            "Log it as an mlflow.pyfunc.PythonModel whose predict calls predict_proba, or do that "
            "in a class for custom_model.",
        )
