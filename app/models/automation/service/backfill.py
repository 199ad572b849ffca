"""Backfills a schedule by training or predicting for each of its past occurrences."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.cron import occurrences_between
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_phases import ACTIVE_PHASES
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.errors import BadInput, Cancelled, Conflict, TondoError
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.results import ScheduleBackfillRun
from tondo.app.models.batch import score_period
from tondo.app.models.runs import (
    RunRequest,
    load_project_model,
    new_run_id,
    production_model_file,
    run_in_process,
    submit_and_wait,
)
from tondo.app.times import format_time
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.number_text import format_row_count
from tondo.training.splits import RollingSplit


@dataclass(frozen=True, slots=True)
class BackfillPlan:
    """A backfill plan: the scheduled times (UTC µs) to run for."""

    platform: Platform
    resource: Resource
    spec: ScheduleSpec
    times: tuple[int, ...]
    has_delayed_labels: bool = False
    """Whether the periods end with the labels that were complete when a run was due."""

    def run(self, moment: int, advance: ProgressCallback) -> ScheduleBackfillRun:
        """Trains or predicts for one scheduled time. Failures are returned rather than raised."""
        return (self._predict if self.spec.predict else self._train)(moment, advance)

    def _predict(self, moment: int, advance: ProgressCallback) -> ScheduleBackfillRun:
        until = format_time(moment)
        try:
            result = score_period(self.platform, self.resource, moment, advance)
        except Cancelled:
            raise
        except TondoError as error:
            why = f"{error.what.removesuffix('.')}. {error.hint}" if error.hint else error.what
            return {"until": until, "run": "", "version": None, "why": why}
        notes = [f"{format_row_count(result['rows'])} added to {result['out']}"]
        notes += [each["message"] for each in result["findings"] if each["severity"] != "note"]
        run, version = result["run"], result["version"]
        return {"until": until, "run": run, "version": version, "why": "; ".join(notes)}

    def _train(self, moment: int, advance: ProgressCallback) -> ScheduleBackfillRun:
        settings = {name: str(value) for name, value in self.spec.settings.items()}
        request = RunRequest(
            self.spec.family,
            settings if self.has_delayed_labels else settings | {"test_until": str(moment)},
            run_id=new_run_id(self.spec.family),
            why=f"{self.resource.address}: backfill for {format_time(moment)}",
            if_new=True,
            applied=True,
            as_of=moment if self.has_delayed_labels else None,
        )
        train = run_in_process if self.platform.cluster() is None else submit_and_wait
        try:
            result = train(self.platform, request, advance)
        except Cancelled:
            raise
        except TondoError as error:
            version, reason = None, error.what
        else:
            version, reason = result["version"], result["why"]
        return {
            "until": format_time(moment),
            "run": request.run_id,
            "version": version,
            "why": reason,
        }


def plan_backfill(platform: Platform, schedule: str, span: tuple[int, int]) -> BackfillPlan:
    """Plans a backfill of the schedule over a time range.

    Raises BadInput if the schedule is never due in the range, or all runs would be identical.
    Raises Conflict if the schedule has an active run, because its runs must not overlap.
    """
    with platform.catalog() as catalog:
        resource = catalog.get("Schedule", schedule).resource
        check_running_automation(catalog, resource)
        spec = ScheduleSpec.model_validate(resource.spec)
        active_runs = catalog.list_by_phase("Run", *ACTIVE_PHASES)
    if spec.run:
        raise BadInput(
            f"Schedule/{schedule} calls a function, which has no backfill", "Call it yourself."
        )
    if not (spec.family or spec.predict):
        command = f"materialize {spec.view}" if spec.view else f"derive {spec.source} --full"
        hint = f"Run: tondo features {command}"
        raise BadInput(f"Schedule/{schedule} neither trains nor predicts", hint)
    for run in active_runs:
        is_same_family = run.resource.spec["model"] == spec.family  # any caller can set why
        if is_same_family and run.resource.spec["why"].startswith(f"Schedule/{schedule}: "):
            name = run.resource.name
            hint = f"Wait for it to finish: tondo runs follow {name}"
            raise Conflict(f"scheduled run {name} has not finished", hint)
    if spec.predict:  # a period that has not ended would be scored too early, and only once
        span = span[0], min(span[1], platform.clock.now() + 1)
    scheduled_times = occurrences_between(spec.cron, spec.timezone, *span) if spec.cron else []
    if not scheduled_times:
        raise BadInput(
            f"Schedule/{schedule} has no scheduled runs in this time range",
            "Check the schedule's cron expression.",
        )
    if spec.predict:
        return BackfillPlan(platform, resource, spec, tuple(scheduled_times))
    model = load_project_model(platform, production_model_file(platform, spec.family))
    if not isinstance(model.split, RollingSplit):
        raise BadInput(
            f"{spec.family} has no rolling split, so every run would train on the same data",
            "Use a RollingSplit, whose periods are relative to the run's scheduled time.",
        )
    return BackfillPlan(platform, resource, spec, tuple(scheduled_times), model.spine.has_delay)
