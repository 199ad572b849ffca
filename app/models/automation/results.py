"""Result types for schedule operations. Timestamps are RFC 3339 in UTC."""

from typing import Literal, TypedDict


class ScheduleBackfillRun(TypedDict):
    """One run of a backfill; ``version`` is null if the run failed."""

    until: str
    run: str
    version: int | None
    why: str


class ScheduleBackfillResult(TypedDict):
    """A backfill's scheduled times and runs; ``runs`` is empty in a dry run."""

    family: str
    action: Literal["predict", "train"]
    times: list[str]
    runs: list[ScheduleBackfillRun]
