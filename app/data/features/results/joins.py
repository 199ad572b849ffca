"""Result types for joins and training sets. Timestamps are RFC 3339 in UTC."""

from typing import Literal, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class JoinSummary(TypedDict):
    """A summary of a completed join.

    ``snapshots`` maps each table to the snapshot that was read. ``asOf`` is null if the join used
    the latest data.
    """

    out: str
    rows: int
    features: int
    seconds: float
    snapshots: dict[str, int]
    asOf: str | None
    findings: list[FindingData]


class SplitByEntity(TypedDict):
    """A split that assigns rows by hashing ``columns`` into 1,000 buckets.

    Selects the rows whose bucket is in ``[first, end)``.
    """

    columns: list[str]
    first: int
    end: int
    seed: NotRequired[int]


SplitByTime = TypedDict("SplitByTime", {"from": str | None, "until": str | None})
SplitByTime.__doc__ = "A time split: selects rows in ``[from, until)``. Null means unbounded."


class TrainingSetRecord(TypedDict):
    """A training set's metadata. ``data`` and ``spine`` are paths on the platform."""

    id: str
    service: str
    fingerprint: str
    rows: int
    createdAt: str
    erased: bool
    timeColumn: str
    inclusive: bool
    splits: dict[str, SplitByEntity | SplitByTime]
    snapshots: dict[str, int]
    digest: str
    data: str
    spine: str
    tzdata: NotRequired[str]
    derivedFrom: NotRequired[dict[str, list[str]]]


class CreatedTrainingSet(TrainingSetRecord):
    """A new training set's metadata, with any data quality warnings in ``remarks``."""

    findings: list[FindingData]


RebuildOutcome = Literal["bit-equal", "erased", "gone", "different"]


class RebuiltTrainingSet(TypedDict):
    """The result of rebuilding a training set. ``gone`` means an input no longer exists."""

    id: str
    answer: RebuildOutcome
    why: str
