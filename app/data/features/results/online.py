"""Results of materializing features and reading them online."""

from typing import Any, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData
from tondo.serving.results import PredictionDegradation, ServedProvenance


class MaterializedVersion(TypedDict):
    """A view's new online version, built from the rows available before ``cut`` (UTC µs).

    ``keys`` is the number of entities. ``earlierThan`` is set to the previous version if that
    version had a later cutoff. ``leftOut`` is the number of batch rows that were omitted because
    they became available after the cutoff.

    An incremental load sets ``updatedKeys``, the number of entities with new events.
    ``fullLoadReason`` explains why an existing version could not be updated incrementally.
    """

    view: str
    version: int
    cut: int
    keys: int
    findings: NotRequired[list[FindingData]]
    earlierThan: NotRequired[int]
    leftOut: NotRequired[int]
    updatedKeys: NotRequired[int]
    fullLoadReason: NotRequired[str]


class MaterializeResult(MaterializedVersion):
    """A view's new online version. ``kept`` lists versions of older definitions still in use."""

    kept: NotRequired[list[MaterializedVersion]]


class OutageSnapshot(TypedDict):
    """A fallback copy of a view's features for online store outages.

    ``keys`` is the number of entities, and ``cut`` is the cutoff time in UTC µs.
    """

    view: str
    cut: int
    keys: int


class OfflineRead(TypedDict):
    """The table snapshots used to compute values that are too old for the online store."""

    snapshots: dict[str, int]


class OnlineValues(TypedDict):
    """One entity's feature values and states, keyed by column name.

    ``provenance`` and ``offline`` are only included if the request set ``explain``, and
    ``degradation`` if a value is stale or was replaced. For a frame, ``get`` returns ``rows``.
    """

    values: dict[str, Any]
    states: dict[str, str]
    degradation: NotRequired[PredictionDegradation]
    provenance: NotRequired[dict[str, ServedProvenance]]
    offline: NotRequired[OfflineRead]
    rows: NotRequired[list[OnlineValues]]
    findings: NotRequired[list[FindingData]]


class OnlineRows(TypedDict):
    """The online feature values of several rows, in request order."""

    rows: list[OnlineValues]
    findings: NotRequired[list[FindingData]]
