"""Describes a model's output for a row: a single number, named numbers, or an embedding."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.errors import DamagedData
from tondo.features.values.dtypes import DType, from_arrow
from tondo.training.package.arrays import Floats
from tondo.training.results import ModelAnswer

SCALAR_KINDS = ("probability", "value", "ranking", "retrieval")
"""Output kinds that consist of a single number."""
NAMED_OUTPUT_KINDS = ("classes", "values", "quantiles")
"""Output kinds with a name for each number."""
EMBEDDING = "embedding"
OUTPUT_KINDS = (*SCALAR_KINDS, *NAMED_OUTPUT_KINDS, EMBEDDING)
_MIN_PROBABILITY, _MAX_PROBABILITY = -1e-6, 1 + 1e-6
"""The valid probability range, with a tolerance for rounding."""
_SUM_TOLERANCE = 0.011
"""The tolerance for the sum of class probabilities, which allows rounding to two digits."""
_MAX_LOOP_SIZE = 64
PREDICTION = "prediction"
"""The name of the column or tensor that holds predictions."""
PREDICTED_CLASS = "predicted_class"
"""The name of the column or tensor that holds the most probable class."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The kind and shape of a model's output.

    ``names`` are the classes, targets or quantile levels, in score order. ``width`` is the length
    of an embedding. A runtime returns an array of shape (rows,) for scalar outputs, and (rows,
    parts) for all others. If any target is a probability, ``kinds`` has the kind of each.
    """

    kind: str = "probability"
    names: tuple[str, ...] = ()
    width: int = 0
    kinds: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        is_valid_by_kind = {
            EMBEDDING: self.width > 0,
            **dict.fromkeys(SCALAR_KINDS, not self.names),
        }
        if self.kind not in OUTPUT_KINDS or not is_valid_by_kind.get(
            self.kind, len(self.names) > 0
        ):
            raise DamagedData(f"invalid model output: kind {self.kind!r} with names {self.names}")
        if self.kinds and not (
            self.kind == "values"
            and len(self.kinds) == len(self.names)
            and {*self.kinds} <= {"value", "probability"}
        ):
            raise DamagedData(f"invalid model output: kinds {self.kinds} with names {self.names}")

    @property
    def metric_kind(self) -> str:
        """The kind whose built-in metrics the model has. Different kinds have the first one's."""
        return self.kinds[0] if self.kinds else self.kind

    @property
    def probability_outputs(self) -> list[int]:
        """The indexes of the targets that are probabilities."""
        return [index for index, kind in enumerate(self.kinds) if kind == "probability"]

    def output(self, index: int) -> Answer:
        """Returns the answer of a model that predicts only this target or quantile."""
        if self.kind == "values":
            return Answer(self.kinds[index] if self.kinds else "value")
        return Answer(self.kind, (self.names[index],))

    def describe(self) -> str:
        """Names the kind and the outputs, for messages."""
        names = self.names
        if self.kinds:
            names = tuple(f"{name} ({kind})" for name, kind in zip(names, self.kinds, strict=True))
        return f"{self.kind} {', '.join(names)}".strip()

    @property
    def is_single(self) -> bool:
        """Whether the output is a single number. This includes a single quantile."""
        return self.kind in SCALAR_KINDS or len(self.names) == 1

    def shape(self, rows: int) -> tuple[int, ...]:
        """Returns the shape of the scores for the given number of rows."""
        return (rows,) if self.is_single else (rows, self.width or len(self.names))

    def mismatch(self, expected: Answer) -> str:
        """Says how this output differs from the expected one, or "". Classes may differ."""
        if self == expected or self.kind == expected.kind == "classes":
            return ""
        return f"it predicts {self.describe()}, not {expected.describe()}"

    def check(self, scores: Floats) -> None:
        """Raises DamagedData if the scores should be probabilities but are not."""
        if (invalid := self._first_invalid_score(scores)) is None:
            if problem := self._normalization_error(scores):
                raise DamagedData(
                    f"the model returned {problem}",
                    "Divide each row by its sum. For a model file, use a custom_model class.",
                )
            return
        invalid_score, subject = invalid
        hint = (
            "If these are log-odds, add a sigmoid to the model, or train it with a logistic "
            "objective such as binary:logistic. To serve raw scores, set answer='value'."
        )
        if self.kind == "classes":
            hint = (
                "If these are logits, add a softmax to the model, so that it returns probabilities."
            )
        if self.kinds:
            hint = 'If these are log-odds, add a sigmoid to this output, or make its kind "value".'
        if math.isnan(invalid_score):
            hint = "Make the model handle missing and extreme values, e.g. by imputing them."
        raise DamagedData(
            f"the model returned {invalid_score:.4g}{subject}, which is not a probability", hint
        )

    def validation_error(self, scores: Floats) -> str:
        """Returns an error message if the scores are invalid probabilities, or "" otherwise."""
        if scores.size == 1 and _MIN_PROBABILITY <= scores.item() <= _MAX_PROBABILITY:
            return ""
        if (invalid := self._first_invalid_score(scores)) is not None:
            return "predict returned {:.4g}{}, not a probability".format(*invalid)
        problem = self._normalization_error(scores)
        return problem and f"predict returned {problem}"

    def _normalization_error(self, scores: Floats) -> str:
        if self.kind != "classes" or self.is_single:
            return ""
        if scores.size > _MAX_LOOP_SIZE:
            scores = scores[np.abs(scores.sum(axis=1) - 1) > _SUM_TOLERANCE][:1]
        for total in map(sum, scores.tolist()):
            if abs(total - 1) > _SUM_TOLERANCE:
                return f"class probabilities that add up to {total:.4g}, not 1"
        return ""

    def _first_invalid_score(self, scores: Floats) -> tuple[float, str] | None:
        """Returns a score that should be a probability but is not, and words for its output."""
        if self.kind in ("probability", "classes"):
            score = _first_non_probability(scores)
            return None if score is None else (score, "")
        for index, kind in enumerate(self.kinds):
            if kind == "probability":
                score = _first_non_probability(scores if self.is_single else scores[:, index])
                if score is not None:
                    return score, f" for {self.names[index]}"
        return None

    def sort_quantiles(self, scores: Floats) -> Floats:
        """Sorts each row's quantiles so that they do not cross; other scores are unchanged.

        Each level is trained independently, so quantiles can cross. A row with a NaN becomes all
        NaN, because sorting would shift its values to other levels.
        """
        if self.kind != "quantiles" or self.is_single:
            return scores
        sorted_scores = np.sort(scores, axis=1)
        sorted_scores[np.isnan(sorted_scores[:, -1])] = np.nan
        return np.take(sorted_scores, self._quantile_ranks(), axis=1)

    def source(self, scores: Floats, place: int) -> int:
        """Maps an index in the sorted quantiles back to the model's output index."""
        if self.kind != "quantiles" or self.is_single:
            return place
        return int(np.argsort(scores, kind="stable")[self._quantile_ranks()[place]])

    def _quantile_ranks(self) -> npt.NDArray[np.intp]:
        return np.argsort(np.argsort([float(level) for level in self.names]))

    def to_json(self, scores: Floats) -> list[Any]:
        """Returns each row's prediction as JSON data: a number, an object or a list."""
        rows: list[Any] = scores.tolist()
        if self.is_single or not self.names:
            return rows
        return [dict(zip(self.names, row, strict=True)) for row in rows]

    def data(self) -> ModelAnswer:
        """Returns the output's kind and its names or width as JSON data."""
        data: ModelAnswer = {"kind": self.kind}
        if self.names:
            data["names"] = list(self.names)
        if self.width:
            data["width"] = self.width
        if self.kinds:
            data["kinds"] = list(self.kinds)
        return data

    def predicted_classes(self, scores: Floats) -> list[str | None]:
        """Returns each row's most probable class (None for NaN), or [] unless multiclass."""
        if self.kind != "classes":
            return []
        is_valid = ~np.isnan(scores).any(axis=1)
        indexes = np.where(is_valid, scores.argmax(axis=1), -1)
        labels = (*self.names, None)
        return [labels[index] for index in indexes.tolist()]

    @property
    def dtype(self) -> DType:
        """The prediction's type in the feature language."""
        return from_arrow(self.arrow)

    @property
    def arrow(self) -> pa.DataType:
        """The Arrow type of a prediction: a number, a map from names to numbers, or a list."""
        if self.is_single:
            return pa.float64()
        return pa.map_(pa.string(), pa.float64()) if self.names else pa.list_(pa.float64())

    def column(self, scores: Floats) -> pa.Array:
        """Converts scores to a prediction column of type ``arrow``."""
        if self.is_single:
            return pa.array(scores)
        row_count, width = scores.shape
        offsets = pa.array(np.arange(0, row_count * width + 1, width, dtype=np.int32))
        numbers = pa.array(np.ascontiguousarray(scores).ravel())
        if not self.names:
            return pa.ListArray.from_arrays(offsets, numbers)
        names = pa.array(self.names).take(pa.array(np.tile(np.arange(width), row_count)))
        return pa.MapArray.from_arrays(offsets, names, numbers)

    def scores(self, column: pa.ChunkedArray) -> Floats:
        """Converts a prediction column back to an array of scores."""
        if self.is_single:
            return np.asarray(column, dtype=np.float64)
        predictions = column.combine_chunks()
        numbers = predictions.items if self.names else predictions.flatten()
        return np.asarray(numbers, dtype=np.float64).reshape(self.shape(len(column)))

    def columns(self, scores: Floats) -> dict[str, pa.Array]:
        """Returns the prediction column and, for multiclass models, the predicted class."""
        columns = {PREDICTION: self.column(scores)}
        if self.kind == "classes":
            columns[PREDICTED_CLASS] = pa.array(self.predicted_classes(scores), pa.string())
        return columns

    def series(self, scores: Floats) -> dict[str, Floats]:
        """Returns the named score series for drift monitoring. A scalar output is named "".

        An embedding is represented by its norm, since its components have no individual meaning.
        """
        if self.is_single:
            return {"": scores}
        if not self.names:
            return {"": np.linalg.norm(scores, axis=1)}
        return {name: scores[:, index] for index, name in enumerate(self.names)}


PROBABILITY = Answer()


def _first_non_probability(scores: Floats) -> float | None:
    if scores.size > _MAX_LOOP_SIZE:
        scores = scores[~((scores >= _MIN_PROBABILITY) & (scores <= _MAX_PROBABILITY))][:1]
    # Most requests have one row, for which a loop is ten times as fast as NumPy.
    for score in scores.ravel().tolist():
        if not _MIN_PROBABILITY <= score <= _MAX_PROBABILITY:
            return float(score)
    return None


def build_prediction_columns(
    predictions: Sequence[Any], classes: Sequence[str | None]
) -> dict[str, pa.Array]:
    """Builds the prediction and predicted-class Arrow columns from JSON predictions."""
    dtype = pa.list_(pa.float64()) if isinstance(predictions[0], list) else pa.float64()
    if isinstance(predictions[0], dict):
        dtype = pa.map_(pa.string(), pa.float64())
        predictions = [list(prediction.items()) for prediction in predictions]
    columns = {PREDICTION: pa.array(predictions, dtype)}
    return {**columns, PREDICTED_CLASS: pa.array(classes, pa.string())} if classes else columns


def parse_answer(data: Mapping[str, Any]) -> Answer:
    """Parses the output description in a manifest."""
    names, kinds = (tuple(data.get(key, ())) for key in ("names", "kinds"))
    return Answer(data["output"], names, data.get("width", 0), kinds)
