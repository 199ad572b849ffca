"""The evaluation page's data, as stored with a model version.

The page must also be able to render data written by earlier releases.
"""

from typing import Any, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData
from tondo.training.results import ModelAnswer, NaiveScore, PartitionResults


class ConfusionMatrix(TypedDict):
    """A confusion matrix for the test set: rows are actual classes, columns are predicted."""

    names: list[str]
    rows: list[list[int]]


class ErrorHistogram(TypedDict):
    """A histogram of predicted minus actual values, with one more edge than counts."""

    edges: list[float]
    counts: list[int]


class TargetErrors(TypedDict):
    """The errors of a regression target; each group is [mean prediction, mean label, rows]."""

    name: str
    groups: list[list[float]]
    histogram: ErrorHistogram
    mean: float
    quantiles: list[float]


class TargetProbabilities(TypedDict):
    """The ``calibration`` and ``points`` of one probability among several outputs."""

    name: str
    calibration: list[list[float]]
    points: list[list[Any]]


class QuantileInterval(TypedDict):
    """The coverage and mean width of the outermost quantiles, and how often quantiles cross."""

    names: list[str]
    share: float
    width: float
    crossed: float


class AnswerSections(TypedDict, total=False):
    """The page sections that depend on the model's output type."""

    calibration: list[list[float]]  # predicted probability, observed rate, rows
    points: list[list[Any]]  # threshold (None for never), hits, false alarms
    confusion: ConfusionMatrix
    errors: list[TargetErrors]
    probabilities: list[TargetProbabilities]
    coverage: list[list[float]]  # quantile level, fraction of labels below it
    between: QuantileInterval
    places: list[list[float]]  # rank, mean label, mean label in the best order


class SegmentSize(TypedDict):
    """The number of test rows in a segment, and the margin of error of its primary metric."""

    rows: int
    margin: float | None


class FeatureImportance(TypedDict):
    """A feature's gain, permutation and SHAP importance. Unavailable values are None."""

    name: str
    gain: float | None
    permutation: float | None
    shap: float | None
    direction: str


class PageMeasurements(AnswerSections):
    """Measurements that only the evaluation page uses.

    ``rows``, ``periods`` and ``margins`` are keyed by split name.
    """

    rows: dict[str, int]
    periods: dict[str, list[str | None]]
    margins: dict[str, dict[str, float | None]]
    segments: dict[str, SegmentSize]
    features: list[FeatureImportance]
    resampled: NotRequired[list[str]]  # the key of the entities that intervals resample
    unit: str
    findings: list[FindingData]


class RowLayout(TypedDict):
    """The time and group columns and the splits, to find the test rows without the model's code."""

    time: str
    group: str
    group_columns: NotRequired[list[str]]
    splits: dict[str, Any]


class PageNumbers(PageMeasurements):
    """The complete data for rendering an evaluation page."""

    format: int
    answer: ModelAnswer
    metric: str
    rising: list[str]
    promote: bool
    why: str
    metrics: list[tuple[str, str, str, float | None]]  # name, split, segment, value
    champion: dict[str, float | None] | None
    baselines: dict[str, dict[str, float | None]]
    curve: dict[str, list[float | None]]
    best_round: int
    popularity: NotRequired[dict[str, float | None]]
    notes: NotRequired[list[str]]
    naive: NotRequired[NaiveScore | None]
    layout: NotRequired[RowLayout]
    partitions: NotRequired[PartitionResults | None]
