"""Results of the operations on model versions.

Times are RFC 3339 in UTC if they are strings, and UTC µs if they are integers. A ``version`` that
is a string has the form ``FAMILY:VERSION``.
"""

from typing import Any, NotRequired, final

from typing_extensions import TypedDict

from tondo.app.runs.results import PredictionCosts, TrainingResult
from tondo.training.results import ModelAnswer, ModelInputs, ModelOrigin


class ListedModel(TypedDict):
    """A model version; ``primary`` is its primary test metric, null if that is undefined."""

    family: str
    version: int
    aliases: list[str]
    primaryMetric: str
    primary: float | None
    framework: str
    digest: str
    owner: str
    createdAt: str
    labels: dict[str, str]
    prunedAt: str | None


class ModelSearchHit(ListedModel):
    """A version that matches a search, with its test metrics and hyperparameters."""

    metrics: dict[str, float | None]
    parameters: dict[str, Any]


class ModelMetric(TypedDict):
    """A metric on a split, or on one segment of it; ``value`` is null if it is undefined."""

    name: str
    value: float | None
    split: str
    segment: str


class _Provenance(TypedDict):
    run_id: str
    code_digest: str
    commit: str
    dirty: bool
    parameters: dict[str, Any]
    training_set: str
    snapshots: dict[str, int]
    features: dict[str, str]
    environment: dict[str, str]
    origin: ModelOrigin


class ModelProvenance(_Provenance):
    """The code, data and libraries behind a version; ``parents`` are version numbers."""

    parents: list[int]


class ModelSources(_Provenance):
    """The code, data and libraries behind a version; ``parents`` are ``FAMILY:VERSION``."""

    parents: list[str]


class ModelLineage(TypedDict):
    """A version's inputs and the versions derived from it."""

    version: str
    madeFrom: ModelSources
    parentOf: list[str]


class ModelRecord(ListedModel):
    """Everything that the registry stores about a version."""

    service: str
    metrics: list[ModelMetric]
    primary_metric: str
    lineage: ModelProvenance
    runtime: str
    inputs: ModelInputs
    profile: dict[str, float]
    description: str
    expires_at: int | None
    created_at: int
    evaluation: str
    pruned_at: int | None


# "class" is a keyword, so this one needs the functional syntax.
ModelClass = TypedDict(
    "ModelClass", {"class": str, "requirements": list[str], "why": str}, total=False
)


class ModelCode(ModelClass, TypedDict):
    """The Python class that a version runs; ``why`` says why it could not be converted."""

    registeredBy: str


class ModelExtras(TypedDict, total=False):
    """Optional details from a version's package, evaluation and input tables."""

    trainingRemarks: list[str]
    changedTables: list[str]
    answer: ModelAnswer
    parts: list[str]
    code: ModelCode


class ModelDetails(ModelRecord, ModelExtras):
    """A version in full; integer times are UTC µs, and ``answer`` needs a readable package."""

    costs: PredictionCosts


class ComparedModelMetric(TypedDict):
    """A recorded metric of two versions; ``difference`` is the second minus the first.

    Only ``tondo models compare`` adds ``low`` and ``high``, the primary metric's 95% interval.
    """

    metric: str
    first: float | None
    second: float | None
    difference: float | None
    low: NotRequired[float]
    high: NotRequired[float]


class ModelDifference(TypedDict):
    """A metric of two versions on the same rows, with the 95% interval of second minus first."""

    metric: str
    rows: int
    first: float
    second: float
    difference: float
    low: float
    high: float
    mayBeChance: bool


class ModelLabels(TypedDict):
    """All labels of a version after a change."""

    version: str
    labels: dict[str, str]


@final
class ListedAliasMove(TypedDict):
    """A move of an alias; ``previous`` is null if it was created, and ``to`` if it was removed."""

    at: str
    alias: str
    to: int | None
    previous: int | None
    actor: str
    reason: str


@final
class AliasAtTime(TypedDict):
    """The version that an alias pointed to at a given time."""

    alias: str
    version: int
    at: str


class ModelPromotion(TypedDict):
    """An alias that was moved ``at`` a time in UTC µs, or ``nothingToDo`` if it was already set."""

    family: str
    alias: str
    to: int
    previous: NotRequired[int | None]
    at: NotRequired[int]
    actor: NotRequired[str]
    reason: NotRequired[str]
    remarks: NotRequired[list[str]]
    nothingToDo: NotRequired[bool]


class ModelPruningCandidate(TypedDict):
    """An old version; its package is deleted unless ``keptFor`` gives a reason to keep it."""

    version: str
    createdAt: str
    bytes: int
    keptFor: str


class ModelPruningResult(TypedDict):
    """The number and size of packages to delete; ``freed`` (bytes) is absent in a dry run."""

    versions: list[ModelPruningCandidate]
    packages: int
    bytes: int
    freed: NotRequired[int]


class BatchPredictionResult(TypedDict):
    """The output location, model version and table snapshots of a batch prediction."""

    out: str
    rows: int
    family: str
    version: int
    digest: str
    run: str
    snapshots: dict[str, int]
    remarks: list[str]


class RebuiltModel(TypedDict):
    """A version that was reproduced; ``restored`` means that its package had been missing."""

    version: str
    digest: str
    restored: bool


class CompressionVariant(TypedDict):
    """A variant's metric, its ``loss`` against the original, and its CPU time per row in µs."""

    variant: str
    value: float | None
    loss: float | None
    columns: int
    without: list[str]
    rowUs: float
    batchRowUs: float
    bytes: int


class CompressionResult(TypedDict):
    """The variants of a version, original first; ``registered`` is null without a new version."""

    model: str
    metric: str
    maxLoss: float
    variants: list[CompressionVariant]
    notMade: dict[str, str]
    picked: str
    why: str
    registered: TrainingResult | None


class ExportedModel(TypedDict):
    """The signed file of a version; ``key`` is the public key that importers must trust."""

    version: str
    file: str
    bytes: int
    key: str


class ImportedModel(TypedDict):
    """The version that an exported file was registered as."""

    version: str
    digest: str
    origin: ModelOrigin
