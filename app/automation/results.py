"""Results of the operations on schedules. Times are RFC 3339 in UTC."""

from typing_extensions import TypedDict


class ScheduleBackfillRun(TypedDict):
    """The run for one past time of a schedule; ``version`` is null if it failed."""

    until: str
    run: str
    version: int | None
    why: str


class ScheduleBackfillResult(TypedDict):
    """The past times of a schedule and their runs; ``runs`` is empty in a dry run."""

    family: str
    times: list[str]
    runs: list[ScheduleBackfillRun]
