"""Alerts for the runs and jobs that the platform starts, when they fail or cannot start."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_phases import FAILED, SUCCEEDED, UNCHANGED
from tondo.app.catalog.run_status import is_draft_run, run_message
from tondo.app.catalog.specs import ScheduleSpec
from tondo.app.catalog.store import Catalog
from tondo.app.check_failures import Unknown
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.kinds import JOB_KINDS
from tondo.app.installation.jobs.records import read_records
from tondo.app.monitoring.alerts.policy.findings import Alert, AutomationKind, Finding
from tondo.app.monitoring.quality import ACTED_CONDITION
from tondo.app.times import parse_time
from tondo.features.durations import MINUTE

_GRACE_PERIOD = MINUTE
"""A schedule retries on every poll, so an error must last this long to raise an alert."""

_SCHEDULE_KINDS = {
    "derivation": ("source", "tondo features derive {name}"),
    "materialization": ("view", "tondo features materialize {name}"),
    "prediction": ("predict", "tondo why Schedule/{schedule}"),
    "step": ("run", "tondo why Schedule/{schedule}"),
}
"""The field that a kind of schedule has, and the command that shows its error."""


class _TrainingFailure(NamedTuple):
    """A failed automatic training run, with its start time (UTC µs) and trigger."""

    at: int
    starter: StoredResource
    family: str
    text: str
    hint: str


def training_alerts(catalog: Catalog, now: int) -> Iterator[Finding]:
    """Yields an alert for each failed automatic run, until the family trains successfully."""
    triggers = {entry.resource.address: entry for entry in catalog.list("Rule", "Schedule")}
    if not triggers:
        return
    failures = [*_failed_runs(catalog, triggers), *_failed_starts(triggers)]
    failures.sort(key=lambda failure: failure.at)
    latest_failures = {(entry.starter.resource.address, entry.family): entry for entry in failures}
    failures_by_resource: dict[str, list[_TrainingFailure]] = {}
    for failure in latest_failures.values():
        family = catalog.find("ModelFamily", failure.family)
        if family is not None and not _has_recovered(catalog, failure):
            # The alert must be in the model's project, which may differ from the rule's.
            is_same_project = family.resource.project == failure.starter.resource.project
            subject = failure.starter if is_same_project else family
            failures_by_resource.setdefault(subject.resource.address, []).append(failure)
    for schedule in triggers.values():
        is_training_schedule = (
            schedule.resource.kind == "Schedule" and schedule.resource.spec["family"]
        )
        finding = _find_start_failure(schedule, "training", now) if is_training_schedule else None
        if finding is not None and finding.resource not in failures_by_resource:
            yield finding
    for address, (first_failure, *other_failures) in failures_by_resource.items():
        other_families = sorted({entry.family for entry in other_failures} - {first_failure.family})
        text = (
            f"{first_failure.text} (also failed: {', '.join(other_families)})"
            if other_families
            else first_failure.text
        )
        yield Alert(address, "training", text, first_failure.hint)


def refresh_alerts(catalog: Catalog, kind: AutomationKind, now: int) -> Iterator[Finding]:
    """Yields an alert for each schedule of a kind, except training, that failed or cannot start."""
    field, command = _SCHEDULE_KINDS[kind]
    for schedule in catalog.list("Schedule"):
        if not (name := schedule.resource.spec.get(field)):
            continue
        last_run = schedule.status.condition("LastRunSucceeded")
        if last_run is not None and not last_run.status:
            text = f"the last scheduled {kind} of {name} failed: {last_run.message}"
            hint = f"Run: {command.format(name=name, schedule=schedule.resource.name)}"
            yield Alert(schedule.resource.address, kind, text, hint)
        elif finding := _find_start_failure(schedule, kind, now):
            yield finding


def waiting_alerts(catalog: Catalog, now: int) -> Iterator[Alert]:
    """Yields an alert for each schedule whose inputs are late."""
    for schedule in catalog.list("Schedule"):
        detail, address = schedule.status.detail, schedule.resource.address
        if (since := detail.get("waitingSince")) and schedule.status.phase != "Refused":
            limit = ScheduleSpec.model_validate(schedule.resource.spec).late_after
            if now - parse_time(since) >= limit:
                text = f"its run has waited since {since} for {', '.join(detail['waitsFor'])}"
                yield Alert(
                    address, "waiting", text, detail.get("waitHint") or f"Run: tondo why {address}"
                )


def _failed_runs(
    catalog: Catalog, triggers: dict[str, StoredResource]
) -> Iterator[_TrainingFailure]:
    for run in catalog.list_by_phase("Run", FAILED):
        trigger = triggers.get(str(run.status.detail.get("by")))
        if trigger is not None and run.created_at >= trigger.created_at:
            family, trigger_address = run.resource.spec["model"], trigger.resource.address
            text = f"training of {family} (started by {trigger_address}) failed: {run_message(run)}"
            hint = f"For details: tondo runs show {run.resource.name}"
            hint += f"; to train again: tondo train {family}"
            yield _TrainingFailure(run.created_at, trigger, family, text, hint)


def _failed_starts(triggers: dict[str, StoredResource]) -> Iterator[_TrainingFailure]:
    """Yields a failure for each rule that could not start its training run."""
    for address, rule in triggers.items():
        condition = rule.status.condition(ACTED_CONDITION)
        if rule.resource.spec.get("then") != "retrain" or condition is None or condition.status:
            continue
        if condition.reason in ("Refused", FAILED):
            version, _, reason = condition.message.partition(": ")
            family = version.rpartition(":")[0]
            text = f"{address} could not start training {family}: {reason}"
            yield _TrainingFailure(condition.at, rule, family, text, f"Run: tondo train {family}")


def _has_recovered(catalog: Catalog, failure: _TrainingFailure) -> bool:
    """Returns whether a later run of the family succeeded, regardless of who started it."""
    return any(
        run.status.phase == UNCHANGED
        or (run.status.phase == SUCCEEDED and run.status.detail.get("version"))
        for run in catalog.list_by_prefix("Run", f"{failure.family}-")
        if run.created_at > failure.at
        and run.resource.spec["model"] == failure.family
        and not is_draft_run(run)
    )


def _find_start_failure(schedule: StoredResource, kind: AutomationKind, now: int) -> Finding | None:
    """Returns a finding if the schedule cannot start its job."""
    if schedule.status.phase != "Refused":
        return None
    address, condition = schedule.resource.address, schedule.status.conditions[0]
    if now - condition.at < _GRACE_PERIOD:
        return Unknown(address)
    text = f"the scheduled {kind} cannot start: {condition.message}"
    return Alert(address, kind, text, f"Run: tondo why {address}")


def job_alerts(home: Home) -> Iterator[Alert]:
    """Yields an alert for each background job whose last attempt failed."""
    for record in read_records(home):
        if record.failure:
            job_kind = JOB_KINDS[record.kind]
            text = f"{job_kind.title} failed and will be retried: {record.failure}"
            hint = f"Run: tondo {job_kind.command.format(record.subject)}"
            yield Alert(job_kind.resource.format(record.subject), "job", text, hint)
