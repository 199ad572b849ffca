"""Operations on schedules."""

from __future__ import annotations

from typing import Annotated, Literal

from tondo.app.access.roles import Role
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.results import ScheduleBackfillResult
from tondo.app.models.automation.service.backfill import plan_backfill
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    Request,
    doc,
)
from tondo.app.times import format_time, parse_time_range
from tondo.features.system.progress import ProgressCallback


class Backfill(Request):
    """A backfill request."""

    span: Annotated[str, doc("A time range as `FROM/UNTIL`, or one UTC day.")]
    dry_run: Annotated[bool, doc("List the scheduled times without running them.")] = True


@operation("POST", "/schedules/{schedule}/backfill", Role.OWNER, python="backfill(schedule, span)")
def backfill(
    platform: Platform,
    schedule: Annotated[str, doc("The name of a cron schedule.")],
    request: Backfill,
    advance: ProgressCallback,
) -> ScheduleBackfillResult:
    """Trains or predicts for each past occurrence of a schedule, in order."""
    with usage():
        plan = plan_backfill(platform, schedule, parse_time_range(request.span))
    scheduled_times = [format_time(timestamp) for timestamp in plan.times]
    runs = [] if request.dry_run else [plan.run(timestamp, advance) for timestamp in plan.times]
    action: Literal["predict", "train"] = "predict" if plan.spec.predict else "train"
    family = plan.spec.family or plan.spec.predict
    return {"family": family, "action": action, "times": scheduled_times, "runs": runs}
