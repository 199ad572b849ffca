"""Retries automatic training runs that failed because of a timeout or an outage."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_phases import FAILED, PENDING, job_id_for_run
from tondo.app.catalog.run_status import (
    build_run_status,
    is_draft_run,
    save_run,
)
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.version_checks import is_check_run
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.service.schedules import submit_run
from tondo.app.models.runs import BACKTEST_REASON, RunRequest, TrainingQuotas, new_run_id
from tondo.app.retries import backoff_delay
from tondo.features.durations import HOUR, MINUTE

MAX_ATTEMPTS = 6
"""The number of consecutive transient failures after which retries stop."""
_MIN_BACKOFF, _MAX_BACKOFF = 2 * MINUTE, HOUR


@dataclass(frozen=True, slots=True)
class TrainingRetries:
    """Retries runs that failed with a transient error, unless a newer run supersedes them."""

    platform: Platform
    catalog: Catalog
    start: Callable[[RunRequest], None]

    def __call__(self) -> bool:
        """Starts the retries that are due. Returns whether any started."""
        failed_runs = [
            r for r in self.catalog.list_by_phase("Run", FAILED) if r.status.detail.get("transient")
        ]
        has_started = False
        for family in sorted({run.resource.spec["model"] for run in failed_runs}):
            run = self._run_to_retry(family)
            trigger = run and self._find_trigger(run)
            if run and trigger and not TrainingQuotas(self.platform).over(family):
                self._retry(run, trigger)
                has_started = True
        return has_started

    def _run_to_retry(self, family: str) -> StoredResource | None:
        """Returns the family's latest run if it is due for a retry."""
        candidates = self.catalog.list_by_prefix("Run", f"{family}-")
        runs = [run for run in candidates if run.resource.spec["model"] == family]
        # A later training makes the retry unnecessary, but a draft or a backtest does not.
        runs = [run for run in runs if not is_draft_run(run)] or runs
        if not (runs := [run for run in runs if not is_check_run(run)]):  # callers retry checks
            return None
        runs = [run for run in runs if run.resource.spec.get("why") != BACKTEST_REASON] or runs
        runs.sort(key=lambda run: run.created_at, reverse=True)
        failure_signature = (runs[0].resource.spec.get("why"), FAILED, True)
        attempts = 0
        for run in runs:
            status = run.status
            if (
                run.resource.spec.get("why"),
                status.phase,
                status.detail.get("transient"),
            ) != failure_signature:
                break
            attempts += 1
        if not 0 < attempts < MAX_ATTEMPTS:
            return None
        retry_at = runs[0].status.detail["at"] + backoff_delay(
            attempts - 1, _MIN_BACKOFF, _MAX_BACKOFF
        )
        return runs[0] if self.platform.clock.now() >= retry_at else None

    def _find_trigger(self, run: StoredResource) -> StoredResource | None:
        """Returns the schedule or rule that triggered a run.

        Returns None if that resource has since been edited or deleted.
        """
        kind, _, name = str(run.status.detail.get("by")).partition("/")
        trigger = self.catalog.find(kind, name) if kind in ("Rule", "Schedule") else None
        if trigger is None:
            return None
        events = self.catalog.events(kind, name, since=run.created_at + 1)
        return None if any(event.action in ("create", "update") for event in events) else trigger

    def _retry(self, failed_run: StoredResource, trigger: StoredResource) -> None:
        spec, clock = failed_run.resource.spec, self.platform.clock
        name, message = new_run_id(spec["model"]), f"retrying {failed_run.resource.name}"
        status = build_run_status(PENDING, message, clock.now(), {"by": trigger.resource.address})
        run = save_run(self.catalog, name, {**spec, "job": job_id_for_run(name)}, status)
        promote = trigger.resource.kind == "Rule" or bool(trigger.resource.spec["promote"])
        submit_run(self.catalog, clock, self.start, run, promote=promote)
