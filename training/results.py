"""JSON data that training produces and the control API returns unchanged."""

from typing import Any, NotRequired, TypedDict


class ModelAnswer(TypedDict):
    """A model's output type, with its output names or embedding width."""

    kind: str
    names: NotRequired[list[str]]
    width: NotRequired[int]
    kinds: NotRequired[list[str]]  # of each output, if one is a probability


class ModelRefit(TypedDict):
    """A refit on all ``rows``. The version's metrics are those of the model in ``metrics_of``.

    ``held_out_until`` is that model's training cutoff in UTC µs, if it is not ``validate_until``.
    """

    rows: int
    metrics_of: str
    held_out_until: NotRequired[int]


class Population(TypedDict):
    """The entities that get rows at regular times; ``schedule`` has the spine's options, in µs."""

    source: str
    table: str
    label_source: str
    label_table: str
    keys: list[str]
    time: str
    schedule: dict[str, Any]
    where: Any
    on_grid: NotRequired[bool]


class ForecastSeries(TypedDict):
    """A forecast's stored ``Horizon``, and its ``table`` with the columns of its ``labels``.

    ``idle_steps`` is the longest run of periods in which no series had a training row.
    """

    horizon: dict[str, Any]
    table: str
    labels: list[str]
    idle_steps: int


class InheritedRows(TypedDict):
    """Rows that a model's ancestors have learned; ``fitted`` is false if they only validated one.

    They are those before ``until`` (UTC µs) whose ``by`` columns hash into the first ``buckets`` of
    a random split with this ``seed``. A missing key sets no limit.
    """

    fitted: bool
    until: NotRequired[int]
    by: NotRequired[list[str]]
    buckets: NotRequired[int]
    seed: NotRequired[int]


class ModelInputs(TypedDict, total=False):
    """The keys, request fields and features that a model reads; ``learned_until`` is UTC µs."""

    entities: dict[str, str]
    request: dict[str, str]
    features: list[str]
    label: str
    left_out: list[str]
    learned_until: int
    refit: ModelRefit
    inherited: list[InheritedRows]  # what the tested model knows from its warm starts
    population: Population
    forecast: ForecastSeries
    definition: dict[str, str]
    described: dict[str, Any]  # the definition as a ModelFamily stores it, before any --set
    bundle: str  # the digest of the applied code, if the version was trained from that
    item: str  # the key of the items, if the model has candidates
    towers: str  # the two-tower version that finds them
    better: dict[str, str]  # "higher" or "lower" for each of the model's own metrics
    weight: str  # the expression of the rows' weights


class ModelOrigin(TypedDict, total=False):
    """The source of a version imported from another installation; empty for local versions."""

    version: str
    key: str
    parents: list[str]
    held: str
    imported_by: str
    origin: ModelOrigin


class TuningTrial(TypedDict):
    """A trial with its validation metric; ``noise`` is the standard error, null if not measured."""

    trial: int
    state: str
    value: float | None
    noise: float | None
    rounds: int
    seconds: float
    parameters: dict[str, Any]
    reason: str


class TuningSummary(TypedDict):
    """A search's trials, best first. ``alike`` lists trials statistically tied with the best."""

    metric: str
    best: int
    alike: list[int]
    seconds: float
    trials: list[TuningTrial]
    noPlot: NotRequired[str]


Curves = dict[str, list[tuple[float, float | None]]]
"""The (step, value) pairs of each curve in ascending order. An undefined value is null."""


class NaiveScore(TypedDict):
    """The best naive rule, as a noun phrase, and its primary metric on the test rows."""

    rule: str
    value: float


class PartitionResult(TypedDict):
    """The ``model`` of one value, ``own`` or ``global``, and the ``reason`` for the latter.

    ``value`` is null for all that are rare, new or missing. The scores are the primary metric.
    ``test`` is that of the model which serves the value.
    """

    value: str | None
    model: str
    reason: str
    train_rows: int
    test_rows: int
    validation_own: float | None
    validation_global: float | None
    test: float | None
    test_global: float | None


class PartitionResults(TypedDict):
    """The partitions of a model, and the primary metric on all test rows with and without them."""

    by: str
    column: str  # the key, field or output that ``by`` names
    test: float | None
    test_global: float | None
    parts: list[PartitionResult]
