"""Watches deployed models by itself: for drift, and for served features that are wrong."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import orjson

from tondo.app.catalog.served_models import served_models, services_of
from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.files import write_whole
from tondo.app.monitoring.policy.default_monitors import monitors_to_change
from tondo.app.monitoring.service.served_check import latest_check
from tondo.app.retries import backoff
from tondo.app.slo.policy.service_levels import WINDOW
from tondo.app.slo.service.ledger import LevelLedger
from tondo.features.durations import DAY, MINUTE

_WHO = "platform"
_RETRY = 2 * MINUTE


@dataclass(frozen=True, slots=True)
class RegularChecks:
    """Keeps a monitor for each deployed model, and starts the service check that is due longest.

    ``check`` returns whether it started one, which it does not during another.
    """

    platform: Platform
    catalog: Catalog
    check: Callable[[str], bool]

    def __call__(self) -> bool:
        """Returns whether a check was started."""
        deployments = self.catalog.list("Deployment")
        resources = [stored.resource for stored in deployments]
        if changes := monitors_to_change(resources, self.catalog.list("Monitor")):
            self.catalog.write(changes, _WHO)
        now = self.platform.clock.now()
        requests = LevelLedger(self.platform.home.levels).lately(WINDOW, now)
        asked = {
            deployment.name for m, deployment in served_models(resources).items() if m in requests
        }
        services = services_of(self.catalog.resources("ModelFamily"))
        times = {}
        for stored in deployments:
            service = services.get(stored.resource.spec["family"], "")
            if stored.resource.name in asked and service:
                times[service] = _due(self.platform, service, stored.created_at)
        due = min(times, key=times.__getitem__, default="")
        if not due or now < times[due]:
            return False
        attempts = _attempts(self.platform, due)[0]
        if not self.check(due):
            return False
        self.platform.home.checks.mkdir(parents=True, exist_ok=True)
        write_whole(_path(self.platform, due), {"count": attempts + 1, "at": now})
        return True


def failed_attempts(platform: Platform, service: str) -> int:
    """How many checks of a service in a row have ended without a result; the latest may run."""
    return max(_attempts(platform, service)[0] - 1, 0)


def _due(platform: Platform, service: str, deployed_at: int) -> int:
    """When to check a service (UTC µs). One whose check fails must not keep the others waiting."""
    attempts, at = _attempts(platform, service)
    if attempts:
        return at + backoff(attempts - 1, _RETRY, DAY)
    last = latest_check(platform, service)
    return (deployed_at if last is None else last["at"]) + DAY


def _attempts(platform: Platform, service: str) -> tuple[int, int]:
    """How many checks were started since the last result, and when the latest was (UTC µs)."""
    try:
        attempts = orjson.loads(_path(platform, service).read_bytes())
    except (FileNotFoundError, ValueError):
        return 0, 0
    last = latest_check(platform, service)
    has_result = last is not None and last["at"] >= attempts["at"]
    return (0, 0) if has_result else (attempts["count"], attempts["at"])


def _path(platform: Platform, service: str) -> Path:
    return platform.home.checks / f"{service}.json.attempts"
