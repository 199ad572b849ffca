"""Results of point-in-time joins, and training sets. Times are RFC 3339 in UTC."""

from typing import Literal, NotRequired

from typing_extensions import TypedDict


class JoinSummary(TypedDict):
    """A finished join, with the snapshot of each table; ``asOf`` is null for the latest data."""

    out: str
    rows: int
    features: int
    seconds: float
    snapshots: dict[str, int]
    asOf: str | None
    remarks: list[str]


class SplitByEntity(TypedDict):
    """The rows whose ``columns`` hash into the buckets ``[first, end)`` out of 1,000."""

    columns: list[str]
    first: int
    end: int
    seed: NotRequired[int]


SplitByTime = TypedDict("SplitByTime", {"from": str | None, "until": str | None})
SplitByTime.__doc__ = "The rows in the period ``[from, until)``; null leaves that end open."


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


class CreatedTrainingSet(TrainingSetRecord):
    """A new training set, with remarks on possible problems in its data."""

    remarks: list[str]


RebuildAnswer = Literal["bit-equal", "erased", "gone", "different"]


class RebuiltTrainingSet(TypedDict):
    """The result of a rebuild. ``gone`` means that a table or snapshot is missing."""

    id: str
    answer: RebuildAnswer
    why: str
