"""Proxies the Ray Jobs API, so that Ray's client and CLI work with a Tondo API key.

Requests are forwarded to Ray's dashboard, which only the platform can access because its token
grants full control. Permissions are the same as for training with uploaded code, and a job runs
with its submitter's identity.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from secrets import token_hex
from typing import Annotated, Any
from urllib.parse import quote

import orjson
from fastapi import Path, Request, Response, WebSocket
from fastapi.concurrency import run_in_threadpool
from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role, caller
from tondo.app.api.auth_middleware import WS_POLICY_VIOLATION
from tondo.app.api.job_ids import Job, JobIdResolver
from tondo.app.api.results.ray_jobs import (
    DeletedRayJob,
    RayJobDetails,
    RayJobLogs,
    RayVersion,
    StoppedRayJob,
    SubmittedRayJob,
)
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.errors import BadInput, TondoError, Unavailable
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.process_mark import marking_variables
from tondo.app.installation.jobs.submitters import (
    JOBS_ADDRESS_VARIABLE,
    DelegatedIdentity,
    is_set_by_platform,
    resolve_submitter,
    submitter_variables,
)
from tondo.app.models.runs import job_admission
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import require_role, scope_to_caller
from tondo.app.operations.project_lookup import projects_by_family

routes = RouteGroup("Ray jobs")
_NAME_PATTERN = r"^\w[\w.-]*$"
_SCRIPT_PATTERN = re.compile(r"(?<=\s)(-m [\w.]+|[\w./-]+\.(py|sh))(?=\s|$)")
_AUDIT_KIND = "Job"
_CUSTOM_PYTHON_FIELDS = ("conda", "container", "image_uri", "py_executable")
_UV_RUN_PATTERN = re.compile(r"\buv run\b")
PathSegment = Annotated[str, Path(pattern=_NAME_PATTERN)]
JobName = Annotated[str, Path(pattern=r"^\w[\w.-]*(@[\w.-]+)?$")]


class RuntimeEnv(BaseModel):
    """A job's Ray runtime environment. Other fields are forwarded unchanged."""

    model_config = ConfigDict(extra="allow")

    env_vars: dict[str, Any] | None = None


class NewJob(BaseModel):
    """A job submission from Ray's client. Other fields are forwarded unchanged."""

    model_config = ConfigDict(extra="allow")

    entrypoint: str
    submission_id: Annotated[str | None, Field(pattern=_NAME_PATTERN)] = None
    metadata: dict[str, str] | None = None
    runtime_env: RuntimeEnv | None = None


@routes.add("GET", "/version", Role.VIEWER, Scope.CHOSEN, result=RayVersion)
def version(platform: PlatformDep, who: Caller) -> Response:
    """Returns the cluster's Ray version."""
    return _forward_to_ray(platform, "GET", "version")


@routes.add(
    "GET", "/packages/{protocol}/{package}", Role.DEVELOPER, Scope.CHOSEN, response_class=Response
)
def find_package(
    platform: PlatformDep, who: Caller, protocol: PathSegment, package: PathSegment
) -> Response:
    """Checks whether a job's package has already been uploaded."""
    authorize_code_upload(platform.settings, who, None)
    return _forward_to_ray(platform, "GET", f"packages/{protocol}/{package}")


@routes.add(
    "PUT", "/packages/{protocol}/{package}", Role.DEVELOPER, Scope.CHOSEN, response_class=Response
)
async def send_package(
    platform: PlatformDep,
    who: Caller,
    request: Request,
    protocol: PathSegment,
    package: PathSegment,
) -> Response:
    """Uploads a job's package as an archive."""
    authorize_code_upload(platform.settings, who, None)
    path, body = f"packages/{protocol}/{package}", await request.body()

    def upload() -> Response:
        with audit_attempt(platform, _AUDIT_KIND, package, "upload"):
            return _forward_change(platform, f"upload {package}", "PUT", path, body)

    return await run_in_threadpool(upload)


@routes.add("POST", "/jobs/", Role.DEVELOPER, Scope.CHOSEN, result=SubmittedRayJob)
def submit(platform: PlatformDep, who: Caller, request: NewJob, http: Request) -> Response:
    """Submits a job to the ``project`` in its metadata, or to the caller's only project."""
    metadata = {
        k: v
        for k, v in (request.metadata or {}).items()
        if k not in ray_jobs.RESERVED_METADATA_KEYS
    }
    project = _resolve_job_project(platform, who, metadata.get(ray_jobs.PROJECT_METADATA_KEY, ""))
    platform.require_primary()
    refuse_during_handover(platform.home)
    metadata |= {ray_jobs.PROJECT_METADATA_KEY: project, "by": who.name}
    if parent_job := who.job if isinstance(who, DelegatedIdentity) else "":
        metadata[ray_jobs.PARENT_METADATA_KEY] = parent_job
    job_id = request.submission_id or f"raysubmit_{token_hex(8)}"
    attempt = audit_attempt(
        platform, _AUDIT_KIND, job_id, "submit", _entrypoint_program(request.entrypoint)
    )
    with attempt, job_admission(platform, project, parent_job):  # the lock also reserves the id
        ray_id = _job_id_resolver(platform, who).allocate_ray_id(job_id, project)
        submitter = resolve_submitter(platform, who, project)
        identity_variables = submitter_variables(
            submitter and replace(submitter, job=ray_id, host=http.url.netloc)
        )
        job = _with_identity(request.model_dump(exclude_none=True), identity_variables)
        body = orjson.dumps(job | {"submission_id": ray_id, "metadata": metadata})
        response = _forward_change(platform, f"submit {job_id}", "POST", "jobs/", body, ray_id)
    return Response(
        _restore_job_id(bytes(response.body).decode(), ray_id), media_type=response.media_type
    )


def _with_identity(job: Mapping[str, Any], identity_variables: Mapping[str, str]) -> dict[str, Any]:
    """Adds the submitter's identity to a job's environment variables.

    Address variables that the job sets explicitly are not overridden.
    """
    runtime_env = _without_identity(job.get("runtime_env"))
    variables = {**identity_variables, **runtime_env.get("env_vars", {})}
    if identity_variables:
        variables |= marking_variables(variables)
    has_custom_python = any(map(runtime_env.get, _CUSTOM_PYTHON_FIELDS)) or _UV_RUN_PATTERN.search(
        job["entrypoint"]
    )
    if has_custom_python and is_set_by_platform(
        JOBS_ADDRESS_VARIABLE, variables.get(JOBS_ADDRESS_VARIABLE)
    ):
        # Ray could not import our module there, and its state API would fail with the job client.
        del variables[JOBS_ADDRESS_VARIABLE]
    return {**job, "runtime_env": {**runtime_env, "env_vars": variables}}


def _without_identity(runtime_env: Mapping[str, Any] | None) -> dict[str, Any]:
    """Returns a runtime environment without the platform's identity variables."""
    environment = dict(runtime_env or {})
    variables = environment.pop("env_vars", None) or {}
    if user_variables := {
        n: value for n, value in variables.items() if not is_set_by_platform(n, value)
    }:
        environment["env_vars"] = user_variables
    return environment


def _entrypoint_program(entrypoint: str) -> str:
    """Extracts the script or module name from an entrypoint.

    Arguments and environment variables are omitted, because they may contain secrets.
    """
    script = _SCRIPT_PATTERN.search(entrypoint)
    return script[0] if script else next((w for w in entrypoint.split() if "=" not in w), "")


@routes.add("GET", "/jobs/", Role.VIEWER, Scope.CHOSEN)
def list_jobs(platform: PlatformDep, who: Caller) -> list[RayJobDetails]:
    """Lists the jobs in projects that the caller can access."""
    family_projects = projects_by_family(platform)
    details: list[RayJobDetails] = orjson.loads(_forward_to_ray(platform, "GET", "jobs/").body)
    jobs = (
        Job(data["submission_id"] or "", data, _job_project(data, family_projects))
        for data in details
    )
    return [
        _job_details(who, job, name)
        for name, job in _job_id_resolver(platform, who).list_visible(jobs)
    ]


@routes.add("GET", "/jobs/{job}", Role.VIEWER, Scope.CHOSEN)
def show_job(platform: PlatformDep, who: Caller, job: JobName) -> RayJobDetails:
    """Returns a job's details, including its status and any failure reason."""
    return _job_details(who, _job_id_resolver(platform, who).find(job), job)


@routes.add("GET", "/jobs/{job}/logs", Role.VIEWER, Scope.CHOSEN, result=RayJobLogs)
def logs(platform: PlatformDep, who: Caller, job: JobName) -> Response:
    """Returns a job's logs."""
    ray_id = _job_id_resolver(platform, who).find(job).ray_id
    response = _forward_to_ray(platform, "GET", f"jobs/{ray_id}/logs")
    text = _restore_job_id(bytes(response.body).decode(), ray_id)
    return Response(text, response.status_code, media_type=response.media_type)


@routes.websocket("/jobs/{job}/logs/tail")
async def follow(socket: WebSocket, job: str) -> None:
    """Streams a job's logs until it exits."""
    platform, identity = socket.app.state.platform, caller.get()
    assert identity is not None, "the middleware has not authenticated the caller"
    try:
        ray_id = (await run_in_threadpool(_job_id_resolver(platform, identity).find, job)).ray_id
        client = await run_in_threadpool(ray_jobs.create_job_client, _cluster(platform))
    except TondoError:
        await socket.close(WS_POLICY_VIOLATION)
        return
    await socket.accept()
    async for lines in client.tail_job_logs(ray_id):
        await socket.send_text(_restore_job_id(lines, ray_id))
    await socket.close()


@routes.add("POST", "/jobs/{job}/stop", Role.DEVELOPER, Scope.CHOSEN, result=StoppedRayJob)
def stop(platform: PlatformDep, who: Caller, job: JobName) -> Response:
    """Stops a job."""
    ray_id = _authorize_change(platform, who, job)
    with audit_attempt(platform, _AUDIT_KIND, job, "stop") as attempt:
        response = _forward_change(platform, f"stop {job}", "POST", f"jobs/{ray_id}/stop")
        result: StoppedRayJob = orjson.loads(response.body)
        if result.get("stopped") is False:
            attempt.outcome, attempt.reason = FAILED, "the job had already finished"
    return response


@routes.add("DELETE", "/jobs/{job}", Role.DEVELOPER, Scope.CHOSEN, result=DeletedRayJob)
def delete(platform: PlatformDep, who: Caller, job: JobName) -> Response:
    """Deletes a finished job's record."""
    ray_id = _authorize_change(platform, who, job)
    with audit_attempt(platform, _AUDIT_KIND, job, "delete"):
        return _forward_change(platform, f"delete {job}", "DELETE", f"jobs/{ray_id}", ray_id=ray_id)


def _authorize_change(platform: Platform, identity: Identity, name: str) -> str:
    """Checks that the caller can stop or delete a job, and returns its Ray id.

    Jobs without a project require the operator role.
    """
    job = _job_id_resolver(platform, identity).find(name)
    require_role(
        identity, Role.DEVELOPER if job.project else Role.OPERATOR, job.project or ALL_PROJECTS
    )
    return job.ray_id


def _forward_change(
    platform: Platform, action: str, method: str, path: str, body: bytes = b"", ray_id: str = ""
) -> Response:
    """Forwards a write request to Ray. Raises BadInput if Ray rejects it."""
    response = _forward_to_ray(platform, method, path, body)
    if response.status_code != 200:
        reason = _restore_job_id(bytes(response.body).decode().strip().rpartition("\n")[2], ray_id)
        raise BadInput(f"Ray failed to {action}: {reason}", "List the jobs: ray job list")
    return response


def _restore_job_id(text: str, ray_id: str) -> str:
    """Replaces the Ray id in ``text`` with the id that the submitter chose."""
    return text.replace(ray_id, ray_jobs.user_job_id(ray_id))


def _resolve_job_project(platform: Platform, identity: Identity, requested_project: str) -> str:
    """Returns a new job's project, or "" for an operator's job.

    Raises BadInput if the project is ambiguous, Forbidden if the caller cannot run code in it, and
    NotFound if it does not exist.
    """
    project = requested_project or scope_to_caller(platform, identity).project
    if not project and not identity.may(Role.OPERATOR, ALL_PROJECTS):
        hint = f"""Add --metadata-json '{{"{ray_jobs.PROJECT_METADATA_KEY}": "NAME"}}'."""
        raise BadInput("the job does not specify a project", hint)
    authorize_code_upload(platform.settings, identity, project or ALL_PROJECTS)
    if project:
        with platform.catalog() as catalog:
            catalog.get("Project", project)
    return project


def _job_id_resolver(platform: Platform, identity: Identity) -> JobIdResolver:
    def fetch_job(ray_id: str) -> Job | None:
        response = _forward_to_ray(platform, "GET", f"jobs/{quote(ray_id, safe='@')}")
        if response.status_code == 404:
            return None
        if response.status_code != 200:
            message = f"Ray's dashboard returned status {response.status_code}"
            raise Unavailable(message, "Try again, or run: tondo status")
        data: RayJobDetails = orjson.loads(response.body)
        return Job(ray_id, data, _job_project(data, projects_by_family(platform)))

    return JobIdResolver(identity, fetch_job)


def _job_project(job: RayJobDetails, family_projects: Mapping[str, str]) -> str:
    """Returns a job's project, or "" for platform and operator jobs."""
    metadata = job["metadata"] or {}
    return metadata.get(ray_jobs.PROJECT_METADATA_KEY) or family_projects.get(
        metadata.get("model", ""), ""
    )


def _job_details(identity: Identity, job: Job, name: str) -> RayJobDetails:
    """Returns a job's details. Only owners see its environment, which may contain secrets."""
    details, is_owner = job.data.copy(), identity.may(Role.OWNER, job.project)
    details["runtime_env"] = _without_identity(details.get("runtime_env")) if is_owner else {}
    if details["submission_id"] == job.ray_id:  # Ray also finds a job by the id of its driver
        details["submission_id"] = name
    metadata = details["metadata"] or {}
    if parent_job := metadata.get(ray_jobs.PARENT_METADATA_KEY):
        details["metadata"] = {
            **metadata,
            ray_jobs.PARENT_METADATA_KEY: ray_jobs.user_job_id(parent_job),
        }
    return details


def _forward_to_ray(platform: Platform, method: str, path: str, body: bytes = b"") -> Response:
    """Forwards a request to Ray's dashboard and returns the response."""
    status, content, media_type = ray_jobs.ask(_cluster(platform), method, f"/api/{path}", body)
    return Response(content, status, media_type=media_type)


def _cluster(platform: Platform) -> Cluster:
    cluster = platform.cluster()
    assert cluster is not None, "the jobs API requires a running cluster"
    return cluster
