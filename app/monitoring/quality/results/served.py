"""Result types for logged predictions and feature consistency checks."""

from typing import Any, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class ConsistencyGap(TypedDict):
    """Percentiles of online feature lag in µs. Values are null if unknown."""

    p50: float | None
    p99: float | None
    max: float | None


class ColumnConsistency(TypedDict):
    """Online/offline consistency of one feature. ``smape`` is the mean relative difference."""

    column: str
    values: int
    both_null: int
    served_null: int
    recomputed_null: int
    different: int
    smape: float | None
    differences_at_q: int


class ConsistencyCheck(TypedDict):
    """A feature service's served values compared with an offline recomputation.

    ``mismatches`` counts differences when recomputing from only the events that had reached the
    online store, and should be 0. ``differences_at_q`` counts differences when recomputing from all
    events up to the request time, so it includes ingestion lag. If ``rows`` is a random sample,
    ``sampled_from`` is the number of predictions that it was drawn from. ``left_out`` counts the
    values that could not be compared, and ``remarks`` says why. ``remarks`` also names the Python
    functions that seem to cause mismatches. ``unchecked`` lists the columns whose function could
    not run.
    """

    service: str
    rows: int
    sampled_from: NotRequired[int]
    log_rows: int
    values: int
    mismatches: int
    differences_at_q: int
    gap: ConsistencyGap
    columns: list[ColumnConsistency]
    left_out: NotRequired[int]
    unchecked: NotRequired[list[str]]
    findings: NotRequired[list[FindingData]]


class RecordedConsistencyCheck(TypedDict):
    """The time (UTC µs) and totals of a service's latest consistency check."""

    at: int
    values: int
    mismatches: int
    causes: NotRequired[list[str]]
    unchecked: NotRequired[list[str]]


class RecomputedFeature(TypedDict):
    """A feature's offline value, if it was requested."""

    recomputed: NotRequired[Any]
    same: NotRequired[bool | None]


class LoggedFeature(RecomputedFeature):
    """A served feature value. ``same`` is null if an offline comparison is no longer possible."""

    feature: str
    value: Any
    state: str
    substitute: str


class _LoggedRequest(TypedDict):
    request: str
    at: str
    model: str
    entities: dict[str, Any]
    degradation: int
    latencyMs: float


class LoggedPrediction(_LoggedRequest):
    """A row of the prediction log; ``degradation`` ranges from 0 (none) to 4 (fallback).

    A prediction of several classes, targets or quantiles is a list of name and value pairs.
    """

    prediction: float | list[float | None] | list[tuple[str, float | None]] | None


class PredictionRecord(_LoggedRequest):
    """A logged request, with the model that served it and the features that it read."""

    service: str
    arm: str
    caller: str | None
    fields: dict[str, Any]
    features: list[LoggedFeature]
