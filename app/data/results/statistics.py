"""Result types for feature statistics. Timestamps are RFC 3339 in UTC."""

from collections.abc import Sequence
from typing import NotRequired

from typing_extensions import TypedDict


class FeatureValueStatistics(TypedDict):
    """One feature's statistics. Fields that do not apply to its type are null.

    Numbers and times (UTC µs) have a histogram of ``counts`` between ``edges``. Strings and
    booleans have their most ``frequent`` values with counts. For lists and maps, ``items`` is the
    minimum and maximum length.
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


class LatestStatistics(_Statistics):
    """The last computed statistics; ``current`` is false if the view has changed since."""

    current: bool
