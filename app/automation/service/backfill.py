"""Trains for past times of a schedule, as if it had existed then."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.automation.results import ScheduleBackfillRun
from tondo.app.catalog.cron import times_between
from tondo.app.catalog.run_status import OPEN
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.errors import BadInput, Cancelled, Conflict, TondoError
from tondo.app.installation.compose import Platform
from tondo.app.runs.service.model_files import model_file, own_model
from tondo.app.runs.service.request import RunRequest, new_run_id
from tondo.app.runs.service.training import run_here, submit
from tondo.app.times import written
from tondo.features.system.progress import Advance
from tondo.training.splits import RollingSplit


@dataclass(frozen=True, slots=True)
class Backfill:
    """The times (UTC µs) of a schedule to train for."""

    platform: Platform
    schedule: str
    spec: ScheduleSpec
    times: tuple[int, ...]

    def train(self, moment: int, advance: Advance) -> ScheduleBackfillRun:
        """Trains for one time; a failure is part of the answer, so that the others follow."""
        settings = {name: str(value) for name, value in self.spec.settings.items()}
        request = RunRequest(
            self.spec.family,
            settings | {"test_until": str(moment)},
            run_id=new_run_id(self.spec.family),
            why=f"Schedule/{self.schedule}: backfill for {written(moment)}",
            if_new=True,
        )
        train = run_here if self.platform.cluster() is None else submit
        try:
            result = train(self.platform, request, advance)
        except Cancelled:
            raise
        except TondoError as error:
            version, why = None, error.what
        else:
            version, why = result["version"], result["why"]
        return {"until": written(moment), "run": request.run_id, "version": version, "why": why}


def plan_backfill(platform: Platform, schedule: str, span: tuple[int, int]) -> Backfill:
    """The schedule's times in a span. Raises BadInput if there are none, or all would be alike.

    Raises Conflict while a run of the schedule goes on, as there is never a second one beside it.
    """
    with platform.catalog() as catalog:
        spec = ScheduleSpec.model_validate(catalog.get("Schedule", schedule).resource.spec)
        running = catalog.in_phase("Run", *OPEN)
    if spec.view:
        hint = f"Run: tondo features materialize {spec.view}"
        raise BadInput(f"Schedule/{schedule} trains no model", hint)
    for run in running:
        is_of_family = run.resource.spec["model"] == spec.family  # any caller can set why
        if is_of_family and run.resource.spec["why"].startswith(f"Schedule/{schedule}: "):
            name = run.resource.name
            hint = f"Wait for its end: tondo runs follow {name}"
            raise Conflict(f"{name}, a run of this schedule, has not ended", hint)
    times = times_between(spec.cron, spec.timezone, *span) if spec.cron else []
    if not times:
        raise BadInput(f"Schedule/{schedule} has no time in this range", "Its cron field has them.")
    split = own_model(platform, model_file(platform, spec.family)).split
    if not isinstance(split, RollingSplit):
        raise BadInput(
            f"{spec.family} learns from the same periods at any time",
            "Give it a RollingSplit, whose periods move with the time of the run.",
        )
    return Backfill(platform, schedule, spec, tuple(times))
