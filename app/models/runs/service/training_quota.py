"""Measures each project's training usage and enforces its quotas."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase

from tondo.app.catalog.resources import Resource, Status, StoredResource
from tondo.app.catalog.run_phases import (
    ACTIVE_PHASES,
    PENDING,
    SUCCEEDED,
    UNCHANGED,
    job_id_for_run,
)
from tondo.app.catalog.run_status import family_from_run_id
from tondo.app.catalog.specs import QuotaSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import QuotaUsedUp
from tondo.app.governance.quotas import (
    USAGE_WINDOW,
    TrainingUsage,
    count_deployments,
    data_usage_by_project,
    exhausted_quota_reason,
    quotas_for_project,
    replica_usage,
    training_usage,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.submitters import current_job_id
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.models.runs.service.compute_usage import (
    USAGE_FILE,
    iter_standalone_usage,
    load_usage,
)
from tondo.app.models.runs.service.costs import run_costs
from tondo.app.models.runs.service.run_folder import has_exited
from tondo.app.models.runs.service.training_slots import (
    TrainingSlot,
    admission_lock,
    held_slots,
    hold_slot,
)
from tondo.app.operations.project_lookup import projects_by_family
from tondo.features.durations import HOUR, SECOND

_QuotaSnapshot = tuple[Sequence[Resource], Mapping[str, str], Mapping[str, TrainingUsage]]
"""The training quotas, each model family's project, and each project's usage."""


@dataclass(slots=True)
class TrainingQuotas:
    """Checks whether a new training run would exceed a quota.

    Usage is expensive to compute, so it is cached until ``renew``. The run being admitted (``run``)
    and its parent job (``job``) are not counted.
    """

    platform: Platform
    run: str = ""
    job: str = ""
    _cached_snapshot: _QuotaSnapshot | None = None

    def clear_cache(self) -> None:
        """Clears the cached usage. Call this after starting a run."""
        self._cached_snapshot = None

    def over(self, family: str) -> str:
        """Returns the reason a family's next run must wait, or "" if it can start."""
        return self.project_wait_reason(self._snapshot()[1].get(family, ""))

    def project_wait_reason(self, project: str) -> str:
        """Returns the reason a project's next run must wait, or "" if it can start."""
        quotas, _, usage = self._snapshot()
        return exhausted_quota_reason(quotas_for_project(quotas, project), project, usage[project])

    def _snapshot(self) -> _QuotaSnapshot:
        if self._cached_snapshot is None:
            self._cached_snapshot = self._load()
        return self._cached_snapshot

    def _load(self) -> _QuotaSnapshot:
        with self.platform.catalog() as catalog:
            quotas = [entry.resource for entry in catalog.list("Quota")]
            specs = [QuotaSpec.model_validate(quota.spec) for quota in quotas]
            limits = [
                value
                for spec in specs
                for value in (spec.trainings, spec.cpu_hours, spec.gpu_hours)
            ]
            if all(limit is None for limit in limits):
                return (), {}, defaultdict(TrainingUsage)
            projects = projects_by_family(self.platform)
            return (
                quotas,
                projects,
                _usage_by_project(self.platform, catalog, projects, self.run, self.job),
            )


def check_training_quota(platform: Platform, family: str, run_id: str) -> None:
    """Raises Conflict if starting this run would exceed its project's quota."""
    _raise_if_over_quota(TrainingQuotas(platform, run_id, current_job_id()).over(family))


def check_project_quota(platform: Platform, project: str) -> None:
    """Raises Conflict if a project cannot start another run or job now."""
    _raise_if_over_quota(TrainingQuotas(platform).project_wait_reason(project))


@contextmanager
def job_admission(platform: Platform, project: str, parent_job: str = "") -> Iterator[None]:
    """Checks the quota and holds the admission lock while a user job is submitted.

    A user job counts as one run, and shares the quota slot of the submitting job ``parent_job``.
    Raises Conflict if the quota is exceeded.
    """
    with admission_lock(platform.home):
        _raise_if_over_quota(TrainingQuotas(platform, job=parent_job).project_wait_reason(project))
        yield


@contextmanager
def training_slot(platform: Platform, family: str, run_id: str) -> Iterator[None]:
    """Holds a quota slot for an in-process run. Raises Conflict if the quota is exceeded."""
    with ExitStack() as stack:
        if current_job_id() != job_id_for_run(run_id):  # else it was admitted with its job
            with admission_lock(platform.home):
                check_training_quota(platform, family, run_id)
                stack.enter_context(
                    hold_slot(platform.home, TrainingSlot(run_id, family, current_job_id()))
                )
        yield


def _raise_if_over_quota(reason: str) -> None:
    if reason:
        raise QuotaUsedUp(
            reason, "Wait for other runs to finish, or ask an operator to raise the quota."
        )


def with_usage(platform: Platform, quota: StoredResource) -> StoredResource:
    """Returns the quota with each project's usage in its status."""
    with platform.catalog() as catalog:
        usage = _usage_by_project(platform, catalog, projects_by_family(platform))
        deployments = list(catalog.resources("Deployment"))
    deployment_counts = count_deployments(deployments)
    data = data_usage_by_project(platform, quota.resource)
    rows = [
        {"project": project, "deployments": deployment_counts[project], **usage[project].data()}
        | data.get(project, {})
        | replica_usage(deployments, quota.resource, project)
        for project in sorted({*usage, *deployment_counts, *data})
        if fnmatchcase(project, quota.resource.spec["given"])
    ]
    return replace(quota, status=Status(quota.generation, detail={"used": rows}))


def _usage_by_project(
    platform: Installation,
    catalog: Catalog,
    projects: Mapping[str, str],
    excluded_run: str = "",
    job: str = "",
) -> Mapping[str, TrainingUsage]:
    """Returns each project's training usage, excluding a run that ``job`` is about to start.

    A user job counts as one run. If it has started other runs or jobs, those are counted instead.
    """
    now, cluster = platform.clock.now(), platform.cluster()
    runs, open_runs = defaultdict[str, list[StoredResource]](list), defaultdict[str, set[str]](set)
    for run in catalog.list_created_since("Run", now - USAGE_WINDOW):
        runs[projects.get(run.resource.spec["model"], "")].append(
            _with_compute_time(platform.home, platform.settings, run)
        )
    open_jobs = {} if cluster is None else ray_jobs.unfinished_job_metadata(cluster)
    parent_jobs = {
        (
            job_metadata.get(ray_jobs.PROJECT_METADATA_KEY, ""),
            job_metadata.get(ray_jobs.PARENT_METADATA_KEY, ""),
        )
        for job_metadata in open_jobs.values()
    }
    for name, family, parent in _active_runs(platform, catalog, open_jobs):
        open_runs[projects.get(family, "")].add(name)
        parent_jobs.add((projects.get(family, ""), parent))
    for job_id, metadata in open_jobs.items():
        project = metadata.get(ray_jobs.PROJECT_METADATA_KEY, "")
        if project and job_id != job and (project, job_id) not in parent_jobs:
            open_runs[project].add(f"Job/{job_id}")
    usage = defaultdict[str, TrainingUsage](TrainingUsage)
    usage |= {
        p: training_usage(runs[p], open_runs[p] - {excluded_run}, now) for p in {*runs, *open_runs}
    }
    for family, compute_time in iter_standalone_usage(platform.home, now - USAGE_WINDOW):
        project = family[1:] if family.startswith("@") else projects.get(family, "")
        project_usage = usage[project]
        usage[project] = replace(
            project_usage,
            cpu_hours=project_usage.cpu_hours + compute_time.cpu * SECOND / HOUR,
            gpu_hours=project_usage.gpu_hours + compute_time.gpu * SECOND / HOUR,
        )
    return usage


def _active_runs(
    platform: Installation, catalog: Catalog, open_jobs: Mapping[str, Mapping[str, str]]
) -> Iterator[TrainingSlot]:
    """Yields the active training runs, possibly with duplicates.

    Held slots and submitted jobs are included, because a run only appears in the catalog a few
    seconds after it starts.
    """
    yield from held_slots(platform.home)
    is_cluster_down = platform.cluster() is None
    for run in catalog.list_by_phase("Run", *ACTIVE_PHASES):
        # While the platform is down, nothing records the end of a run that was killed.
        folder = platform.home.training / run.resource.name  # created when its job is submitted
        has_lost_job = is_cluster_down and run.status.phase == PENDING and folder.exists()
        if not (has_lost_job or has_exited(folder)):
            yield TrainingSlot(
                run.resource.name, run.resource.spec["model"], run.resource.spec["job"]
            )
    for job_id, metadata in open_jobs.items():
        if (name := job_id.removeprefix(job_id_for_run(""))) != job_id and not _has_ended(
            platform.home, catalog, name
        ):
            yield TrainingSlot(
                name,
                metadata.get("model") or family_from_run_id(name),
                metadata.get(ray_jobs.PARENT_METADATA_KEY, ""),
            )


def _has_ended(home: Home, catalog: Catalog, name: str) -> bool:
    """Returns whether a run has finished, even if its job is still exiting."""
    run = catalog.find("Run", name)
    if run is None or run.status.phase in ACTIVE_PHASES:
        return False
    # A search that was interrupted can be resumed under the same id.
    is_search = (home.training / name / "search").exists()
    return run.status.phase in (SUCCEEDED, UNCHANGED) or not is_search


def _with_compute_time(home: Home, settings: Settings, run: StoredResource) -> StoredResource:
    """Adds the last saved compute time to the status of an active or killed run."""
    if "cpuSeconds" in run.status.detail:
        return run
    compute_time = load_usage(home.training / run.resource.name / USAGE_FILE)
    costs: Mapping[str, object]
    costs = {} if compute_time is None else run_costs(compute_time, settings.training)
    return replace(run, status=replace(run.status, detail={**run.status.detail, **costs}))
