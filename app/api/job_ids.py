"""Gives each project its own job ids, although Ray has one set of ids for the whole cluster.

Ray gets the id that the submitter chose. If that is taken, Ray gets ``ID@PROJECT``, and
the project's members still see and use ``ID``. Users cannot choose an id with ``@``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.api.results.ray_jobs import RayJobDetails
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.jobs.ray_jobs import CHORES, chosen_id
from tondo.app.runs.service.request import job_of

_LIST = "List them: ray job list"


@dataclass(frozen=True, slots=True)
class Job:
    """Ray's id and description of a job, and its project, which is "" for an operator's job."""

    ray_id: str
    data: RayJobDetails
    project: str

    @property
    def full_id(self) -> str:
        """The id that is unambiguous for every caller."""
        return f"{chosen_id(self.ray_id)}@{self.project}" if self.project else self.ray_id


@dataclass(frozen=True, slots=True)
class JobIds:
    """The jobs as one caller names them. ``fetch`` returns the job with one of Ray's ids."""

    who: Identity
    fetch: Callable[[str], Job | None]

    def find(self, name: str) -> Job:
        """The job ``ID`` or ``ID@PROJECT``. Raises NotFound, and BadInput if there are several."""
        id, _, project = name.partition("@")
        if project:
            matches = [job for job in self._visible(id, [project]) if job.project == project]
        else:
            matches = self._visible(id, self.who.roles)
        if not matches:
            raise NotFound(f'Job "{name}" not found', _LIST)
        if len(matches) > 1 and not self.who.may(Role.VIEWER, EVERYWHERE):
            hint = f"Use one of these ids: {', '.join(job.full_id for job in matches)}"
            raise BadInput(f'several of your projects have a job "{name}"', hint)
        return matches[0]

    def for_new_job(self, id: str, project: str) -> str:
        """Ray's id for a new job. Raises BadInput if the caller can see a job with that id."""
        if id.startswith(job_of("")):
            hint = "Choose another."
            raise BadInput(f"ids that begin with {job_of('')} belong to trainings", hint)
        if self._visible(id, [*self.who.roles, project]):
            hint = "Choose another id, or leave it out to get a new one."
            raise BadInput(f'a job with the id "{id}" already exists', hint)
        if self.who.may(Role.OPERATOR, EVERYWHERE):  # they can see every job, so the id is free
            return id
        # The platform may need such an id later, for the view or monitor of any project.
        is_reserved = id.startswith(tuple(f"{kind}-" for kind in CHORES))
        return f"{id}@{project}" if is_reserved or self.fetch(id) else id

    def listed(self, jobs: Iterable[Job]) -> list[tuple[str, Job]]:
        """The jobs that the caller may see, each with an id that ``find`` accepts."""
        visible = [job for job in jobs if self.who.may(Role.VIEWER, job.project)]
        if self.who.may(Role.VIEWER, EVERYWHERE):
            return [(job.ray_id, job) for job in visible]
        uses = Counter(chosen_id(job.ray_id) for job in visible)
        return [
            (job.full_id if uses[chosen_id(job.ray_id)] > 1 else chosen_id(job.ray_id), job)
            for job in visible
        ]

    def _visible(self, id: str, projects: Iterable[str]) -> list[Job]:
        ray_ids = [id, *(f"{id}@{each}" for each in sorted({*projects} - {"", EVERYWHERE}))]
        jobs = (self.fetch(each) for each in ray_ids)
        return [job for job in jobs if job and self.who.may(Role.VIEWER, job.project)]
