"""Alerts for failed training runs, materializations and jobs that the platform started."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from tondo.app.alerts.policy.findings import Alert, AutomationKind, Finding
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_status import FAILED, SUCCEEDED, UNCHANGED, message_of
from tondo.app.catalog.store import Catalog
from tondo.app.check_failures import Unknown
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.kinds import JOB_KINDS
from tondo.app.installation.jobs.records import read_records
from tondo.app.monitoring.policy.retraining import ACTED
from tondo.features.durations import MINUTE

_GRACE_PERIOD = MINUTE
"""A schedule retries on every poll, so an error must last this long to raise an alert."""


class _Failure(NamedTuple):
    """A failed training run that ``starter``, a schedule or rule, started ``at`` (UTC µs)."""

    at: int
    starter: StoredResource
    family: str
    text: str
    hint: str


def training_alerts(catalog: Catalog, now: int) -> Iterator[Finding]:
    """Yields an alert for each failed automatic run, until the family trains successfully."""
    starters = {each.resource.address: each for each in catalog.list("Rule", "Schedule")}
    if not starters:
        return
    failures = [*_failed_runs(catalog, starters), *_failed_starts(starters)]
    failures.sort(key=lambda failure: failure.at)
    latest = {(each.starter.resource.address, each.family): each for each in failures}
    by_resource: dict[str, list[_Failure]] = {}
    for failure in latest.values():
        family = catalog.find("ModelFamily", failure.family)
        if family is not None and not _has_recovered(catalog, failure):
            # The alert must be in the model's project, which may differ from the rule's.
            is_same = family.resource.project == failure.starter.resource.project
            subject = failure.starter if is_same else family
            by_resource.setdefault(subject.resource.address, []).append(failure)
    for schedule in starters.values():
        is_training = schedule.resource.kind == "Schedule" and schedule.resource.spec["family"]
        finding = _start_failure(schedule, "training", now) if is_training else None
        if finding is not None and finding.resource not in by_resource:
            yield finding
    for address, (first, *others) in by_resource.items():
        also = sorted({each.family for each in others} - {first.family})
        text = f"{first.text} (also failed: {', '.join(also)})" if also else first.text
        yield Alert(address, "training", text, first.hint)


def materialization_alerts(catalog: Catalog, now: int) -> Iterator[Finding]:
    """Yields an alert for each materialization schedule whose job failed or cannot start."""
    for schedule in catalog.list("Schedule"):
        if not (view := schedule.resource.spec.get("view")):
            continue
        last = schedule.status.condition("LastRunSucceeded")
        if last is not None and not last.status:
            text = f"the last scheduled materialization of {view} failed: {last.message}"
            hint = f"Run: tondo features materialize {view}"
            yield Alert(schedule.resource.address, "materialization", text, hint)
        elif finding := _start_failure(schedule, "materialization", now):
            yield finding


def _failed_runs(catalog: Catalog, starters: dict[str, StoredResource]) -> Iterator[_Failure]:
    for run in catalog.in_phase("Run", FAILED):
        starter = starters.get(str(run.status.detail.get("by")))
        if starter is not None and run.created_at >= starter.created_at:
            family, by = run.resource.spec["model"], starter.resource.address
            text = f"training of {family} (started by {by}) failed: {message_of(run)}"
            hint = f"For details: tondo runs show {run.resource.name}"
            hint += f"; to train again: tondo train {family}"
            yield _Failure(run.created_at, starter, family, text, hint)


def _failed_starts(starters: dict[str, StoredResource]) -> Iterator[_Failure]:
    """Yields a failure for each rule that could not start its training run."""
    for address, rule in starters.items():
        acted = rule.status.condition(ACTED)
        if rule.resource.spec.get("then") != "retrain" or acted is None or acted.status:
            continue
        if acted.reason in ("Refused", FAILED):
            version, _, why = acted.message.partition(": ")
            family = version.rpartition(":")[0]
            text = f"{address} could not start training {family}: {why}"
            yield _Failure(acted.at, rule, family, text, f"Run: tondo train {family}")


def _has_recovered(catalog: Catalog, failure: _Failure) -> bool:
    """Returns whether a later run of the family succeeded, regardless of who started it."""
    return any(
        run.status.phase == UNCHANGED
        or (run.status.phase == SUCCEEDED and run.status.detail.get("version"))
        for run in catalog.list_by_prefix("Run", f"{failure.family}-")
        if run.created_at > failure.at and run.resource.spec["model"] == failure.family
    )


def _start_failure(schedule: StoredResource, kind: AutomationKind, now: int) -> Finding | None:
    """Returns a finding if the schedule cannot start its job."""
    if schedule.status.phase != "Refused":
        return None
    address, refused = schedule.resource.address, schedule.status.conditions[0]
    if now - refused.at < _GRACE_PERIOD:
        return Unknown(address)
    text = f"the scheduled {kind} cannot start: {refused.message}"
    return Alert(address, kind, text, f"Run: tondo why {address}")


def job_alerts(home: Home) -> Iterator[Alert]:
    """An alert for each job whose last attempt failed."""
    for record in read_records(home):
        if record.failure:
            work = JOB_KINDS[record.kind]
            text = f"{work.title} failed and will be retried: {record.failure}"
            hint = f"Run: tondo {work.command.format(record.subject)}"
            yield Alert(work.resource.format(record.subject), "job", text, hint)
