"""Ray's routes for jobs, with which its own client and command work for everybody with a key.

Ray's dashboard answers them, to which only the platform itself has access: its token allows
everything. What a caller may do follows the rules for trainings with code from elsewhere, and a
job acts as whoever submitted it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from secrets import token_hex
from typing import Annotated, Any

import orjson
from fastapi import Path, Request, Response, WebSocket
from fastapi.concurrency import run_in_threadpool
from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import EVERYWHERE, Identity, Role, caller
from tondo.app.api.entrance import REFUSED
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.models.request import job_of
from tondo.app.models.training_quota import admitting_job
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import Data, of_caller, refuse_without
from tondo.app.operations.sent_code import refuse_code
from tondo.app.operations.subjects import families_in
from tondo.app.platform import jobs
from tondo.app.platform.change_record import on_record
from tondo.app.platform.cluster import Cluster
from tondo.app.platform.compose import Platform
from tondo.app.platform.settings import SUBMITTER_VARIABLE
from tondo.app.platform.submitters import submitter_for, variables_for

routes = Routes("Ray jobs")
_NAME = r"^\w[\w.-]*$"
_SCRIPT = re.compile(r"(?<=\s)(-m [\w.]+|[\w./-]+\.(py|sh))(?=\s|$)")
Name = Annotated[str, Path(pattern=_NAME)]


class RuntimeEnv(BaseModel):
    """Ray's runtime environment of a job; what is not named here is passed on."""

    model_config = ConfigDict(extra="allow")

    env_vars: dict[str, Any] | None = None


class NewJob(BaseModel):
    """What Ray's client sends to start a job; what is not named here is passed on."""

    model_config = ConfigDict(extra="allow")

    entrypoint: str
    submission_id: Annotated[str | None, Field(pattern=_NAME)] = None
    metadata: dict[str, str] | None = None
    runtime_env: RuntimeEnv | None = None


@routes.add("GET", "/version", Role.VIEWER, Scope.CHOSEN)
def version(platform: Installed, who: Caller) -> Response:
    """The version of Ray that runs here."""
    return _answer(platform, "GET", "version")


@routes.add("GET", "/packages/{protocol}/{package}", Role.DEVELOPER, Scope.CHOSEN)
def find_package(platform: Installed, who: Caller, protocol: Name, package: Name) -> Response:
    """Whether a folder that a job needs was sent before."""
    refuse_code(platform, who, None)
    return _answer(platform, "GET", f"packages/{protocol}/{package}")


@routes.add("PUT", "/packages/{protocol}/{package}", Role.DEVELOPER, Scope.CHOSEN)
async def send_package(
    platform: Installed, who: Caller, request: Request, protocol: Name, package: Name
) -> Response:
    """Takes a folder that a job needs, as an archive."""
    refuse_code(platform, who, None)
    path, body = f"packages/{protocol}/{package}", await request.body()
    return await run_in_threadpool(_answer, platform, "PUT", path, body)


@routes.add("POST", "/jobs/", Role.DEVELOPER, Scope.CHOSEN)
def submit(platform: Installed, who: Caller, request: NewJob, http: Request) -> Response:
    """Starts a job for the ``project`` in its metadata, or the only one that the caller has."""
    metadata = {k: v for k, v in (request.metadata or {}).items() if k not in jobs.RESERVED}
    project = _project_for(platform, who, metadata.get(jobs.PROJECT, ""))
    id = request.submission_id or f"raysubmit_{token_hex(8)}"
    if id.startswith(job_of("")):
        raise BadInput(f"ids that begin with {job_of('')} belong to trainings", "Choose another.")
    about = {"submission_id": id, "metadata": {**metadata, jobs.PROJECT: project, "by": who.name}}
    submitter = submitter_for(platform, who, project)
    identity = variables_for(submitter and replace(submitter, job=id, host=http.url.netloc))
    job = _without_submitter(request.model_dump(exclude_none=True))
    job["runtime_env"]["env_vars"] = job["runtime_env"].get("env_vars", {}) | identity
    body, program = orjson.dumps(job | about), _program(request.entrypoint)
    with admitting_job(platform, project):
        return _change(platform, id, "submit", "POST", "jobs/", body, program)


def _without_submitter(job: Data) -> Data:
    """A job without the variable that says whom it acts for, which is the platform's business."""
    environment = dict(job.get("runtime_env") or {})
    variables = environment.pop("env_vars", None) or {}
    if others := {name: text for name, text in variables.items() if name != SUBMITTER_VARIABLE}:
        environment["env_vars"] = others
    return {**job, "runtime_env": environment}


def _program(entrypoint: str) -> str:
    """The script or module that a job runs. Its arguments and variables may be secret."""
    script = _SCRIPT.search(entrypoint)
    return script[0] if script else next((w for w in entrypoint.split() if "=" not in w), "")


@routes.add("GET", "/jobs/", Role.VIEWER, Scope.CHOSEN)
def list_jobs(platform: Installed, who: Caller) -> list[Data]:
    """The jobs of projects that the caller may see."""
    families, known = families_in(platform), orjson.loads(_answer(platform, "GET", "jobs/").body)
    homes = ((job, _home(job, families)) for job in known)
    return [_shown(who, job, home) for job, home in homes if who.may(Role.VIEWER, home)]


@routes.add("GET", "/jobs/{job}", Role.VIEWER, Scope.CHOSEN)
def show_job(platform: Installed, who: Caller, job: Name) -> Data:
    """One job, with its state and the reason of a failure."""
    return _shown(who, *_found(platform, who, job))


@routes.add("GET", "/jobs/{job}/logs", Role.VIEWER, Scope.CHOSEN)
def logs(platform: Installed, who: Caller, job: Name) -> Response:
    """What a job has printed."""
    _found(platform, who, job)
    return _answer(platform, "GET", f"jobs/{job}/logs")


@routes.websocket("/jobs/{job}/logs/tail")
async def follow(socket: WebSocket, job: str) -> None:
    """Sends what a job prints, until it ends."""
    platform, who = socket.app.state.platform, caller.get()
    assert who is not None, "the entrance has not identified the caller"
    try:
        await run_in_threadpool(_found, platform, who, job)
        client = await run_in_threadpool(jobs.client, _cluster(platform))
    except TondoError:
        await socket.close(REFUSED)
        return
    await socket.accept()
    async for lines in client.tail_job_logs(job):
        await socket.send_text(lines)
    await socket.close()


@routes.add("POST", "/jobs/{job}/stop", Role.DEVELOPER, Scope.CHOSEN)
def stop(platform: Installed, who: Caller, job: Name) -> Response:
    """Ends a job."""
    _check_may_end(platform, who, job)
    return _change(platform, job, "stop", "POST", f"jobs/{job}/stop")


@routes.add("DELETE", "/jobs/{job}", Role.DEVELOPER, Scope.CHOSEN)
def delete(platform: Installed, who: Caller, job: Name) -> Response:
    """Removes the record of a job that has ended."""
    _check_may_end(platform, who, job)
    return _change(platform, job, "delete", "DELETE", f"jobs/{job}")


def _check_may_end(platform: Platform, who: Identity, job: str) -> None:
    """Raises Forbidden unless the caller may end a job; those of no project are the operators'."""
    _, home = _found(platform, who, job)
    refuse_without(who, Role.DEVELOPER if home else Role.OPERATOR, home or EVERYWHERE)


def _change(
    platform: Platform,
    job: str,
    action: str,
    method: str,
    path: str,
    body: bytes = b"",
    what: str = "",
) -> Response:
    """Passes a change on, which is put on record first. Raises BadInput if Ray refuses it."""
    with on_record(platform, "Job", job, action, what):
        answer = _answer(platform, method, path, body)
        if answer.status_code != 200:
            reason = bytes(answer.body).decode().strip().rpartition("\n")[2]
            raise BadInput(f"Ray did not {action} {job}: {reason}", "List the jobs: ray job list")
    return answer


def _project_for(platform: Platform, who: Identity, named: str) -> str:
    """The project of a new job, or "" for an operator's.

    Raises BadInput if it is not clear, Forbidden if the caller may not run code for it, NotFound.
    """
    project = named or of_caller(platform, who).project
    if not project and not who.may(Role.OPERATOR, EVERYWHERE):
        hint = f"""Add --metadata-json '{{"{jobs.PROJECT}": "NAME"}}'."""
        raise BadInput("the job does not name its project", hint)
    refuse_code(platform, who, project or EVERYWHERE)
    if project:
        with platform.catalog() as catalog:
            catalog.get("Project", project)
    return project


def _found(platform: Platform, who: Identity, name: str) -> tuple[Data, str]:
    """A job and its project. Raises NotFound for one that the caller may not see."""
    answer = _answer(platform, "GET", f"jobs/{name}")
    if answer.status_code == 200:
        job = orjson.loads(answer.body)
        home = _home(job, families_in(platform))
        if who.may(Role.VIEWER, home):
            return job, home
    raise NotFound(f'Job "{name}" not found', "List them: ray job list")


def _home(job: Data, families: Mapping[str, str]) -> str:
    """The project of a job; "" for those of the platform and its operators."""
    metadata = job["metadata"] or {}
    return metadata.get(jobs.PROJECT) or families.get(metadata.get("model", ""), "")


def _shown(who: Identity, job: Data, home: str) -> Data:
    """A job without its environment, which may have passwords, for those who only look."""
    return _without_submitter(job) if who.may(Role.OWNER, home) else {**job, "runtime_env": {}}


def _answer(platform: Platform, method: str, path: str, body: bytes = b"") -> Response:
    """Ray's own answer."""
    status, content, kind = jobs.ask(_cluster(platform), method, f"/api/{path}", body)
    return Response(content, status, media_type=kind)


def _cluster(platform: Platform) -> Cluster:
    cluster = platform.cluster()
    assert cluster is not None, "this API runs on the cluster"
    return cluster
