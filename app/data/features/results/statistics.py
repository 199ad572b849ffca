"""Result types for feature statistics. Timestamps are RFC 3339 in UTC."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class FeatureValueStatistics(TypedDict):
    """Statistics for one feature. Fields that do not apply to its type are null.

    For numbers and timestamps (UTC µs), ``edges`` and ``counts`` form a histogram. For strings and
    booleans, ``frequent`` lists the most common values with their counts. For lists and maps,
    ``items`` contains the minimum and maximum length.
    """

    feature: str
    dtype: str
    rows: int
    missing: int
    nan: int
    distinct: int | None
    minimum: float | None
    maximum: float | None
    mean: float | None
    quantiles: dict[str, float] | None
    edges: list[float] | None
    counts: list[int] | None
    frequent: list[tuple[str | bool, int]] | None
    items: NotRequired[tuple[int, int] | None]


class _Statistics(TypedDict):
    at: str
    start: str | None
    until: str | None
    rows: int
    table: str
    features: Sequence[FeatureValueStatistics]


class ComputedStatistics(_Statistics):
    """Feature statistics computed from a sample of a view's events.

    ``start`` and ``until`` are null if the sample is empty.
    """

    view: str
    fingerprint: str
    snapshot: int
    findings: NotRequired[list[FindingData]]


class LatestStatistics(_Statistics):
    """The last computed statistics; ``current`` is false if the view has changed since."""

    current: bool
