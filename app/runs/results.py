"""Results of the operations on training runs. Times are RFC 3339 in UTC."""

from typing import Any, NotRequired, final

from typing_extensions import TypedDict

from tondo.training.results import TuningSummary


class StartedRun(TypedDict):
    """The id of a run that was accepted."""

    run: str


class RunState(TypedDict):
    """The phase of a run; nothing more is known if it was cancelled before it started."""

    run: str
    phase: str
    message: str


class RunCosts(TypedDict):
    """The compute time of a run, null if not recorded; ``cost`` is also null without prices."""

    cpuSeconds: float | None
    gpuSeconds: float | None
    cost: float | None


class RunCode(TypedDict, total=False):
    """The code that a run used, if recorded; ``dirty`` means that it had uncommitted changes."""

    digest: str
    commit: str
    dirty: bool


class ListedRun(RunState, RunCosts):
    """A run with its test metrics; ``seconds`` is null until it ends."""

    model: str
    by: str
    why: str
    began: str
    seconds: int | None
    version: int | None
    metric: str | None
    value: float | None
    metrics: dict[str, float | None]
    parameters: dict[str, Any]
    code: RunCode


class TrainingDetails(TypedDict, total=False):
    """Optional result fields, which depend on the completed steps and the Tondo release."""

    digest: str
    baselines: dict[str, float | None]
    champion: dict[str, float | None] | None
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
    remarks: list[str]
    inputs: str
    nothingToDo: bool


@final
class TrainingResult(TrainingDetails):
    """The result of a successful run; ``version`` is null if it used a sample or stopped early.

    With ``nothingToDo``, that version had the same inputs, and no other optional key is present.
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
    """Why a run failed; ``type`` is the name of the exception class."""

    type: str
    what: str
    hint: str


class RunTrainingSet(TypedDict):
    """The id of a run's training set, and the snapshot id of each table that it read."""

    training_set: str
    snapshots: dict[str, int]


class RunOutputs(TypedDict, total=False):
    """The parts of a run that depend on its phase, and on whether it registered a version."""

    progress: tuple[str, int, int] | None
    error: RunError
    result: TrainingResult
    search: TuningSummary
    data: RunTrainingSet
    features: dict[str, str]
    environment: dict[str, str]
    parents: tuple[int, ...]


class RunDetails(ListedRun, RunOutputs):
    """A run with its result or error; until it ends, ``progress`` is [step, done, total]."""

    folder: str
    report: str


class ResultOnlyKeys(TrainingDetails, total=False):
    """The keys that a result adds to its run; absent if the result is on another machine."""

    family: str
    toMaterialize: list[str]


class FinishedRun(RunDetails, ResultOnlyKeys):
    """A successful run, with the keys of its ``result`` repeated at the top level."""


class RunDifference(TypedDict):
    """A parameter, metric or other field that differs, with one value per run."""

    name: str
    values: list[Any]


class RunComparison(TypedDict):
    """The fields that differ between runs, and those that are equal."""

    runs: list[str]
    different: list[RunDifference]
    equal: dict[str, Any]


class PredictionCosts(TypedDict, total=False):
    """The CPU time and cost of a number of predictions; empty if they were not measured."""

    predictions: int
    cpuSeconds: float
    cost: float | None
