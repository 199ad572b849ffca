"""Operations on schedules."""

from __future__ import annotations

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Role
from tondo.app.automation.results import ScheduleBackfillResult
from tondo.app.automation.service.backfill import plan_backfill
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.app.times import format_time, parse_time_range
from tondo.features.system.progress import ProgressCallback


class Backfill(BaseModel):
    """A backfill request. The time range is a UTC date or FROM/UNTIL."""

    model_config = ConfigDict(extra="forbid")

    span: str
    dry_run: Annotated[
        bool, Field(alias="dryRun", description="List the scheduled times without training.")
    ] = True


@operation("POST", "/schedules/{schedule}/backfill", Role.OWNER)
def backfill(
    platform: Platform, schedule: str, request: Backfill, advance: ProgressCallback
) -> ScheduleBackfillResult:
    """Trains a model for each past occurrence of a schedule, in order."""
    with usage():
        plan = plan_backfill(platform, schedule, parse_time_range(request.span))
    scheduled_times = [format_time(timestamp) for timestamp in plan.times]
    runs = [] if request.dry_run else [plan.train(timestamp, advance) for timestamp in plan.times]
    return {"family": plan.spec.family, "times": scheduled_times, "runs": runs}
