"""Results of materializing features and reading them online."""

from typing import Any, NotRequired

from typing_extensions import TypedDict

from tondo.serving.results import ServedProvenance


class MaterializedVersion(TypedDict):
    """A new online version of a view, with the rows available before ``cut`` (UTC µs).

    ``keys`` counts entities. ``earlierThan`` is the previous version if that had a later cut, and
    ``leftOut`` counts the rows from files that became available after the cut.
    """

    view: str
    version: int
    cut: int
    keys: int
    remarks: NotRequired[list[str]]
    earlierThan: NotRequired[int]
    leftOut: NotRequired[int]


class MaterializeResult(MaterializedVersion):
    """A view's new online version. ``kept`` lists versions of older definitions still in use."""

    kept: NotRequired[list[MaterializedVersion]]


class OutageSnapshot(TypedDict):
    """A fallback copy of a view's features for ``keys`` entities, as of ``cut`` (UTC µs)."""

    view: str
    cut: int
    keys: int


class OfflineRead(TypedDict):
    """The table snapshots used to compute values that are too old for the online store."""

    snapshots: dict[str, int]


class OnlineValues(TypedDict):
    """The features of one entity, by column; ``provenance`` and ``offline`` need ``explain``."""

    values: dict[str, Any]
    states: dict[str, str]
    provenance: NotRequired[dict[str, ServedProvenance]]
    offline: NotRequired[OfflineRead]
    remarks: NotRequired[list[str]]
