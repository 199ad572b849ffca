"""A loaded model version, which reads the features of validated rows and scores them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np
from numpy.typing import NDArray

from tondo.features.online.blocks import BlockReader, ServedBlock
from tondo.features.system.deadline import current_deadline
from tondo.features.values.dtypes import DType
from tondo.serving.arms.split import CURRENT_ARM
from tondo.serving.inputs.degradation import Degradation, compute_degradation
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.monitoring.input_counts import InputObserver
from tondo.serving.results import AnsweringModel
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.batch_inputs import PrepareBatch
from tondo.training.package.columns import TextEncoder
from tondo.training.package.conversions import Conversion
from tondo.training.package.own_code.process import CodeFailed

if TYPE_CHECKING:
    from tondo.serving.recommending.recommender import Recommender

CONSTANT_ARM = "fallback"
"""The arm of a fallback constant, whose version is 0."""
_SMALL_REQUEST_ROWS = 32
"""Requests with at most this many rows are fast enough to skip the deadline check."""
MatrixBuilder = Callable[[Sequence[Sequence[object]]], NDArray[np.float32]]
HealthProbe = Callable[[], float]
"""A health check that scores a known-good row and returns the duration in seconds."""


class MatrixScorer(Protocol):
    """Scores a float32 matrix of features."""

    def predict(self, matrix: NDArray[np.float32]) -> NDArray[np.float64]:
        """Returns one score per row, or one per row and output for multi-output models."""
        ...


@dataclass(frozen=True, slots=True)
class RespondingVersion:
    """Identifies the model version and arm that produced a prediction.

    ``answers`` is the prediction's data type in the feature language.
    """

    family: str
    version: int
    arm: str = CURRENT_ARM
    answers: DType = "float"

    def data(self) -> AnsweringModel:
        """Returns the ``model`` object of a response."""
        return {"family": self.family, "version": self.version, "arm": self.arm}


def with_arm(version: RespondingVersion, arm: str) -> RespondingVersion:
    """Returns the version labeled with an arm. Cached, since the log batches by identity."""
    return version if arm == version.arm else _copy_with_arm(version, arm)


@lru_cache(1_024)
def _copy_with_arm(version: RespondingVersion, arm: str) -> RespondingVersion:
    return replace(version, arm=arm)


@dataclass(slots=True)
class ScoreResult:
    """A request's predictions, with the features that they were computed from.

    For classifiers, ``classes`` contains each row's most probable class.
    """

    predictions: list[Any]
    served: ServedBlock
    degradation: Degradation
    classes: Sequence[str | None] = ()


@dataclass(slots=True, kw_only=True)
class Recommendation(ScoreResult):
    """The best candidates, best first. ``pairs`` are their rows, with the key column ``item``."""

    item: str
    pairs: list[dict[str, object]]


def no_op_monitor(matrix: NDArray[np.float32], scores: NDArray[np.float64]) -> None:
    """A no-op callback for models that are not monitored."""


@dataclass(frozen=True, slots=True, weakref_slot=True, eq=False)
class LoadedModel:
    """A model version in memory, precompiled for serving.

    Attributes:
        columns: The matrix column names, in order.
        codes: The category codes of each column.
        texts: The tokenizer for each text column.
        watch: A callback that receives the model's inputs and scores.
        kinds: The column kinds of a custom-code model, which runs in another process and must be
            called from a thread.
        trouble: Returns a warning about a model that is still serving, or "".
        check: Distinguishes a broken model from bad requests.
    """

    version: RespondingVersion
    digest: str
    plan: RequestShape
    reader: BlockReader
    prepare: MatrixBuilder
    runtime: MatrixScorer
    columns: tuple[str, ...] = ()
    answer: Answer = PROBABILITY
    codes: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    texts: Mapping[str, TextEncoder] = field(default_factory=dict)
    watch: InputObserver = no_op_monitor
    prepare_many: PrepareBatch | None = None
    kinds: Mapping[str, str] = field(default_factory=dict)
    trouble: Callable[[], str] = str
    check: HealthProbe | None = None
    shares_calls: bool = False
    """Whether requests can share a call: it is short, and no row affects another's score."""
    calls_functions: bool = False
    checks_scores: bool = False
    """Whether a request fails if a probability is NaN, not in [0, 1], or classes do not add up."""
    conversions: Mapping[str, Conversion] = field(default_factory=dict)
    """The checks of ``prepare`` by input, for requests that supply the inputs themselves."""
    gpu_refusal: str = ""
    """The reason that the model is not on its deployment's GPU. Such a model is never ready."""
    function_error: Callable[[], Exception | None] | None = None
    """Returns why a feature's function cannot load. The model then responds, but is not ready."""
    recommender: Recommender | None = None
    dtype: str = "float32"
    """The type of the matrix that ``prepare`` returns."""

    @property
    def unit_keys(self) -> list[str]:
        """The keys that assign a request to an arm by default: all except a recommender's item."""
        return [
            key.name for key in (self.recommender.shape if self.recommender else self.plan).keys
        ]

    def for_request(self, k: int) -> tuple[RequestShape, Callable[..., ScoreResult]]:
        """Returns the shape that checks a request for ``k`` items (or 0), and its ``score``."""
        if k and self.recommender:
            return self.recommender.shape, partial(self.recommender.recommend, self, k)
        return self.plan, self.score

    def predict(self, matrix: NDArray[np.float32]) -> NDArray[np.float64]:
        """Scores a feature matrix. Raises CodeFailed for an invalid probability."""
        scores = self.runtime.predict(matrix)
        if self.checks_scores and (problem := self.answer.validation_error(scores)):
            raise CodeFailed(problem)
        self.watch(matrix, scores)
        return scores

    def score(self, rows: Sequence[dict[str, object]], query_time: int) -> ScoreResult:
        """Scores the rows with their features as of ``query_time`` (UTC µs).

        Raises DeadlinePassed.
        """
        feature_rows = self.reader.read(rows, [query_time] * len(rows))
        if len(rows) > _SMALL_REQUEST_ROWS:
            current_deadline().check()
        return self.score_features(feature_rows)

    def score_features(self, served: ServedBlock) -> ScoreResult:
        """Scores rows whose features have been read."""
        scores = self.predict(self.matrix(served))
        degradation, answer = compute_degradation(self.plan.outputs, served), self.answer
        if scores.ndim == 1:
            return ScoreResult(scores.tolist(), served, degradation)
        return ScoreResult(
            answer.to_json(scores), served, degradation, answer.predicted_classes(scores)
        )

    def matrix(self, served: ServedBlock) -> NDArray[np.float32]:
        """Returns the model's input for some features."""
        return self.prepare_many(served) if self.prepare_many else self.prepare(served.values())

    def part_of(self, scored: ScoreResult, rows: slice) -> ScoreResult:
        """Returns the result that some of the rows would have had by themselves."""
        served = scored.served[rows]
        degradation = compute_degradation(self.plan.outputs, served)
        return ScoreResult(scored.predictions[rows], served, degradation, scored.classes[rows])
