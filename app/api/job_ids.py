"""Namespaces job ids by project, because Ray's ids are global to the cluster.

A job is submitted under the id that the user chose. If that id is already in use, it is submitted
as ``ID@PROJECT``, but project members still refer to it as ``ID``. User-chosen ids cannot contain
``@``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.api.results.ray_jobs import RayJobDetails
from tondo.app.catalog.run_phases import job_id_for_run
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.jobs.ray_jobs import CHORE_KINDS, user_job_id

_LIST_HINT = "List the jobs: ray job list"


@dataclass(frozen=True, slots=True)
class Job:
    """A job's Ray id, details and project. The project is "" for an operator's job."""

    ray_id: str
    data: RayJobDetails
    project: str

    @property
    def full_id(self) -> str:
        """The fully qualified job id, ``ID@PROJECT``, or the Ray id for an operator's job."""
        return f"{user_job_id(self.ray_id)}@{self.project}" if self.project else self.ray_id


@dataclass(frozen=True, slots=True)
class JobIdResolver:
    """Resolves a caller's job ids to Ray ids. ``fetch`` looks up a job by its Ray id."""

    who: Identity
    fetch: Callable[[str], Job | None]

    def find(self, name: str) -> Job:
        """Finds a job by ``ID`` or ``ID@PROJECT``. Raises NotFound, or BadInput if ambiguous."""
        job_id, _, project = name.partition("@")
        if project:
            matches = [
                job for job in self._find_visible(job_id, [project]) if job.project == project
            ]
        else:
            matches = self._find_visible(job_id, self.who.roles)
        if not matches:
            raise NotFound(f'Job "{name}" not found', _LIST_HINT)
        if len(matches) > 1 and not self.who.may(Role.VIEWER, ALL_PROJECTS):
            hint = f"Use one of these ids: {', '.join(job.full_id for job in matches)}"
            raise BadInput(f'job id "{name}" is ambiguous: it exists in several projects', hint)
        return matches[0]

    def allocate_ray_id(self, job_id: str, project: str) -> str:
        """Returns the Ray id to use for a new job.

        Raises BadInput if ``job_id`` is reserved or already used by a job that the caller can see.
        """
        if job_id.startswith(job_id_for_run("")):
            hint = "Choose another id."
            raise BadInput(
                f"ids that start with {job_id_for_run('')} are reserved for training runs", hint
            )
        if self._find_visible(job_id, [*self.who.roles, project]):
            hint = "Choose a different job id, or omit the id to have one generated."
            raise BadInput(f'a job with the id "{job_id}" already exists', hint)
        if self.who.may(Role.OPERATOR, ALL_PROJECTS):  # they can see every job, so the id is free
            return job_id
        # These prefixes are reserved for the platform's own view and monitor jobs.
        is_reserved = job_id.startswith(tuple(f"{kind}-" for kind in CHORE_KINDS))
        return f"{job_id}@{project}" if is_reserved or self.fetch(job_id) else job_id

    def list_visible(self, jobs: Iterable[Job]) -> list[tuple[str, Job]]:
        """Returns the jobs visible to the caller, each with an id that ``find`` accepts."""
        visible_jobs = [job for job in jobs if self.who.may(Role.VIEWER, job.project)]
        if self.who.may(Role.VIEWER, ALL_PROJECTS):
            return [(job.ray_id, job) for job in visible_jobs]
        id_counts = Counter(user_job_id(job.ray_id) for job in visible_jobs)
        return [
            (
                job.full_id if id_counts[user_job_id(job.ray_id)] > 1 else user_job_id(job.ray_id),
                job,
            )
            for job in visible_jobs
        ]

    def _find_visible(self, job_id: str, projects: Iterable[str]) -> list[Job]:
        ray_ids = [
            job_id,
            *(f"{job_id}@{each}" for each in sorted({*projects} - {"", ALL_PROJECTS})),
        ]
        jobs = (self.fetch(each) for each in ray_ids)
        return [job for job in jobs if job and self.who.may(Role.VIEWER, job.project)]
