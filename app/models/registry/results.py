"""Result types for model version operations.

String timestamps are RFC 3339 in UTC, and integer timestamps are UTC µs. A string ``version`` has
the form ``FAMILY:VERSION``.
"""

from typing import Any, NotRequired, TypedDict, final

from tondo.app.models.runs import PredictionCosts, TrainingResult
from tondo.features.findings.finding import FindingData
from tondo.training.results import ModelAnswer, ModelInputs, ModelOrigin


class ListedModel(TypedDict):
    """A model version summary. ``primary`` is the primary test metric, or null if undefined."""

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
    """A metric for a data split or segment. ``value`` is null if the metric is undefined."""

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
    """The code, data and libraries that produced a version, with parent version numbers."""

    parents: list[int]


class ModelSources(_Provenance):
    """The code, data and libraries that produced a version.

    Each entry in ``parents`` has the form ``FAMILY:VERSION``.
    """

    parents: list[str]


class ModelLineage(TypedDict):
    """A version's inputs and the versions derived from it."""

    version: str
    madeFrom: ModelSources
    parentOf: list[str]


class ModelRecord(ListedModel):
    """A version's full metadata in the model registry."""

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
    """A version's custom Python class. ``why`` is the reason it could not be converted."""

    registeredBy: str


class ModelSkew(TypedDict):
    """The features that differ between a version's training and every request, and why."""

    features: list[str]
    reason: str


class ModelExtras(TypedDict, total=False):
    """Optional details from a version's package, evaluation and input tables."""

    trainingFindings: list[FindingData]
    changedTables: list[str]
    skew: ModelSkew
    answer: ModelAnswer
    parts: list[str]
    code: ModelCode


class ModelDetails(ModelRecord, ModelExtras):
    """The full details of a model version.

    Integer timestamps are UTC µs. ``answer`` is omitted if the package cannot be read.
    """

    costs: PredictionCosts


class ComparedModelMetric(TypedDict):
    """One metric compared across two versions. ``difference`` is ``second - first``.

    Only ``tondo models compare`` adds ``low`` and ``high``, the primary metric's 95% interval.
    """

    metric: str
    first: float | None
    second: float | None
    difference: float | None
    low: NotRequired[float]
    high: NotRequired[float]


class ModelDifference(TypedDict):
    """A paired comparison of two versions on the same test rows.

    ``low`` and ``high`` bound the 95% confidence interval of ``second - first``.
    """

    metric: str
    rows: int
    first: float
    second: float
    difference: float
    low: float
    high: float
    mayBeChance: bool


class ModelLabels(TypedDict):
    """A model version's complete set of labels after an update."""

    version: str
    labels: dict[str, str]


@final
class ListedAliasMove(TypedDict):
    """An entry in a family's alias history.

    ``previous`` is null if the alias was created, and ``to`` is null if it was removed.
    """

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
    """The result of a promotion.

    ``at`` is in UTC µs. ``nothingToDo`` is true if the alias already pointed to the version.
    ``why`` says why it passed its check.
    """

    family: str
    alias: str
    to: int
    previous: NotRequired[int | None]
    at: NotRequired[int]
    actor: NotRequired[str]
    reason: NotRequired[str]
    why: NotRequired[str]
    findings: NotRequired[list[FindingData]]
    nothingToDo: NotRequired[bool]


class ModelPruningCandidate(TypedDict):
    """A version old enough to prune. ``keptFor`` is the reason to retain it, if any."""

    version: str
    createdAt: str
    bytes: int
    keptFor: str


class ModelPruningResult(TypedDict):
    """The number and total size of the packages selected for pruning.

    ``freed`` is the number of bytes deleted. It is omitted in a dry run.
    """

    versions: list[ModelPruningCandidate]
    packages: int
    bytes: int
    freed: NotRequired[int]


class RebuiltModel(TypedDict):
    """The result of a rebuild. ``restored`` is true if a missing package was restored."""

    version: str
    digest: str
    restored: bool


class CompressionVariant(TypedDict):
    """The evaluation result for a compressed model variant.

    ``loss`` is the drop in the metric relative to the original model. CPU time is in µs per row.
    """

    variant: str
    value: float | None
    loss: float | None
    columns: int
    without: list[str]
    rowUs: float
    batchRowUs: float
    bytes: int


class CompressionResult(TypedDict):
    """The result of compressing a model version.

    ``variants`` lists the original first. ``registered`` is null if no version was registered.
    """

    model: str
    metric: str
    maxLoss: float
    variants: list[CompressionVariant]
    notMade: dict[str, str]
    picked: str
    why: str
    registered: TrainingResult | None


class ExportedView(TypedDict):
    """A view in an exported file. ``asOf`` is the time up to which it has all events.

    ``keys`` lists the columns by which its entities were chosen, and is empty if it has them all.
    """

    view: str
    entities: int
    asOf: str
    keys: list[str]


class ExportedModel(TypedDict):
    """The result of an export. ``key`` is the public key that importers must trust."""

    version: str
    file: str
    bytes: int
    key: str
    features: NotRequired[list[ExportedView]]
    findings: NotRequired[list[FindingData]]


class ImportedModel(TypedDict):
    """The model version created by importing a Tondo export, and the result of its check."""

    version: str
    digest: str
    origin: ModelOrigin
    promotable: bool
    why: str
    promoted: bool
    findings: NotRequired[list[FindingData]]
