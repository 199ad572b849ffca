"""A prediction's inputs and response. Times are RFC 3339 in UTC unless stated otherwise."""

from typing import Any, NotRequired, TypedDict

PredictedValue = float | dict[str, float | None] | list[float | None] | None
"""A number, a number for each class, target or quantile, or an embedding."""


class AnsweringModel(TypedDict):
    """The model that made a prediction. ``version`` is 0 for a chain or a fallback constant."""

    family: str
    version: int
    arm: str


class PredictionDegradation(TypedDict):
    """A response's degradation, from level 0 (none) to 4 (a fallback was used)."""

    level: int
    features: dict[str, str]
    snapshot: NotRequired[str]
    fallback: NotRequired[str]
    reason: NotRequired[str]


class ServedPosition(TypedDict):
    """A view's read position: its version, cutoff time (UTC µs) and stream offsets."""

    version: int
    cut: int
    offsets: list[int]


class ServedProvenance(TypedDict):
    """A feature value's origin. ``tier`` is the cache or store, or null if none was read."""

    value: Any
    state: str
    substitute: str
    at: str
    position: ServedPosition | None
    tier: str | None
    age_s: float | None


class PredictionResponse(TypedDict):
    """One prediction per row, with ``provenance`` if it was requested and ``parts`` for a chain.

    A forecast has the time at which it was ``made_at``, and each row's time in ``forecast_times``.
    For a request with ``k``, the rows are the ``items``, best first. A frame is sent to a platform
    as several requests, so each row has its own entry in ``request_ids`` and ``versions``.
    """

    items: NotRequired[list[Any]]
    predictions: list[PredictedValue]
    model: AnsweringModel
    degradation: PredictionDegradation
    request_id: str
    predicted_classes: NotRequired[list[str | None]]
    made_at: NotRequired[str]
    forecast_times: NotRequired[list[str | None]]
    provenance: NotRequired[list[dict[str, ServedProvenance]]]
    parts: NotRequired[dict[str, AnsweringModel]]
    request_ids: NotRequired[list[str]]
    versions: NotRequired[list[int]]


class RequestInputs(TypedDict):
    """The input schema that a client uses to convert a frame to request rows.

    ``entities`` and ``request`` map names to types, where "" is any type. ``timeColumn`` is that of
    the training rows. ``storedFeatures`` are those that are current at ``now`` (UTC µs).
    """

    entities: dict[str, str]
    request: dict[str, str]
    optional: list[str]
    timeColumn: str
    isForecast: bool
    forecastGrid: dict[str, Any] | None
    storedFeatures: list[str]
    now: int
