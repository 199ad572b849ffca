"""Result types for the comparison of served predictions (before) with a candidate's (after)."""

from typing import Any, Literal, NotRequired, TypedDict

OutcomeResult = Literal["better", "worse", "same", "unclear"]


class ReplaySizeBin(TypedDict):
    """The changes with a size in [low, high); ``down`` of them lowered the prediction."""

    low: float
    high: float | None
    rows: int
    down: int


class ReplaySizes(TypedDict):
    """The sizes of the changes, over the changed rows that have both predictions.

    ``measure`` says how a size is defined. ``up``, ``down`` and ``mean_shift``, the mean signed
    change, are null unless a prediction is a single number.
    """

    measure: str
    up: int | None
    down: int | None
    mean_shift: float | None
    mean: float
    max: float
    bins: list[ReplaySizeBin]


class ReplayTransition(TypedDict):
    """The number of decisions that changed in one way. ``before`` is empty for rankings."""

    before: str
    after: str
    count: int


class ReplayDecisions(TypedDict):
    """The changed decisions. ``rule`` defines a decision, and ``unit`` is what is counted."""

    rule: str
    threshold: float | None
    unit: Literal["row", "request"]
    compared: int
    changed: int
    transitions: list[ReplayTransition]


class ReplayFeature(TypedDict):
    """A feature that only one side reads in ``rows`` rows, or whose value differs in them."""

    feature: str
    status: Literal["changed", "added", "removed"]
    rows: int
    became_null: int
    became_known: int


class ReplayMetric(TypedDict):
    """A metric on known outcomes. ``difference`` is after minus before.

    ``low`` and ``high`` are its 95% confidence interval, or null if there are too few outcomes.
    """

    metric: str
    before: float
    after: float
    difference: float
    low: float | None
    high: float | None
    result: OutcomeResult


class ReplayOutcomes(TypedDict):
    """The quality of both sides on the same ``rows`` rows.

    ``trained_on`` more rows have an outcome, but were excluded because the candidate was trained
    on them. The first metric decides ``result``, which is "unknown" without metrics. Intervals
    allow for dependence between rows with the same value in any one of ``entities``.
    """

    rows: int
    trained_on: int
    result: Literal["better", "worse", "same", "unclear", "unknown"]
    entities: list[str]
    metrics: list[ReplayMetric]


class _ChangeCounts(TypedDict):
    rows: int
    changed: int
    decisions: int  # for a ranking, the rows that entered, left or moved within the top items


class ReplaySegment(_ChangeCounts):
    """The changes among the rows with one value, or one range of values, in a column."""

    column: str
    value: str
    name: str  # such as "city = Paris" or "10 ≤ amount < 25"
    is_identifying: bool  # a key, one of many values, or a few rows; Markdown hides the value


class ReplaySegmentQuality(ReplaySegment):
    """A segment, with the mean loss on its ``outcomes`` known outcomes."""

    outcomes: int
    loss: ReplayMetric | None


class ReplayPeriod(_ChangeCounts):
    """The changes in the period that begins at ``start``."""

    start: str


class ReplayFeatureEffect(TypedDict):
    """A feature's value and its contribution to one prediction, before and after."""

    feature: str
    status: Literal["same", "changed", "added", "removed", "computed"]
    before: Any
    after: Any
    contribution_before: float | None
    contribution_after: float | None


class ReplayChangedRow(TypedDict):
    """One of the largest changes, with its features ordered by their effect on the change.

    ``output`` names the class, target, quantile or embedding component that changed most, which
    ``before``, ``after`` and the contributions refer to. On each side, the base value and the
    contributions add up to the prediction in that side's unit; "" is the prediction's own unit.
    """

    request: str
    at: str
    fields: dict[str, Any]
    output: str
    before: float
    after: float
    size: float
    decision_before: str | None
    decision_after: str | None
    base_before: float | None
    base_after: float | None
    unit_before: str
    unit_after: str
    features: list[ReplayFeatureEffect]
    note: str


class ReplayOutput(TypedDict):
    """The changes of one output: the rows that changed, and the largest difference."""

    name: str
    changed: int
    max: float
    outcomes: ReplayOutcomes


class ReplayComparison(TypedDict):
    """The differences between served predictions and a candidate's. All counts are exact.

    ``changed`` includes the rows that only the candidate predicts (``appeared``) and those that
    only it cannot (``failed``). ``unanswered`` rows have no prediction on either side.
    ``hotspots`` are the segments in which changes concentrate. ``period`` is in µs.
    With outputs of different kinds, a row changes if any of them does. Sizes, decisions and
    outcomes are those of the first output, and the rest are in ``other_outputs``.
    """

    kind: str
    rows: int
    changed: int
    appeared: int
    failed: int
    unanswered: int
    tolerance: float
    sizes: ReplaySizes | None
    decisions: ReplayDecisions | None
    features: list[ReplayFeature]
    hotspots: list[ReplaySegment]
    segments: list[ReplaySegmentQuality]
    period: int
    periods: list[ReplayPeriod]
    outcomes: ReplayOutcomes
    other_outputs: NotRequired[list[ReplayOutput]]
    largest: list[ReplayChangedRow]
    notes: list[str]
