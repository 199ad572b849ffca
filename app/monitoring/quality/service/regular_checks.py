"""Automatically checks deployed models for drift and for incorrect served features."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import orjson

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import served_models, services_by_family
from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.monitoring.quality.policy.default_monitors import plan_monitor_changes
from tondo.app.monitoring.quality.service.scored_rows import tables_of_family
from tondo.app.monitoring.quality.service.served_check import latest_check
from tondo.app.monitoring.slo import SLO_WINDOW, SloLedger
from tondo.app.retries import backoff_delay
from tondo.features.durations import DAY, MINUTE
from tondo.training.gallery import read_reference

_ACTOR = "platform"
_RETRY_DELAY = 2 * MINUTE


@dataclass(frozen=True, slots=True)
class PeriodicChecks:
    """Reconciles default monitors and schedules feature consistency checks.

    ``check`` starts a consistency check for a feature service. It returns False if another check is
    still running.
    """

    platform: Platform
    catalog: Catalog
    check: Callable[[str], bool]

    def __call__(self) -> bool:
        """Syncs monitors and starts the most overdue check. Returns whether a check started."""
        deployments = self.catalog.list("Deployment")
        resources = [stored_deployment.resource for stored_deployment in deployments]
        monitors = self.catalog.list("Monitor")
        if changes := plan_monitor_changes(resources, monitors, self._scoring_families()):
            self.catalog.write(changes, _ACTOR)
        now = self.platform.clock.now()
        request_counts = SloLedger(self.platform.home.levels).recent_counts(SLO_WINDOW, now)
        active_deployments = {
            deployment.name
            for model, deployment in served_models(resources).items()
            if model in request_counts
        }
        services = services_by_family(self.catalog.resources("ModelFamily"))
        due_times = {}
        for stored_deployment in deployments:
            service = services.get(stored_deployment.resource.spec["family"], "")
            if stored_deployment.resource.name in active_deployments and service:
                due_times[service] = _next_check_time(
                    self.platform.home, service, stored_deployment.created_at
                )
        next_service = min(due_times, key=due_times.__getitem__, default="")
        if not next_service or now < due_times[next_service]:
            return False
        attempts = _read_attempts(self.platform.home, next_service)[0]
        if not self.check(next_service):
            return False
        self.platform.home.checks.mkdir(parents=True, exist_ok=True)
        write_json_atomically(
            _attempts_path(self.platform.home, next_service), {"count": attempts + 1, "at": now}
        )
        return True

    def _scoring_families(self) -> Iterator[Resource]:
        """Yields the families with which a schedule of their own project has scored a table."""
        for schedule in self.catalog.list("Schedule"):
            resource, spec = schedule.resource, schedule.resource.spec
            if spec.get("predict") and schedule.status.detail.get("succeededAt"):
                family = self.catalog.find("ModelFamily", read_reference(spec["predict"])[0])
                is_own = family and family.resource.project == resource.project
                if family and is_own and tables_of_family(self.platform, family.resource.name):
                    yield family.resource


def count_failed_attempts(home: Home, service: str) -> int:
    """Counts a feature service's consecutive failed consistency checks.

    The latest attempt is excluded, because it may still be running.
    """
    return max(_read_attempts(home, service)[0] - 1, 0)


def _next_check_time(home: Home, service: str, deployed_at: int) -> int:
    """Returns when a service's next check is due (UTC µs), backing off after failures."""
    attempts, attempted_at = _read_attempts(home, service)
    if attempts:
        return attempted_at + backoff_delay(attempts - 1, _RETRY_DELAY, DAY)
    last_check = latest_check(home, service)
    return (deployed_at if last_check is None else last_check["at"]) + DAY


def _read_attempts(home: Home, service: str) -> tuple[int, int]:
    """Returns the number of attempts since the last result, and the last attempt time (UTC µs)."""
    try:
        attempts = orjson.loads(_attempts_path(home, service).read_bytes())
    except FileNotFoundError, ValueError:
        return 0, 0
    last_check = latest_check(home, service)
    has_result = last_check is not None and last_check["at"] >= attempts["at"]
    return (0, 0) if has_result else (attempts["count"], attempts["at"])


def _attempts_path(home: Home, service: str) -> Path:
    return home.checks / f"{service}.json.attempts"
