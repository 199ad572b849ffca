"""What a model answers for a row: one number, or several with names."""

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

SINGLE = ("probability", "value", "ranking", "retrieval")
"""The kinds of answers that are one number."""
NAMED = ("classes", "values", "quantiles")
"""The kinds of answers with a name for each number."""
EMBEDDING = "embedding"
KINDS = (*SINGLE, *NAMED, EMBEDDING)
_LOWEST, _HIGHEST = -1e-6, 1 + 1e-6
"""The range of a probability, with room for rounding."""
_SUM_ERROR = 0.011
"""How far from 1 the probabilities of the classes may add up, as when rounded to two digits."""
_FEW = 64
PREDICTION = "prediction"
"""The name of the answers in tables and tensors."""
PREDICTED_CLASS = "predicted_class"
"""The name of the most probable classes in tables and tensors."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The kind of a model's answer, and the names or the number of its parts.

    ``names`` are the classes, the targets or the levels of the quantiles, in the order of the
    scores. ``width`` is the length of an embedding. A runtime returns an array of shape (rows,) for
    answers of one number, and of shape (rows, parts) for all others.
    """

    kind: str = "probability"
    names: tuple[str, ...] = ()
    width: int = 0

    def __post_init__(self) -> None:
        expected = {EMBEDDING: self.width > 0, **dict.fromkeys(SINGLE, not self.names)}
        if self.kind not in KINDS or not expected.get(self.kind, len(self.names) > 0):
            raise DamagedData(f"a model cannot answer {self.kind!r} with the names {self.names}")

    @property
    def is_single(self) -> bool:
        """Whether the answer is one number, as a single quantile is."""
        return self.kind in SINGLE or len(self.names) == 1

    def shape(self, rows: int) -> tuple[int, ...]:
        """The shape of the scores of so many rows."""
        return (rows,) if self.is_single else (rows, self.width or len(self.names))

    def check(self, scores: Floats) -> None:
        """Raises DamagedData for scores that are not what the answer promises: probabilities."""
        wrong = self._first_invalid(scores)
        if wrong is None:
            if why := self._why_not_normalized(scores):
                raise DamagedData(
                    f"the model answers {why}",
                    "Divide each row by its sum, in a class for custom_model if it is a file.",
                )
            return
        hint = (
            "If these are log-odds, add a sigmoid to the model, or train it with a logistic "
            "objective such as binary:logistic. Or declare what it returns: answer='value'."
        )
        if self.kind == "classes":
            hint = (
                "If these are logits, add a softmax to the model, so that it returns probabilities."
            )
        if math.isnan(wrong):
            hint = "Let the model handle missing and extreme values, e.g. by filling them in."
        raise DamagedData(f"the model answers {wrong:.4g}, which is not a probability", hint)

    def why_invalid(self, scores: Floats) -> str:
        """Why scores that should be probabilities are not, such as a NaN; "" if they are."""
        wrong = self._first_invalid(scores)
        if wrong is not None:
            return f"predict returned {wrong:.4g}, not a probability"
        why = self._why_not_normalized(scores)
        return why and f"predict returned {why}"

    def _why_not_normalized(self, scores: Floats) -> str:
        if self.kind != "classes" or self.is_single:
            return ""
        if scores.size > _FEW:
            scores = scores[np.abs(scores.sum(axis=1) - 1) > _SUM_ERROR][:1]
        for total in map(sum, scores.tolist()):
            if abs(total - 1) > _SUM_ERROR:
                return f"class probabilities that add up to {total:.4g}, not 1"
        return ""

    def _first_invalid(self, scores: Floats) -> float | None:
        if self.kind not in ("probability", "classes"):
            return None
        if scores.size > _FEW:
            scores = scores[~((scores >= _LOWEST) & (scores <= _HIGHEST))][:1]
        # Most requests have one row, for which a loop is ten times as fast as NumPy.
        for score in scores.ravel().tolist():
            if not _LOWEST <= score <= _HIGHEST:
                return float(score)
        return None

    def in_order(self, scores: Floats) -> Floats:
        """The scores, without quantiles that cross: a higher level has no lower number.

        A model learns each level by itself, so that its quantiles may cross in some rows. A row
        with a NaN becomes all NaN, because sorting would give its numbers to other levels.
        """
        if self.kind != "quantiles" or self.is_single:
            return scores
        ordered = np.sort(scores, axis=1)
        ordered[np.isnan(ordered[:, -1])] = np.nan
        return np.take(ordered, self._ranks(), axis=1)

    def source(self, scores: Floats, place: int) -> int:
        """Which of the model's own scores of a row ``in_order`` has put at a place."""
        if self.kind != "quantiles" or self.is_single:
            return place
        return int(np.argsort(scores, kind="stable")[self._ranks()[place]])

    def _ranks(self) -> npt.NDArray[np.intp]:
        return np.argsort(np.argsort([float(level) for level in self.names]))

    def plain(self, scores: Floats) -> list[Any]:
        """The answers as JSON data: a number, an object with a number by name, or a list."""
        rows: list[Any] = scores.tolist()
        if self.is_single or not self.names:
            return rows
        return [dict(zip(self.names, row, strict=True)) for row in rows]

    def data(self) -> ModelAnswer:
        """The kind with the names or the length, as JSON data."""
        data: ModelAnswer = {"kind": self.kind}
        if self.names:
            data["names"] = list(self.names)
        if self.width:
            data["width"] = self.width
        return data

    def likeliest(self, scores: Floats) -> list[str | None]:
        """The most probable class of each row, None if a score is NaN; [] for other answers."""
        if self.kind != "classes":
            return []
        known = ~np.isnan(scores).any(axis=1)
        places = np.where(known, scores.argmax(axis=1), -1)
        named = (*self.names, None)
        return [named[place] for place in places.tolist()]

    @property
    def dtype(self) -> DType:
        """The type of ``arrow`` in the feature language."""
        return from_arrow(self.arrow)

    @property
    def arrow(self) -> pa.DataType:
        """The type of a column of answers: a number, a map from names to numbers, or a list."""
        if self.is_single:
            return pa.float64()
        return pa.map_(pa.string(), pa.float64()) if self.names else pa.list_(pa.float64())

    def column(self, scores: Floats) -> pa.Array:
        """The answers as a column of type ``arrow``."""
        if self.is_single:
            return pa.array(scores)
        rows, parts = scores.shape
        offsets = pa.array(np.arange(0, rows * parts + 1, parts, dtype=np.int32))
        numbers = pa.array(np.ascontiguousarray(scores).ravel())
        if not self.names:
            return pa.ListArray.from_arrays(offsets, numbers)
        names = pa.array(self.names).take(pa.array(np.tile(np.arange(parts), rows)))
        return pa.MapArray.from_arrays(offsets, names, numbers)

    def scores(self, column: pa.ChunkedArray) -> Floats:
        """The inverse of ``column``."""
        if self.is_single:
            return np.asarray(column, dtype=np.float64)
        answers = column.combine_chunks()
        numbers = answers.items if self.names else answers.flatten()
        return np.asarray(numbers, dtype=np.float64).reshape(self.shape(len(column)))

    def columns(self, scores: Floats) -> dict[str, pa.Array]:
        """The columns of a table of answers; classes have one more, with the most probable one."""
        columns = {PREDICTION: self.column(scores)}
        if self.kind == "classes":
            columns[PREDICTED_CLASS] = pa.array(self.likeliest(scores), pa.string())
        return columns

    def series(self, scores: Floats) -> dict[str, Floats]:
        """The numbers to watch for drift: each part by its name, "" for a single one.

        The parts of an embedding mean nothing by themselves; its length stands for them.
        """
        if self.is_single:
            return {"": scores}
        if not self.names:
            return {"": np.linalg.norm(scores, axis=1)}
        return {name: scores[:, place] for place, name in enumerate(self.names)}


PROBABILITY = Answer()


def columns_of(answers: Sequence[Any], classes: Sequence[str | None]) -> dict[str, pa.Array]:
    """The result of ``Answer.columns`` from the results of ``plain`` and ``likeliest``."""
    kind = pa.list_(pa.float64()) if isinstance(answers[0], list) else pa.float64()
    if isinstance(answers[0], dict):
        kind = pa.map_(pa.string(), pa.float64())
        answers = [list(answer.items()) for answer in answers]
    columns = {PREDICTION: pa.array(answers, kind)}
    return {**columns, PREDICTED_CLASS: pa.array(classes, pa.string())} if classes else columns


def answer_of(data: Mapping[str, Any]) -> Answer:
    """The answer that a manifest describes."""
    return Answer(data["output"], tuple(data.get("names", ())), data.get("width", 0))
