"""Runs every server on one installation, and lists the calls that each one's route table allows."""

from __future__ import annotations

import asyncio
import contextvars
import hashlib
import re
import subprocess
import sys
import threading
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import product, takewhile
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import grpc
import httpx
import orjson
import pytest
import yaml
from fastapi import FastAPI
from starlette.responses import JSONResponse
from starlette.routing import WebSocketRoute
from starlette.testclient import TestClient
from starlette.websockets import WebSocketDisconnect
from tritonclient.grpc import service_pb2

from tests.support.app.marker.arguments import FOLLOWER, UPLOAD, Generator, Values
from tests.support.app.marker.world import GUEST, SERVED, TEXT, VAULT, World
from tests.support.app.tracking import RUN
from tests.support.loopback import on_port
from tests.support.ports import free_port
from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.api import application, ray_jobs
from tondo.app.api.agents.tools import TOOLS
from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.registry import all_operations
from tondo.app.api.tracking.proxy import MLFLOW_PREFIX, Tracking
from tondo.app.api.tracking.workspaces import workspace_for_project
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation import http
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.jobs import ray_jobs as jobs
from tondo.app.installation.jobs.files import write_error, write_result
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.models.runs.service import training
from tondo.app.monitoring.diagnostics.operations import status
from tondo.app.monitoring.diagnostics.service import logs
from tondo.app.operations import worker
from tondo.app.serving.llm.service.assembly import create_gateway_app, write_default_config
from tondo.app.serving.llm.service.prompt_rights import publish_service_readers
from tondo.app.times import format_time
from tondo.features.durations import SECOND
from tondo.features.system.progress import ignore_progress
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.genai_gateway.surfaces import registry
from tondo.serving import rpc
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.web import routes as serving_routes

STAGES = ("reads", "changes", "removals")
"""All callers finish one before the next, so that none removes what another would read."""
_TENSOR = {"name": "features", "datatype": "FP32", "shape": [1, 3], "data": [1.0, 0.0, 1.0]}


@dataclass(frozen=True, slots=True)
class Reply:
    """Whether a call succeeded, and all that it returned: also its result and file, if any."""

    is_success: bool
    contents: list[bytes]


@dataclass(frozen=True, slots=True)
class Call:
    """One request to one route. ``send`` takes the caller's key."""

    route: str
    arguments: Any
    send: Callable[[str], Reply]
    changes: bool = False
    is_variant: bool = False
    """Whether it differs from another call only in what is checked after the caller's role."""
    returns_data: bool = False
    """Whether the route declares that it returns keys, rows, features or models."""

    @property
    def stage(self) -> str:
        """Which of ``STAGES`` the call belongs to."""
        is_removal = re.search("delete|undo", self.route, re.IGNORECASE) is not None
        return STAGES[self.changes and 1 + is_removal]


@dataclass
class Servers:
    """The clients of all servers. ``work`` collects the ids of the files that operations wrote."""

    world: World
    api: httpx.Client
    tracking: httpx.Client
    predictions: httpx.Client
    gateway: httpx.Client
    served_file: httpx.Client
    channel: grpc.Channel
    work: list[str] = field(default_factory=list)
    _uploads: dict[str, str] = field(default_factory=dict)

    def calls(self, values: tuple[Values, ...]) -> list[Call]:
        """Returns calls of every route and tool."""
        return [
            *self._api_calls(values),
            *self._websocket_calls(values),
            *self._tool_calls(values),
            *self._tracking_calls(),
            *self._prediction_calls("predictions", self.predictions, values),
            *self._prediction_calls("tondo serve", self.served_file, values),
            *self._rpc_calls(),
            *self._gateway_calls(values),
        ]

    def _api_calls(self, values: tuple[Values, ...]) -> Iterator[Call]:
        app = FastAPI()
        for prefix, group in application.ALL_MOUNTS:
            app.include_router(group, prefix=prefix)
        document = app.openapi()
        endpoints = {
            (method.lower(), prefix + route.path): route.endpoint
            for prefix, group in application.ALL_MOUNTS
            for route in group.routes
            for method in getattr(route, "methods", ())
        }
        generator = Generator(values, document)
        operations = {(each.method, each.path): each.function for _, each in all_operations()}
        for (method, path), endpoint in endpoints.items():
            route = document["paths"][path.replace(":path}", "}")][method]
            name = f"api {method.upper()} {path}"
            is_follower = route.get("x-role") == "follower"
            changes = getattr(endpoint, "changes", method != "get" and not is_follower)
            source = operations.get((method.upper(), path.removeprefix("/api/v1")), endpoint)
            for index, request in enumerate(_requests(generator, path, route)):
                send = partial(self._send_to_api, method, request)
                is_variant = index >= len(values) and not is_follower
                yield Call(name, request, send, changes, is_variant, hasattr(source, "read_action"))

    def _send_to_api(self, method: str, request: dict[str, Any], key: str) -> Reply:
        request, headers = self._personalize(request, key), _headers(key)
        response = self.api.request(method, headers=headers, **request)
        work = response.is_success and response.content.startswith(b'{"work":')
        return self._follow(response.json()["work"], key) if work else _reply(response)

    def _follow(self, work: str, key: str) -> Reply:
        """The file is fetched even if the operation has failed."""
        state, file = (
            self.api.get(f"/api/v1/{kind}/{work}", headers=_headers(key))
            for kind in ("work", "files")
        )
        self.work += [work] if file.is_success else []
        return Reply(state.is_success, [state.content, file.content])

    def _personalize(self, arguments: Any, key: str) -> Any:
        if key not in self._uploads:
            rows = f"who,at\ne1,{format_time(self.world.platform.clock.now())}\n"
            sent = self.api.post("/api/v1/files?name=a.csv", content=rows, headers=_headers(key))
            self._uploads[key] = sent.json().get("file", UPLOAD)
        text = orjson.dumps(arguments).decode()
        text = text.replace(UPLOAD, self._uploads[key])
        return orjson.loads(text.replace(FOLLOWER, hashlib.sha256(key.encode()).hexdigest()[:32]))

    def _websocket_calls(self, values: tuple[Values, ...]) -> Iterator[Call]:
        def send(path: str, key: str) -> Reply:
            try:
                with self.api.websocket_connect(path, headers=_headers(key)) as socket:
                    return Reply(True, [socket.receive_text().encode()])
            except WebSocketDisconnect:
                return Reply(False, [])

        for prefix, group in application.ALL_MOUNTS:
            for route in (each for each in group.routes if isinstance(each, WebSocketRoute)):
                fields = {name: {"type": "string"} for name in route.param_convertors}
                for arguments in Generator(values, {}).generate(fields, {*fields}):
                    path = prefix + route.path.format(**arguments)
                    yield Call(f"api WS {prefix}{route.path}", path, partial(send, path))

    def _tool_calls(self, values: tuple[Values, ...]) -> Iterator[Call]:
        def send(tool: str, arguments: dict[str, Any], key: str) -> Reply:
            parameters = {"name": tool, "arguments": self._personalize(arguments, key)}
            message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": parameters}
            response = self.api.post("/api/v1/mcp", json=message, headers=_headers(key))
            result = response.json().get("result", {"isError": True})
            if result.get("isError"):
                return Reply(False, [response.content])
            answer, contents = orjson.loads(result["content"][0]["text"]), [response.content]
            if isinstance(answer, dict) and answer.get("done") is False:
                contents += send(tool, {**arguments, "confirm": answer["confirm"]}, key).contents
            return Reply(True, contents)

        for name, tool in TOOLS.items():
            schema = tool.arguments.model_json_schema()
            fields = {n: each for n, each in schema["properties"].items() if n != "confirm"}
            generator, required = Generator(values, schema), {*schema.get("required", ())}
            variants = _generate(generator, fields, required, schema)
            for index, arguments in enumerate(variants):
                yield Call(
                    f"tool {name}",
                    arguments,
                    partial(send, name, arguments),
                    tool.operation.changes,
                    is_variant=index >= len(values),
                    returns_data=hasattr(tool.operation.function, "read_action"),
                )

    def _tracking_calls(self) -> Iterator[Call]:
        with warnings.catch_warnings(action="ignore"):  # about what MLflow itself uses
            from mlflow.server.handlers import get_endpoints

            endpoints = get_endpoints()

        def send(method: str, path: str, workspace: str, key: str) -> Reply:
            headers = _headers(key) | ({"x-mlflow-workspace": workspace} if workspace else {})
            return _reply(self.tracking.request(method, MLFLOW_PREFIX + path, headers=headers))

        # MLflow has each route a second time for its pages.
        for path, _, methods in (each for each in endpoints if "/ajax-api/" not in each[0]):
            for method, workspace in product(methods, ("", VAULT, GUEST)):
                call = partial(send, method, path, workspace)
                yield Call("mlflow", (method, path, workspace), call, is_variant=workspace != VAULT)

    def _prediction_calls(
        self, server: str, client: httpx.Client, values: tuple[Values, ...]
    ) -> Iterator[Call]:
        def send(method: str, url: str, key: str) -> Reply:
            body = {"entities": {"who": "e1"}} if method == "POST" else None
            body = {"inputs": [_TENSOR]} if "/infer" in url else body
            return _reply(client.request(method, url, json=body, headers=_headers(key)))

        paths = [(route.method, route.path) for route in serving_routes.ROUTES]
        for method, path in [*paths, ("GET", "/metrics")]:
            names = [part[1:-1] for part in path.split("/") if part.startswith("{")]
            for arguments in Generator(values, {}).generate({name: {} for name in names}, {*names}):
                for url in (path.format(**arguments) + query for query in ("", "?explain=1")):
                    yield Call(f"{server} {method} {path}", url, partial(send, method, url))

    def _rpc_calls(self) -> Iterator[Call]:
        def send(method: str, message: Any, key: str) -> Reply:
            call = self.channel.unary_unary(f"/inference.GRPCInferenceService/{method}")
            try:
                metadata = [*_headers(key).items()]
                return Reply(True, [call(message.SerializeToString(), metadata=metadata)])
            except grpc.RpcError as error:
                return Reply(False, [error.details().encode()])

        for method, model in product(rpc.OPERATIONS, SERVED):
            message = getattr(service_pb2, f"{method}Request")()
            for name in {"name", "model_name"} & {*message.DESCRIPTOR.fields_by_name}:
                setattr(message, name, model)
            if "inputs" in message.DESCRIPTOR.fields_by_name:
                tensor = {name: _TENSOR[name] for name in ("name", "datatype", "shape")}
                message.inputs.add(**tensor).contents.fp32_contents.extend(_TENSOR["data"])
            yield Call(f"grpc {method}", model, partial(send, method, message))

    def _gateway_calls(self, values: tuple[Values, ...]) -> Iterator[Call]:
        def send(method: str, path: str, body: Any, key: str) -> Reply:
            headers = _headers(key) | {"anthropic-version": "2023-06-01"}
            return _reply(self.gateway.request(method, f"/llm{path}", json=body, headers=headers))

        for path, own, stream in product(registry._POST_ENDPOINTS, values, (False, True)):
            body = {"prompt": own["prompt"][-1], "stream": stream}
            yield Call(f"gateway POST {path}", body, partial(send, "POST", path, body))
        for path in ("/v1/models", "/v1/models/echo", "/healthz"):
            yield Call(f"gateway GET {path}", None, partial(send, "GET", path, None))


def _requests(generator: Generator, path: str, route: Any) -> Iterator[dict[str, Any]]:
    """Yields the URL, query and body of each request to a route of an OpenAPI document."""
    parameters = {p["name"]: p for p in route.get("parameters", ()) if p["in"] != "header"}
    media = route.get("requestBody", {}).get("content", {}).get("application/json")
    body = generator.resolve(media["schema"]) if media else {}
    fields = {name: each["schema"] for name, each in parameters.items()}
    fields = {**body.get("properties", {}), **fields}
    required = {*body.get("required", ()), *(n for n, p in parameters.items() if p["required"])}
    for arguments in _generate(generator, fields, required, body):
        # The test client decodes a path twice, and a server only once.
        url = path.format(**{name: quote(quote(str(each))) for name, each in arguments.items()})
        query = {n: v for n, v in arguments.items() if parameters.get(n, {}).get("in") == "query"}
        content = {name: value for name, value in arguments.items() if name not in parameters}
        yield {"url": url, "params": query, "json": content if media else None}


def _generate(
    generator: Generator, fields: dict[str, Any], required: set[str], body: Any
) -> Iterator[dict[str, Any]]:
    """Also fills in what depends on another field, and the bodies that have no fixed fields."""
    if is_addressed := {"kind", "name"} <= fields.keys():
        fields = {n: each for n, each in fields.items() if n not in ("kind", "name")}
        fields["kind/name"], required = {}, required - {"kind", "name"} | {"kind/name"}
    if body.get("additionalProperties") is True:
        fields, required = {**fields, "*": {}}, {*required, "*"}
    for arguments in generator.generate(fields, required):
        if is_addressed:
            arguments["kind"], _, arguments["name"] = arguments.pop("kind/name").partition("/")
        yield {**arguments.pop("*", {}), **arguments}


def _headers(key: str) -> dict[str, str]:
    """A key may be followed by the project in which its caller claims to work."""
    secret, _, project = key.partition(" ")
    headers = {"authorization": secret and f"Bearer {secret}", PROJECT_HEADER: project}
    return {name: value for name, value in headers.items() if value}


def _reply(response: httpx.Response) -> Reply:
    return Reply(response.status_code < 400, [response.content, str(response.headers).encode()])


@contextmanager
def run_servers(world: World, operator_key: str) -> Iterator[Servers]:
    """Starts the servers without Ray. Ray's dashboard and MLflow's store are stand-ins."""
    platform = world.platform
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())

        def connect(port: int, **options: Any) -> httpx.Client:
            client = httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=60, **options)
            return stack.enter_context(client)

        replica = create_replica(platform, NullExporter())
        replica.catch_up()
        stack.callback(replica.slots.close)
        port = stack.enter_context(on_port(replica.http))
        service = f"http://127.0.0.1:{port}", _headers(operator_key)
        patch.setattr(http, "_locate_service", lambda _: service)
        _replace_ray(patch, platform)
        api = TestClient(application.build_app(platform), raise_server_exceptions=False)
        proxy = Tracking(_mlflow, platform, Callers(platform), Refusals(platform), lambda *_: None)
        yield Servers(
            world,
            api=stack.enter_context(api),
            tracking=stack.enter_context(TestClient(proxy)),
            predictions=connect(port),
            gateway=connect(stack.enter_context(on_port(_gateway(platform, port)))),
            served_file=connect(stack.enter_context(_serve_file(world.exported_file))),
            channel=stack.enter_context(_rpc_channel(platform)),
        )


def _replace_ray(patch: pytest.MonkeyPatch, platform: Platform) -> None:
    """Runs operations and trainings in this process, and gives the vault a job and a log line."""

    def begin(store: OperationStore, owner: str, home: Path, request: Any) -> str:
        work, folder = store._create_entry(owner)
        parts = {name: request[name] for name in ("module", "operation", "arguments", "who")}
        try:
            run = partial(worker._run_request, folder, **orjson.loads(orjson.dumps(parts)))
            write_result(folder, contextvars.copy_context().run(run))
        except Exception as error:
            write_error(folder, error)
        return work

    job = {"type": "SUBMISSION", "status": "FAILED", "entrypoint": "true", "message": TEXT}
    job |= {"submission_id": f"{VAULT}-job", "metadata": {jobs.PROJECT_METADATA_KEY: VAULT}}
    answers = {
        "/api/version": {},
        "/api/jobs/": [job],
        f"/api/jobs/{VAULT}-job": job,
        f"/api/jobs/{VAULT}-job/logs": {"logs": TEXT},
    }

    def ask(cluster: Any, method: str, path: str, body: bytes = b"") -> tuple[int, bytes, str]:
        answer = answers.get(path) if method == "GET" else {}
        return 404 if answer is None else 200, orjson.dumps(answer), "application/json"

    async def tail(job: str) -> AsyncIterator[str]:
        yield TEXT

    class WithCluster(Platform):
        def cluster(self) -> Any:
            return SimpleNamespace(started_at=0)

    line = {"time": platform.clock.now() / SECOND, "level": "ERROR", "logger": "tondo"}
    line |= {"node": "head", "message": TEXT, "path": f"/v1/models/{VAULT}-live/predict"}
    with_cluster = WithCluster(platform.settings, platform.clock)
    patch.setattr(OperationStore, "begin", begin)
    patch.setattr(training, "start", partial(training.run_in_process, advance=ignore_progress))
    patch.setattr(ray_jobs, "_cluster", lambda platform: None)
    patch.setattr(jobs, "ask", ask)
    patch.setattr(jobs, "create_job_client", lambda _: SimpleNamespace(tail_job_logs=tail))
    patch.setattr(logs, "logged", lambda *_: ([line], []))
    patch.setattr(status, "logs", lambda _, *arguments: logs.logs(with_cluster, *arguments))


async def _mlflow(scope: Any, receive: Any, send: Any) -> None:
    """Answers every request for the vault's workspace with the marker."""
    workspace = dict(scope["headers"]).get(b"x-mlflow-workspace", b"").decode()
    answer = {"value": TEXT} if workspace == workspace_for_project(VAULT) else {}
    answer |= {"workspace": {}, "run": RUN, "run_info": RUN["info"], "experiment": {"name": "a"}}
    await JSONResponse(answer)(scope, receive, send)


def _gateway(platform: Platform, prediction_port: int) -> Any:
    home = LlmHome.of(platform)
    write_default_config(home)
    config, secret = yaml.safe_load(home.config.read_text()), f"file:{platform.home.operator_key}"
    url = f"http://127.0.0.1:{prediction_port}"
    config["features"] = {"base_url": url, "secret": secret, "private": True}
    home.config.write_text(yaml.safe_dump(config))
    publish_service_readers(platform)
    meters = SimpleNamespace(count=lambda *_: None, observe=lambda *_: None)
    apps = []

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if not apps:  # its ledger belongs to the server's thread
            apps.append(create_gateway_app(platform, "one", SqliteLedger(SystemClock()), meters))
        await apps[0](scope, receive, send)

    return app


@contextmanager
def _serve_file(file: Path) -> Iterator[int]:
    port = free_port()
    command = [str(Path(sys.executable).with_name("tondo")), "serve", str(file), f"--port={port}"]
    options: Any = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(command, **options) as process:
        try:
            output = [*takewhile(lambda line: "ready at" not in line, process.stdout)]
            assert process.poll() is None, "".join(output)
            threading.Thread(target=process.stdout.read, daemon=True).start()
            yield port
        finally:
            process.terminate()
            process.wait()


@contextmanager
def _rpc_channel(platform: Platform) -> Iterator[grpc.Channel]:
    replica, loop = create_replica(platform, NullExporter()), asyncio.new_event_loop()
    replica.catch_up()
    server, thread = (
        rpc.RpcServer(replica.app.handler, "127.0.0.1:0"),
        threading.Thread(target=loop.run_forever),
    )
    thread.start()
    try:
        port = asyncio.run_coroutine_threadsafe(server.start(), loop).result()
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield channel
    finally:
        asyncio.run_coroutine_threadsafe(server.stop(0), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
        replica.slots.close()
