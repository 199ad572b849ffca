"""The MLflow proxy, which authenticates callers and routes them to their project's workspace."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from http.client import responses
from typing import Any

import httpx
import orjson
from anyio import from_thread
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import Response

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role, caller
from tondo.app.api.auth_middleware import AsgiApp, Message, Receive, Scope, Send
from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.audit import (
    describe_download,
    describe_write,
    is_logging_request,
    is_read_request,
    parse_json_object,
    record_response,
)
from tondo.app.api.tracking.default_experiment import (
    DEFAULT_EXPERIMENT_NAME,
    with_default_experiment,
)
from tondo.app.api.tracking.workspaces import workspace_for_project
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.installation.audit_log.record import MLFLOW_KIND, audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.operations.permissions import require_role
from tondo.app.operations.reading import (
    record_read,
)
from tondo.serving.inputs.json_limits import check_json_size
from tondo.serving.refusals import RejectedRequest, is_denial
from tondo.serving.web.access import require_local_host
from tondo.serving.web.problem import error_status, format_error_reason

MLFLOW_PREFIX = "/mlflow"
_WORKSPACE_HEADER = "x-mlflow-workspace"
_SUPPORTED_ROUTES = re.compile(
    r"/api/(3\.0/mlflow/server-info|2\.0/(mlflow-artifacts|mlflow/(artifacts|experiments|"
    r"logged-models|metrics|model-versions|registered-models|runs))(/.*)?)"
)
"""The supported routes. MLflow's other APIs, such as secrets and jobs, are not exposed."""
_UPDATE_RUN_PATH = "/api/2.0/mlflow/runs/update"
_TERMINAL_STATUSES = ("FINISHED", "FAILED", "KILLED")
_ERROR_CODES = {401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 404: "ENDPOINT_NOT_FOUND"}

RunEndCallback = Callable[[str, dict[str, Any], str], None]
"""A callback that receives a finished run's project, MLflow data and experiment name."""


class Tracking:
    """An ASGI proxy that forwards authorized requests to the ``mlflow`` application."""

    def __init__(
        self,
        mlflow: AsgiApp,
        platform: Platform,
        callers: Callers,
        refusals: Refusals,
        on_run_end: RunEndCallback,
    ) -> None:
        self._mlflow, self._authenticator, self._on_run_end = mlflow, callers, on_run_end
        self._platform, self._refusals = platform, refusals
        self._workspaces = set[str]()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        if scope["type"] == "lifespan":
            await self._handle_lifespan(receive, send)
            return
        if scope["type"] != "http":
            await self._mlflow(scope, receive, send)
            return
        path, headers = scope["path"].removeprefix(MLFLOW_PREFIX), Headers(scope=scope)
        identity, is_write = None, not is_read_request(scope["method"], path)
        try:
            identity = await run_in_threadpool(self._authenticate, headers)
            project = _resolve_project(identity, headers.get(_WORKSPACE_HEADER, ""))
            if _SUPPORTED_ROUTES.fullmatch(path) is None:
                raise NotFound(
                    f"MLflow endpoint {path} is not supported", "Use a standalone MLflow server."
                )
            require_role(
                identity, Role.DEVELOPER if is_write else Role.VIEWER, project or ALL_PROJECTS
            )
        except TondoError as error:
            if (is_denied := is_denial(error)) or is_write:
                authorization = headers.get("authorization", "")
                actor = (
                    identity.name
                    if identity
                    else self._refusals.unauthenticated_actor(authorization)
                )
                summary = f"{scope['method']}: {error_status(error)[1]}"
                self._refusals.add(
                    RejectedRequest(
                        actor, MLFLOW_KIND, scope["path"], summary, error.what, is_denied
                    )
                )
            await _error_response(error)(scope, receive, send)
            return
        caller.set(identity)
        workspace = await self._ensure_workspace(project)
        mlflow_scope: Scope = {
            **scope,
            "path": path,
            "root_path": "",
            "headers": _upstream_headers(scope, workspace),
        }
        if project:
            get_default_id = partial(self._ensure_default_experiment, project)
            mlflow_scope, receive = await with_default_experiment(
                mlflow_scope, receive, get_default_id
            )
        if not is_write:
            if subject := describe_download(project, path):
                send = partial(self._send_download, subject, send)
            await self._mlflow(mlflow_scope, receive, send)
        elif is_logging_request(scope["method"], path):
            await self._forward_logging(mlflow_scope, receive, send, project, identity.name)
        else:
            await self._forward_write(mlflow_scope, receive, send, project)

    async def _send_download(self, subject: str, send: Send, message: Message) -> None:
        if message["type"] == "http.response.start" and message["status"] < 400:
            await run_in_threadpool(record_read, self._platform, "download", subject)
        await send(message)

    async def _handle_lifespan(self, receive: Receive, send: Send) -> None:
        """Handles ASGI lifespan events, flushing buffered audit entries on shutdown."""
        await receive()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await run_in_threadpool(self._refusals.write)
        await send({"type": "lifespan.shutdown.complete"})

    def _authenticate(self, headers: Headers) -> Identity:
        if self._authenticator.is_auth_disabled:
            require_local_host(headers.get("host", "").encode() or b"no host")
        authorization = headers.get("authorization", "")
        return self._authenticator.authenticate_key(
            authorization
        ) or self._authenticator.authenticate_sign_on(authorization)

    async def _ensure_workspace(self, project: str) -> str:
        """Returns a project's workspace, creating it in MLflow on first use."""
        name = workspace_for_project(project)
        if project and name not in self._workspaces:
            response = await self._request_json(
                "POST", "/api/3.0/mlflow/workspaces", json={"name": name}
            )
            if "workspace" in response or response.get("error_code") == "RESOURCE_ALREADY_EXISTS":
                self._workspaces.add(name)
        return name

    async def _ensure_default_experiment(self, project: str) -> str:
        """Returns the id of a project's default experiment, creating it on first use."""
        find_experiment = partial(
            self._get_json,
            project,
            "experiments/get-by-name",
            experiment_name=DEFAULT_EXPERIMENT_NAME,
        )
        if "experiment" not in (response := await find_experiment()):
            path, headers = (
                "/api/2.0/mlflow/experiments/create",
                {_WORKSPACE_HEADER: workspace_for_project(project)},
            )
            await self._request_json(
                "POST", path, json={"name": DEFAULT_EXPERIMENT_NAME}, headers=headers
            )
            response = (
                await find_experiment()
            )  # also works if a concurrent request created it first
        return str(response.get("experiment", {}).get("experiment_id", 0))

    async def _forward_write(
        self, scope: Scope, receive: Receive, send: Send, project: str
    ) -> None:
        """Forwards a write request to MLflow and audits its outcome before responding."""
        request = Request(scope, receive)
        body = await request.body()
        check_json_size(body)
        fields = {**request.query_params, **parse_json_object(body)}
        audit_fields = describe_write(project, scope["method"], scope["path"], fields)

        async def replay_body() -> Message:
            return {"type": "http.request", "body": body, "more_body": False}

        def audit_and_forward() -> list[Message]:  # in a thread, so it survives a disconnect
            with audit_attempt(self._platform, *audit_fields) as attempt:
                messages = from_thread.run(self._forward, scope, replay_body)
                record_response(attempt, scope["path"], messages[0]["status"], _join_body(messages))
            return messages

        try:
            messages = await run_in_threadpool(audit_and_forward)
        except TondoError as error:  # the audit log cannot be written
            await _error_response(error)(scope, receive, send)
            return
        for message in messages:
            await send(message)

    async def _forward_logging(
        self, scope: Scope, receive: Receive, send: Send, project: str, actor: str
    ) -> None:
        """Forwards a logging request. Only failures and run completion are recorded."""
        messages = await self._forward(scope, receive)
        if (status := messages[0]["status"]) >= 400:
            summary = f"{scope['method']}: {responses.get(status, status)}"
            reason = str(parse_json_object(_join_body(messages)).get("error_code", ""))
            failure = RejectedRequest(
                actor, MLFLOW_KIND, MLFLOW_PREFIX + scope["path"], summary, reason, is_denied=False
            )
            self._refusals.add(failure)
        elif scope["path"] == _UPDATE_RUN_PATH and status == 200:
            run_info = orjson.loads(_join_body(messages))["run_info"]
            if run_info["status"] in _TERMINAL_STATUSES:
                await self._record_finished_run(run_info["run_id"], project)
        for message in messages:
            await send(message)

    async def _forward(self, scope: Scope, receive: Receive) -> list[Message]:
        """Calls MLflow and returns the buffered response messages."""
        messages = list[Message]()

        async def collect(message: Message) -> None:
            messages.append(message)

        await self._mlflow(scope, receive, collect)
        return messages

    async def _record_finished_run(self, run_id: str, project: str) -> None:
        run = (await self._get_json(project, "runs/get", run_id=run_id))["run"]
        params = {"experiment_id": run["info"]["experiment_id"]}
        experiment = (await self._get_json(project, "experiments/get", **params))["experiment"]
        await run_in_threadpool(self._on_run_end, project, run, experiment["name"])

    async def _get_json(self, project: str, endpoint: str, **params: str) -> dict[str, Any]:
        headers = {_WORKSPACE_HEADER: workspace_for_project(project)}
        return await self._request_json(
            "GET", f"/api/2.0/mlflow/{endpoint}", params=params, headers=headers
        )

    async def _request_json(self, method: str, path: str, **request_options: Any) -> dict[str, Any]:
        """Sends an internal request to MLflow and returns the JSON response."""
        transport = httpx.ASGITransport(app=self._mlflow)
        async with httpx.AsyncClient(transport=transport, base_url="http://mlflow") as client:
            response = await client.request(method, path, **request_options)
        data: dict[str, Any] = orjson.loads(response.content or b"{}")
        return data


def _resolve_project(identity: Identity, requested_project: str) -> str:
    """Returns the requested project, defaulting to the caller's only project.

    Raises BadInput if no project was requested and the caller belongs to several.
    """
    projects = sorted(project for project in identity.roles if project != ALL_PROJECTS)
    if requested_project or not projects:
        return requested_project
    if len(projects) > 1:
        hint = f"Set MLFLOW_WORKSPACE to one of these projects: {', '.join(projects)}."
        raise BadInput(
            "a workspace is required because the key has access to several projects", hint
        )
    return projects[0]


def _join_body(messages: Iterable[Message]) -> bytes:
    return b"".join(message.get("body", b"") for message in messages)


def _upstream_headers(scope: Scope, workspace: str) -> list[tuple[bytes, bytes]]:
    """Returns the headers to forward, with the workspace added and the API key removed."""
    headers: Iterable[tuple[bytes, bytes]] = scope["headers"]
    other_headers = [
        (n, v) for n, v in headers if n not in (b"authorization", _WORKSPACE_HEADER.encode())
    ]
    return [*other_headers, (_WORKSPACE_HEADER.encode(), workspace.encode())]


def _error_response(error: TondoError) -> Callable[[Scope, Receive, Send], Awaitable[None]]:
    """Builds an error response in the format that MLflow clients expect."""
    status, _ = error_status(error)
    body = {
        "error_code": _ERROR_CODES.get(status, "BAD_REQUEST"),
        "message": format_error_reason(error),
    }
    return Response(orjson.dumps(body), status, media_type="application/json")
