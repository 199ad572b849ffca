"""Filters ``tondo status`` and ``tondo doctor`` results for project members."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from tondo.app.access.hints import ASK_OPERATOR_HINT, adapt_hint_to_role
from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.ownership import projects_by_subject
from tondo.app.catalog.run_phases import job_id_for_run
from tondo.app.errors import TondoError
from tondo.app.installation.jobs.ray_jobs import unfinished_jobs
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.diagnostics.results.status import CheckOutcome
from tondo.app.monitoring.diagnostics.service.doctor import BROKEN, NOTICE, OK
from tondo.app.monitoring.diagnostics.service.status import DOWN, JOB_SUBJECT_PREFIX, UP, StatusRow
from tondo.app.operations.project_lookup import projects_by_family, resource_project
from tondo.app.serving.deployments import AttentionItem

_NOT_RUNNING_STATES = (DOWN, "not answering", "-", "0")


def visible_rows(
    platform: MetadataStores, caller: Identity, rows: Sequence[StatusRow]
) -> list[StatusRow]:
    """Returns the status rows for the caller's projects and for shared components.

    Details of shared components can mention any project, so they are hidden unless the caller can
    view all projects.
    """
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return list(rows)
    projects, filtered_rows = _subject_projects(platform, rows), []
    for row in rows:
        project = projects.get(row.subject, "")
        if caller.may(Role.VIEWER, project):
            filtered_rows.append(replace(row, why=adapt_hint_to_role(caller, row.why, project)))
        elif not row.subject:
            filtered_rows.append(
                replace(row, why="" if _finding_state(row) == OK else ASK_OPERATOR_HINT)
            )
    return filtered_rows


def to_doctor_findings(
    rows: Sequence[StatusRow], problems: Sequence[AttentionItem]
) -> Iterator[CheckOutcome]:
    """Converts status rows and open issues into ``tondo doctor`` findings."""
    for row in rows:
        state, summary = _finding_state(row), f"desired: {row.desired}, running: {row.running}"
        if state == OK:
            yield CheckOutcome(row.process, state, summary)
        elif row.subject.startswith("Deployment/"):
            yield CheckOutcome(
                row.process, state, row.why or summary, f"Run: tondo why {row.subject}"
            )
        elif row.subject.startswith(("models/", "streams/")):
            yield CheckOutcome(row.process, state, f"{summary}; {row.why}", "Run: tondo logs")
        else:
            yield CheckOutcome(row.process, state, summary, row.why)
    for problem in problems:
        yield CheckOutcome(
            f"{problem['kind']}/{problem['name']}", BROKEN, problem["text"], problem["hint"]
        )


def _finding_state(row: StatusRow) -> str:
    is_scaled_to_zero = row.running == "0" and row.desired.startswith("0 to ")
    if row.running in _NOT_RUNNING_STATES and not is_scaled_to_zero:
        return BROKEN
    # A process that is up has its counters in ``why``; other rows use it only for problems.
    has_problem = "failing for" in row.why if row.running == UP else bool(row.why)
    return NOTICE if has_problem else OK


def _subject_projects(platform: MetadataStores, rows: Sequence[StatusRow]) -> Mapping[str, str]:
    """Maps each resource that a status row can refer to (its subject) to the owning project."""
    with platform.catalog() as catalog:
        resources = catalog.resources()
    family_projects = projects_by_family(platform)
    projects = {
        resource.address: resource_project(resource, family_projects) for resource in resources
    }
    cluster = platform.cluster()
    if cluster is not None and any(row.subject.startswith(JOB_SUBJECT_PREFIX) for row in rows):
        with suppress(TondoError):  # the status must work while parts of the platform fail
            projects |= {
                f"{JOB_SUBJECT_PREFIX}{job}": project
                for job, project in unfinished_jobs(cluster).items()
            }
    runs = (resource for resource in resources if resource.kind == "Run")
    projects |= {
        f"{JOB_SUBJECT_PREFIX}{job_id_for_run(run.name)}": projects[run.address] for run in runs
    }
    return projects | projects_by_subject(resources)
