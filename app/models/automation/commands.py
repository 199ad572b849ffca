"""The ``tondo runs backfill`` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.errors import AppError
from tondo.app.installation import entry_point
from tondo.app.terminal.output import Columns, Output, OutputOption, confirm, show_list
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.models.automation.results import ScheduleBackfillRun


def backfill(
    schedule: Annotated[str, typer.Argument(help="The name of a cron schedule.")],
    span: Annotated[str, typer.Argument(metavar="FROM/UNTIL", help="A time range or a UTC date.")],
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: OutputOption = Output.table,
) -> None:
    """Train or predict for each past occurrence of a schedule, in order.

    A training's rolling split ends at its scheduled time. Existing versions and predictions are
    skipped.
    """
    plan = current_client().backfill(schedule, span, dry_run=True)
    scheduled_times = plan["times"]
    if not yes:
        time_range = (
            f"{format_short_time(scheduled_times[0])} to {format_short_time(scheduled_times[-1])}"
        )
        verb = "Train" if plan["action"] == "train" else "Predict with"
        confirm(f"{verb} {plan['family']} {len(scheduled_times)} times, for {time_range}?")
    rows = current_client().backfill(schedule, span, dry_run=False)["runs"]
    columns: Columns[ScheduleBackfillRun] = {
        "UNTIL": lambda row: format_short_time(row["until"]),
        "VERSION": lambda row: row["version"],
        "RUN": lambda row: row["run"],
        "WHY": lambda row: row["why"],
    }
    show_list(rows, columns, output, none="")
    if failures := [row for row in rows if row["version"] is None]:
        if entry_point.is_background:  # a schedule's status and alert quote the job's error
            raise AppError(f"the run for {failures[0]['until']} failed: {failures[0]['why']}")
        raise typer.Exit(1)
