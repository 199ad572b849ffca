"""Periodic tasks of the control loop."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import itemgetter

from tondo.app.catalog.deployment_status import IN_STAGE, progress_of
from tondo.app.catalog.experiment_status import RUNNING, stored_experiment_state
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_status import OPEN
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec, MonitorSpec
from tondo.app.catalog.store import Catalog
from tondo.app.deployments.policy.rollout import stage_at
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.ray_jobs import open_jobs
from tondo.app.retries import backoff
from tondo.app.runs.service.run_folder import is_run_active
from tondo.app.runs.service.runs import close_lost_run
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock

_STARTED_KEY = "began"
_MONITOR_BATCH_SIZE = 500
"""Monitors per job. A full batch takes minutes when it uses the replicas' counts."""
_CHECKS_PER_STAGE, _MIN_INTERVAL = 10, 5 * MINUTE
"""Checks per rollout stage, and their minimum interval, since each check starts a process."""
_STARTUP_GRACE = MINUTE
"""A job that was only just recorded may not have reached Ray yet."""
_MIN_BACKOFF, _LOST_JOB_BACKOFF = MINUTE, 5 * MINUTE
"""The initial backoff after a failure, and after a monitor job that recorded no result."""
_log = logging.getLogger("tondo.control")

Chore = Callable[[], bool | None]
"""A periodic task, which returns whether it started any work."""


class Chores:
    """Calls each chore at its interval (µs); 0 means never.

    The first call is a quarter of the interval after the platform's start. That is late enough not
    to slow the start down, and soon enough for a platform that is restarted often. A chore that
    fails is retried with backoff. ``report`` gets the name of each chore and its error, if any.
    """

    def __init__(
        self,
        clock: Clock,
        chores: Mapping[str, tuple[int, Chore]],
        report: Callable[[str, Exception | None], None] = lambda name, error: None,
    ) -> None:
        self._clock = clock
        self._chores = chores
        self._due = {name: clock.now() + every // 4 for name, (every, _) in chores.items() if every}
        self.report = report
        self._failures = Counter[str]()
        for name in chores.keys() - self._due.keys():
            report(name, None)  # it may have been failing before it was switched off

    def __call__(self) -> Mapping[str, int]:
        """Calls the chores that are due, and counts those that have started something."""
        started = {}
        for name, due in self._due.items():
            now, (every, chore) = self._clock.now(), self._chores[name]
            if now < due:
                continue
            self._due[name] = now + every
            try:
                if chore():
                    started[name] = 1
            except Exception as error:
                _log.warning("%s did not start: %s", name, error)
                self._due[name] = now + backoff(self._failures[name], _MIN_BACKOFF, every)
                self._failures[name] += 1
                self.report(name, error)
            else:
                del self._failures[name]
                self.report(name, None)
        return started


@dataclass(frozen=True, slots=True)
class Monitors:
    """Starts the most overdue monitor check on each call.

    Quick checks are batched, because starting a process takes longer than the check. ``check``
    returns False if other checks are still running.
    """

    catalog: Catalog
    clock: Clock
    check: Callable[[Sequence[str]], bool]

    def __call__(self) -> bool:
        """Returns whether a check was started."""
        now = self.clock.now()
        times = [(_next_check_time(monitor), monitor) for monitor in self.catalog.list("Monitor")]
        due = [monitor for time, monitor in sorted(times, key=itemgetter(0)) if time <= now]
        if not due:
            return False
        quick = [each for each in due[1:] if _is_quick(each)] if _is_quick(due[0]) else []
        names = [each.resource.name for each in (due[0], *quick[: _MONITOR_BATCH_SIZE - 1])]
        if not self.check(names):
            return False
        for name in names:
            # Read again: a quick check may have ended, or somebody may have deleted the monitor.
            if (monitor := self.catalog.find("Monitor", name)) is not None:
                detail = {**monitor.status.detail, **_lost_check_detail(monitor), _STARTED_KEY: now}
                self.catalog.set_status("Monitor", name, replace(monitor.status, detail=detail))
        return True


def _next_check_time(monitor: StoredResource) -> float:
    """Returns when the next check is due (UTC µs), or infinity for a manual monitor."""
    every, detail = MonitorSpec.model_validate(monitor.resource.spec).every, monitor.status.detail
    if not every:
        return math.inf
    last, failures = (
        int(detail.get(_STARTED_KEY, monitor.created_at)),
        int(detail.get("failures") or 0),
    )
    if _has_no_result(monitor):
        return last + backoff(failures, _LOST_JOB_BACKOFF, every)
    return last + (backoff(failures - 1, _MIN_BACKOFF, every) if failures else every)


def _has_no_result(monitor: StoredResource) -> bool:
    """Whether the last check that was started has recorded neither a result nor an error."""
    detail = monitor.status.detail
    return _STARTED_KEY in detail and bool(detail.get("at", 0) < detail[_STARTED_KEY])


def _lost_check_detail(monitor: StoredResource) -> dict[str, object]:
    """Returns the status fields to add if a monitor's last job left no result.

    A single lost job is not reported, because a platform restart can cause it.
    """
    if not _has_no_result(monitor):
        return {}
    failures = int(monitor.status.detail.get("failures") or 0) + 1
    problem = {"problem": "its job keeps exiting without a result"} if failures > 1 else {}
    return {"failures": failures, **problem}


def _is_quick(monitor: StoredResource) -> bool:
    """Whether a check needs only what the replicas have counted."""
    spec = MonitorSpec.model_validate(monitor.resource.spec)
    return spec.rows == "served" and not spec.segment


@dataclass(frozen=True, slots=True)
class Adaptations:
    """Starts rebalancing the traffic of at most one experiment per call.

    ``adapt`` returns whether the job started. A failure waits for the next interval.
    """

    catalog: Catalog
    clock: Clock
    adapt: Callable[[str], bool]
    _last: dict[str, int] = field(default_factory=dict)

    def __call__(self) -> bool:
        """Returns whether an adaptation was started."""
        now = self.clock.now()
        for stored in self.catalog.in_phase("Experiment", RUNNING):
            name, spec = stored.resource.name, ExperimentSpec.model_validate(stored.resource.spec)
            since = max(
                stored_experiment_state(stored.status).shares(spec)[-1][0], self._last.get(name, 0)
            )
            if spec.adapt and now >= since + spec.adapt and self.adapt(name):
                self._last[name] = now
                return True
        return False


@dataclass(frozen=True, slots=True)
class Rollouts:
    """Starts an outcome comparison for at most one rollout per call.

    ``check`` returns whether the job started.
    """

    catalog: Catalog
    clock: Clock
    check: Callable[[str], bool]
    _last: dict[str, int] = field(default_factory=dict)

    def __call__(self) -> bool:
        """Returns whether a comparison was started."""
        now = self.clock.now()
        for stored in self.catalog.in_phase("Deployment", *IN_STAGE):
            name, spec = stored.resource.name, DeploymentSpec.model_validate(stored.resource.spec)
            progress = progress_of(stored.status)
            stage = stage_at(spec.rollout, progress.stage)
            since = max(progress.began, self._last.get(name, 0))
            if (
                stage
                and now >= since + max(stage.length // _CHECKS_PER_STAGE, _MIN_INTERVAL)
                and self.check(name)
            ):
                self._last[name] = now
                return True
        return False


def end_lost_runs(platform: Platform, catalog: Catalog) -> bool:
    """Closes runs whose process has died; returns whether there were any."""
    before = platform.clock.now() - _STARTUP_GRACE
    runs = [run for run in catalog.in_phase("Run", *OPEN) if run.updated_at < before]
    silent = [run for run in runs if not is_run_active(platform.home.training / run.resource.name)]
    cluster = platform.cluster()
    if not silent or cluster is None:
        return False
    # Some shared file systems do not expose locks to other machines.
    alive = open_jobs(cluster)
    lost = [run.resource.name for run in silent if run.resource.spec["job"] not in alive]
    for name in lost:
        run = catalog.get("Run", name)
        if run.status.phase in OPEN:  # it may have ended since it was listed
            catalog.set_status(
                "Run", name, close_lost_run(platform.home, platform.settings, run).status
            )
    return bool(lost)
