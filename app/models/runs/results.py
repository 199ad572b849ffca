"""Result types for training run operations. Timestamps are RFC 3339 in UTC."""

from typing import Any, NotRequired, TypedDict, final

from tondo.features.findings.finding import FindingData
from tondo.training.backtest.results import BacktestResult
from tondo.training.results import Curves, NaiveScore, TuningSummary


class StartedRun(TypedDict):
    """The ID of a newly submitted run."""

    run: str


class RunState(TypedDict):
    """A run's phase and status message. A run canceled before it started has only these fields."""

    run: str
    phase: str
    message: str


class RunCosts(TypedDict):
    """A run's compute time and cost.

    Fields are null if usage was not recorded. ``cost`` is also null if no prices are configured.
    """

    cpuSeconds: float | None
    gpuSeconds: float | None
    cost: float | None


class RunCode(TypedDict, total=False):
    """The code revision that a run used. ``dirty`` is true if there were uncommitted changes."""

    digest: str
    commit: str
    dirty: bool


class ListedRun(RunState, RunCosts):
    """A run summary with test metrics. ``seconds`` is null until the run finishes.

    ``better`` says whether ``higher`` or ``lower`` is better, for each of the model's own metrics.
    """

    model: str
    by: str
    why: str
    began: str
    seconds: int | None
    version: int | None
    metric: str | None
    value: float | None
    metrics: dict[str, float | None]
    better: NotRequired[dict[str, str]]
    parameters: dict[str, Any]
    code: RunCode


class TrainingDetails(TypedDict, total=False):
    """Optional result fields, which depend on the completed steps and the Tondo release."""

    digest: str
    better: dict[str, str]
    baselines: dict[str, float | None]
    champion: dict[str, float | None] | None
    popularity: dict[str, float | None]
    naive: NaiveScore
    notes: list[str]
    notCompared: str
    promotable: bool
    held: str
    promoted: bool
    leftOut: list[str]
    trainingSeconds: float
    page: str
    plot: str
    noPlot: str
    cached: list[str]
    findings: list[FindingData]
    inputs: str
    nothingToDo: bool
    backtest: BacktestResult


@final
class TrainingResult(TrainingDetails):
    """The result of a successful training run.

    ``version`` is null if the run used a sample or stopped early. If ``nothingToDo`` is true,
    ``version`` is an existing version with identical inputs, and other optional keys are omitted.
    """

    run: str
    family: str
    version: int | None
    why: str
    toMaterialize: NotRequired[list[str]]
    metric: NotRequired[str]
    value: NotRequired[float | None]
    metrics: NotRequired[dict[str, float | None]]
    parameters: NotRequired[dict[str, Any]]
    report: NotRequired[str]


class RunError(TypedDict):
    """A failed run's error. ``type`` is the exception class name."""

    type: str
    what: str
    hint: str


class RunTrainingSet(TypedDict):
    """A run's training set ID and the snapshot ID of each input table."""

    training_set: str
    snapshots: dict[str, int]


class RunOutputs(TypedDict, total=False):
    """Optional run fields, which depend on the phase and whether a version was registered."""

    progress: tuple[str, int, int] | None
    error: RunError
    result: TrainingResult
    search: TuningSummary
    curves: Curves
    data: RunTrainingSet
    features: dict[str, str]
    environment: dict[str, str]
    parents: tuple[int, ...]


class RunDetails(ListedRun, RunOutputs):
    """A run's full details. While the run is active, ``progress`` is [step, done, total]."""

    folder: str
    report: str


class ResultOnlyKeys(TrainingDetails, total=False):
    """Result fields merged into a finished run. Omitted if the result is on another machine."""

    family: str
    toMaterialize: list[str]


class FinishedRun(RunDetails, ResultOnlyKeys):
    """A successful run, with the keys of its ``result`` repeated at the top level."""


class RunDifference(TypedDict):
    """A parameter, metric or other field that differs between runs, with one value per run."""

    name: str
    values: list[Any]


class RunComparison(TypedDict):
    """A comparison of runs, split into differing and equal fields."""

    runs: list[str]
    different: list[RunDifference]
    equal: dict[str, Any]


class PredictionCosts(TypedDict, total=False):
    """The CPU time and cost for a given number of predictions. Empty if not profiled."""

    predictions: int
    cpuSeconds: float
    cost: float | None
