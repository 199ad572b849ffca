"""Periodic tasks of the control loop."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import itemgetter

from tondo.app.catalog.deployment_status import STAGED_ROLLOUT_PHASES, progress_from_status
from tondo.app.catalog.experiment_status import RUNNING, stored_experiment_state
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.run_phases import ACTIVE_PHASES
from tondo.app.catalog.served_models import label_delay
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec, MonitorSpec
from tondo.app.catalog.store import Catalog
from tondo.app.installation.jobs.ray_jobs import unfinished_jobs
from tondo.app.installation.stores.installation import Installation
from tondo.app.models.runs import close_lost_run, is_run_active
from tondo.app.retries import backoff_delay
from tondo.app.serving.deployments import stage_at
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock

_START_TIME_KEY = "began"
_MONITOR_BATCH_SIZE = 500
"""The maximum number of monitors per job. A full batch of quick checks takes minutes."""
_CHECKS_PER_STAGE, _MIN_INTERVAL = 10, 5 * MINUTE
"""Checks per rollout stage, and their minimum interval, since each check starts a process."""
_STARTUP_GRACE = MINUTE
"""The grace period for a newly recorded job to appear in Ray."""
_MIN_BACKOFF, _LOST_JOB_BACKOFF = MINUTE, 5 * MINUTE
"""The initial backoff after a failure, and after a monitor job that recorded no result."""
_log = logging.getLogger("tondo.control")

PeriodicTask = Callable[[], bool | None]
"""A periodic task, which returns whether it started any work."""


class PeriodicTasks:
    """Runs periodic tasks at their intervals (µs). An interval of 0 disables a task.

    Each task first runs a quarter of its interval after startup, so it does not slow down startup
    but still runs on a platform that restarts often. Failed tasks are retried with backoff. The
    ``report`` callback receives the task name and its error, or None.
    """

    def __init__(
        self,
        clock: Clock,
        tasks: Mapping[str, tuple[int, PeriodicTask]],
        on_result: Callable[[str, Exception | None], None] = lambda name, error: None,
    ) -> None:
        self._clock = clock
        self._tasks = tasks
        self._due_times = {
            name: clock.now() + interval // 4 for name, (interval, _) in tasks.items() if interval
        }
        self.report = on_result
        self._failures = Counter[str]()
        for name in tasks.keys() - self._due_times.keys():
            on_result(name, None)  # it may have been failing before it was disabled

    def __call__(self) -> Mapping[str, int]:
        """Runs the tasks that are due. Returns ``{name: 1}`` for each task that started work."""
        started_tasks = {}
        for name, due_at in self._due_times.items():
            now, (interval, task) = self._clock.now(), self._tasks[name]
            if now < due_at:
                continue
            self._due_times[name] = now + interval
            try:
                if task():
                    started_tasks[name] = 1
            except Exception as error:
                _log.warning("%s failed to start: %s", name, error)
                self._due_times[name] = now + backoff_delay(
                    self._failures[name], _MIN_BACKOFF, interval
                )
                self._failures[name] += 1
                self.report(name, error)
            else:
                del self._failures[name]
                self.report(name, None)
        return started_tasks


@dataclass(frozen=True, slots=True)
class MonitorScheduler:
    """Starts the most overdue monitor check on each call.

    Quick checks are batched, because starting a process takes longer than the check. ``check``
    returns False if other checks are still running.
    """

    catalog: Catalog
    clock: Clock
    check: Callable[[Sequence[str]], bool]

    def __call__(self) -> bool:
        """Starts the most overdue check. Returns whether a job started."""
        now = self.clock.now()
        check_times = [
            (_next_check_time(monitor), monitor) for monitor in self.catalog.list("Monitor")
        ]
        due_monitors = [
            monitor for due_at, monitor in sorted(check_times, key=itemgetter(0)) if due_at <= now
        ]
        if not due_monitors:
            return False
        quick_checks = (
            [candidate for candidate in due_monitors[1:] if _can_use_input_counts(candidate)]
            if _can_use_input_counts(due_monitors[0])
            else []
        )
        names = [
            candidate.resource.name
            for candidate in (due_monitors[0], *quick_checks[: _MONITOR_BATCH_SIZE - 1])
        ]
        if not self.check(names):
            return False
        for name in names:
            # Reload the monitor: its check may have finished, or it may have been deleted.
            if (monitor := self.catalog.find("Monitor", name)) is not None:
                detail = {
                    **monitor.status.detail,
                    **_lost_check_detail(monitor),
                    _START_TIME_KEY: now,
                }
                self.catalog.set_status("Monitor", name, replace(monitor.status, detail=detail))
        return True


def _next_check_time(monitor: StoredResource) -> float:
    """Returns when the next check is due (UTC µs), or infinity for a manual monitor."""
    interval, detail = (
        MonitorSpec.model_validate(monitor.resource.spec).every,
        monitor.status.detail,
    )
    if not interval:
        return math.inf
    last_check_at, failures = (
        int(detail.get(_START_TIME_KEY, monitor.created_at)),
        int(detail.get("failures") or 0),
    )
    if _has_no_result(monitor):
        return last_check_at + backoff_delay(failures, _LOST_JOB_BACKOFF, interval)
    return last_check_at + (
        backoff_delay(failures - 1, _MIN_BACKOFF, interval) if failures else interval
    )


def _has_no_result(monitor: StoredResource) -> bool:
    """Returns whether the latest check started but has not recorded a result or an error."""
    detail = monitor.status.detail
    return _START_TIME_KEY in detail and bool(detail.get("at", 0) < detail[_START_TIME_KEY])


def _lost_check_detail(monitor: StoredResource) -> dict[str, object]:
    """Returns the status fields to add if a monitor's last job exited without a result.

    A single lost job is not reported, because a platform restart can cause it.
    """
    if not _has_no_result(monitor):
        return {}
    failures = int(monitor.status.detail.get("failures") or 0) + 1
    problem_fields = {"problem": "the job keeps exiting without a result"} if failures > 1 else {}
    return {"failures": failures, **problem_fields}


def _can_use_input_counts(monitor: StoredResource) -> bool:
    """Returns whether the check can use the replicas' input counts instead of reading rows."""
    spec = MonitorSpec.model_validate(monitor.resource.spec)
    return spec.rows == "served" and not spec.segment


@dataclass(frozen=True, slots=True)
class AdaptationScheduler:
    """Schedules traffic rebalancing for experiments, starting at most one job per call.

    The ``adapt`` callback returns whether the job started. A failed job is retried at the next
    interval.
    """

    catalog: Catalog
    clock: Clock
    adapt: Callable[[str], bool]
    _last_start_times: dict[str, int] = field(default_factory=dict)

    def __call__(self) -> bool:
        """Starts rebalancing the first experiment that is due. Returns whether a job started."""
        now = self.clock.now()
        for experiment in self.catalog.list_by_phase("Experiment", RUNNING):
            name, spec = (
                experiment.resource.name,
                ExperimentSpec.model_validate(experiment.resource.spec),
            )
            interval_start = max(
                stored_experiment_state(experiment.status).split_history(spec)[-1][0],
                self._last_start_times.get(name, 0),
            )
            if spec.adapt and now >= interval_start + spec.adapt and self.adapt(name):
                self._last_start_times[name] = now
                return True
        return False


@dataclass(frozen=True, slots=True)
class RolloutCheckScheduler:
    """Starts an outcome comparison for at most one rollout per call.

    ``check`` returns whether the job started.
    """

    catalog: Catalog
    clock: Clock
    check: Callable[[str], bool]
    _last_start_times: dict[str, int] = field(default_factory=dict)

    def __call__(self) -> bool:
        """Starts a comparison for the first rollout that is due. Returns whether a job started."""
        now = self.clock.now()
        for deployment in self.catalog.list_by_phase("Deployment", *STAGED_ROLLOUT_PHASES):
            name, spec = (
                deployment.resource.name,
                DeploymentSpec.model_validate(deployment.resource.spec),
            )
            progress = progress_from_status(deployment.status)
            stage = stage_at(spec.rollout, progress.stage)
            family = self.catalog.find("ModelFamily", spec.family)
            delay = label_delay(family.resource if family else None)
            if stage is None:
                continue
            # Outcomes arrive only after the label's delay, so check that part just as often.
            has_outcomes = delay < stage.length and now >= progress.began + delay
            period = stage.length - delay if has_outcomes else stage.length
            interval_start = max(progress.began, self._last_start_times.get(name, 0))
            interval = max(period // _CHECKS_PER_STAGE, _MIN_INTERVAL)
            if now >= interval_start + interval and self.check(name):
                self._last_start_times[name] = now
                return True
        return False


def close_lost_runs(platform: Installation, catalog: Catalog) -> bool:
    """Finalizes runs whose process has died. Returns whether any were found."""
    cutoff = platform.clock.now() - _STARTUP_GRACE
    runs = [run for run in catalog.list_by_phase("Run", *ACTIVE_PHASES) if run.updated_at < cutoff]
    inactive_runs = [
        run for run in runs if not is_run_active(platform.home.training / run.resource.name)
    ]
    cluster = platform.cluster()
    if not inactive_runs or cluster is None:
        return False
    # Some shared file systems do not expose locks to other machines.
    active_jobs = unfinished_jobs(cluster)
    lost_runs = [
        run.resource.name for run in inactive_runs if run.resource.spec["job"] not in active_jobs
    ]
    for name in lost_runs:
        run = catalog.get("Run", name)
        if run.status.phase in ACTIVE_PHASES:  # it may have ended since it was listed
            catalog.set_status(
                "Run", name, close_lost_run(platform.home, platform.settings, run).status
            )
    return bool(lost_runs)
