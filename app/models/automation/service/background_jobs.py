"""Tracks the control loop's background jobs and retries failures."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from tondo.app.catalog.deployment_status import STAGED_ROLLOUT_PHASES
from tondo.app.catalog.experiment_status import RUNNING
from tondo.app.catalog.specs import ExperimentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.kinds import JOB_KINDS
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.installation.jobs.ray_jobs import chores_started_before
from tondo.app.installation.jobs.records import (
    JobKind,
    JobRecord,
    clear_record,
    read_records,
    write_record,
)
from tondo.app.installation.stores.installation import Installation
from tondo.app.retries import backoff_delay
from tondo.features.durations import HOUR, MINUTE

_MIN_BACKOFF, _MAX_BACKOFF = MINUTE, 30 * MINUTE
_STUCK_THRESHOLD_HOURS = 6


class BackgroundJobRunner(Protocol):
    """Runs commands as background jobs, identified by kind and subject."""

    def start(self, kind: str, subject: str, command: Sequence[str]) -> bool:
        """Starts a job. Returns False if a job of the same kind is already running."""

    def outcome(self, kind: str, subject: str) -> JobOutcome | None:
        """Returns the latest matching job's outcome, or None if it is still running."""


@dataclass(frozen=True, slots=True)
class BackgroundJobs:
    """Starts jobs and tracks them until they succeed or are no longer needed."""

    platform: Platform
    catalog: Catalog
    jobs: BackgroundJobRunner
    needs_snapshot: Callable[[], bool]

    def start(self, kind: JobKind, subject: str = "") -> bool:
        """Starts a job. Returns False if a job of the same kind is already running."""
        home, job_kind = self.platform.home, JOB_KINDS[kind]
        matches = (
            job_record
            for job_record in read_records(home)
            if (job_record.kind, job_record.subject) == (kind, subject)
        )
        previous_record = next(matches, None)
        # Save the previous job's outcome first: Ray discards it when the job name is reused.
        record = (previous_record and self._refresh_record(previous_record)) or JobRecord(
            kind, subject
        )
        command = [argument.format(subject) for argument in job_kind.command.split()]
        if not self.jobs.start(kind, job_kind.name.format(subject), command):
            return False
        write_record(home, replace(record, retry=None))
        return True

    def __call__(self) -> bool:
        """Records job outcomes and starts due retries; returns whether any started."""
        has_started = False
        for record in filter(None, map(self._refresh_record, read_records(self.platform.home))):
            if record.retry is None:
                continue
            if not self._is_needed(record):
                clear_record(self.platform.home, record.kind, record.subject)
            elif self.platform.clock.now() >= record.retry:
                has_started |= self.start(record.kind, record.subject)
        return has_started

    def _refresh_record(self, record: JobRecord) -> JobRecord | None:
        """Updates a record with its job's outcome; returns None if the job succeeded."""
        name = JOB_KINDS[record.kind].name.format(record.subject)
        outcome = self.jobs.outcome(record.kind, name) if record.retry is None else None
        if outcome is None:
            return record
        if not outcome.failure:
            clear_record(self.platform.home, record.kind, record.subject)
            return None
        delay = backoff_delay(record.failures, _MIN_BACKOFF, _MAX_BACKOFF)
        record = replace(record, retry=self.platform.clock.now() + delay)
        if not outcome.was_stopped:  # a restart neither raises nor resolves an alert
            record = replace(record, failure=outcome.failure, failures=record.failures + 1)
        write_record(self.platform.home, record)
        return record

    def _is_needed(self, record: JobRecord) -> bool:
        if record.kind == "maintain":
            return bool(self.platform.settings.lake.maintain_s)
        if record.kind == "online-repair":
            return True  # a run that finds nothing to do succeeds
        if record.kind == "snapshot":
            return self.needs_snapshot()
        if record.kind == "rollout":
            deployment = self.catalog.find("Deployment", record.subject)
            return deployment is not None and deployment.status.phase in STAGED_ROLLOUT_PHASES
        deployment = self.catalog.find("Experiment", record.subject)
        if deployment is None or deployment.status.phase != RUNNING:
            return False
        return bool(ExperimentSpec.model_validate(deployment.resource.spec).adapt)


def check_for_stuck_jobs(platform: Installation) -> None:
    """Raises Unavailable if a background job has been running for too long.

    Only one job of each kind runs at a time, so a hung job blocks all projects.
    """
    cluster, cutoff = platform.cluster(), platform.clock.now() - _STUCK_THRESHOLD_HOURS * HOUR
    if cluster is not None and (stuck_jobs := chores_started_before(cluster, cutoff)):
        raise Unavailable(
            f"job {stuck_jobs[0]} has been running for over {_STUCK_THRESHOLD_HOURS} "
            "hours and is blocking "
            f"other jobs of the same kind. To stop it, run: ray job stop {stuck_jobs[0]}"
        )
