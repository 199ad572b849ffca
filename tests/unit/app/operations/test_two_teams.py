"""One team performs every changing operation through every interface, and harms no other team.

After each attempt the other teams' data is unchanged, the answer has none of their names, the audit
log has the actor and the true outcome, and every command in a hint works for that caller.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import httpx
import pytest
from starlette.testclient import TestClient

import tondo as python_api
from tests.conftest import Tondo
from tests.support.app.agents import asked, over_http
from tests.support.app.team_changes import (
    DONE,
    FAILED,
    REFUSED,
    Change,
    changes_of,
    platform_changes,
)
from tests.support.app.tracking import Server
from tests.support.app.two_teams import FIRST, LAST, TEAM, Target, build, digest, open_run
from tests.support.loopback import on_port
from tondo.app.access.roles import ROLES, Role
from tondo.app.api import ray_jobs
from tondo.app.api.agents.tools import TOOLS
from tondo.app.api.application import ROUTE_GROUPS, build_app
from tondo.app.api.callers import Callers
from tondo.app.api.console import actions, observation_pages, pages
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.proxy import Tracking
from tondo.app.api.tracking.recording import record_finished_run
from tondo.app.errors import TondoError
from tondo.app.governance.audit.service.log import list_changes as audit_log
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs import ray_jobs as jobs
from tondo.app.models.runs.service import training
from tondo.app.operations.declaring import is_body_model
from tondo.app.times import format_time

OWN = Target(TEAM)
AIMS = {
    "owner-at-own": ("owner", OWN),
    "viewer-at-own": ("viewer", OWN),
    "owner-at-project-slash-name": ("owner", Target(FIRST, f"{FIRST}/")),
    "owner-at-stored-name": ("owner", Target(LAST, f"{LAST}.")),
}
OTHER_NAMES = re.compile(rf"[\w./%-]*\b(?:{FIRST}|{LAST})\b[\w./%-]*")
SESSION_ROUTES = {
    *("/code", "/code/missing", "/files", "/files/{file}", "/folders", "/folders/{file}"),
    *("/mcp", "/tickets"),
}
"""Routes that are no operations, and change only the caller's own uploads and sessions."""
FORMS = {
    "/deployments/{deployment}": ({"order": "undo", "reason": "worse"}, FAILED),
    "/models/{reference}": ({"reason": "better"}, DONE),
}
JOB_ROUTES = {
    ("PUT", "/packages/{protocol}/{package}"),
    ("POST", "/jobs/"),
    ("POST", "/jobs/{job}/stop"),
    ("DELETE", "/jobs/{job}"),
}


@dataclass(frozen=True, slots=True)
class Answer:
    """Whether an interface reported success, and everything that it showed."""

    is_success: bool
    text: str


@dataclass
class Team:
    """The acting team's access to a platform, and the checks after each of its attempts."""

    platform: Platform
    url: str
    tondo: Tondo
    flush_audit: list[Callable[[], None]]
    problems: list[str] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=count)

    def __post_init__(self) -> None:
        self._now = format_time(self.platform.clock.now())
        self._others = self._digests()

    def _digests(self) -> dict[str, Any]:
        return {team: digest(self.platform, team, self._now) for team in (FIRST, LAST)}

    def new_key(self, role: str) -> tuple[str, str]:
        """The actor and the text of a new key, so that each attempt has its own audit entries."""
        name = f"{role}-{next(self._numbers)}"
        return f"key:{name}", self.platform.keys().create(name, role=role, projects=[TEAM])

    def attempt(self, typed: str, role: str, outcome: str, act: Callable[[str], Answer]) -> None:
        """Acts with a new key, and notes each broken rule. ``typed`` is what the caller sends."""
        actor, key = self.new_key(role)
        known = audit_log(self.platform)
        answer = act(key)
        for flush in self.flush_audit:
            flush()
        entries = [row for row in audit_log(self.platform) if row not in known]
        outcomes = {row["outcome"] for row in entries if row["outcome"] != "dry run"}
        others = self._digests()
        problems = {
            f"it was not {outcome}": answer.is_success != (outcome == DONE),
            "it changed another team's data": others != self._others,
            f"the audit log has {entries}": outcomes != {outcome}
            or {row["actor"] for row in entries} != {actor},
        }
        self._others = others
        found = [text for text, is_broken in problems.items() if is_broken]
        found += [*leaks(answer.text, typed), *self._broken_hints(answer, key)]
        self.problems += [f"{typed}: {problem}\n    {answer.text[:500]}" for problem in found]

    def run(self, key: str, command: str) -> Answer:
        """Runs a command as somebody on another machine."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TONDO_URL", self.url)
            patch.setenv("TONDO_API_KEY", key)
            ran = self.tondo(*shlex.split(command))
        return Answer(ran.code == 0, ran.out + ran.err)

    def _broken_hints(self, answer: Answer, key: str) -> Iterator[str]:
        commands = re.findall(
            r"(?:: |`|[Rr]un )tondo ((?:[^\n`\"(<\\.,]|[.,](?=\w))+)", answer.text
        )
        for command in dict.fromkeys(commands):
            text = self.run(key, command).text
            if re.search(r"--help|TONDO_URL|needs the \w+ role|access to", text):
                yield f"the hint 'tondo {command}' gives {text}"


def leaks(text: str, typed: str) -> list[str]:
    """The names of other teams in an answer, unless the caller typed them."""
    names = {name.rstrip(".").removeprefix(f"{TEAM}/") for name in OTHER_NAMES.findall(text)}
    return [f"it reveals {name}" for name in sorted(names) if name not in typed]


def expected(role: str, target: Target, needed: Role, outcome: str) -> str:
    """The outcome of an attempt, given the one for an owner in their own project."""
    return outcome if target == OWN and ROLES[role] >= needed else REFUSED


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with three projects and their installation, of which each test gets a copy."""
    folder = tmp_path_factory.mktemp("teams")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TONDO_HOME", str(folder / "home"))
        patch.setitem(sys.modules, "matplotlib", None)
        build(folder)
    return folder


@pytest.fixture
def team(
    world: Path, tondo_home: Path, tondo: Tondo, no_plots: None, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Team]:
    """The control API runs without Ray, so it trains in its own process."""
    shutil.copytree(world / "home", tondo_home)
    monkeypatch.setattr(
        training, "start", partial(training.run_in_process, advance=lambda *_: None)
    )
    platform = open_platform()
    app = build_app(platform)
    with on_port(app) as port, open_run(platform, OWN.run):
        yield Team(platform, f"http://127.0.0.1:{port}", tondo, [app.state.refusals.write])


def http(team: Team, key: str) -> httpx.Client:
    """A client that sends a key."""
    return httpx.Client(base_url=team.url, headers={"Authorization": f"Bearer {key}"}, timeout=600)


def uploaded(client: httpx.Client, value: Any) -> Any:
    """The arguments of a request with the id of each file, which this sends first."""
    if isinstance(value, Path):
        sent = client.post("/api/v1/files", params={"name": value.name}, content=value.read_bytes())
        return sent.json()["file"]
    if isinstance(value, dict):
        return {name: uploaded(client, each) for name, each in value.items()}
    return [uploaded(client, each) for each in value] if isinstance(value, list) else value


def finished(client: httpx.Client, work: str) -> Answer:
    """Waits for an operation that runs in the background."""
    while True:
        answer = client.get(f"/api/v1/work/{work}", params={"wait": 30})
        if not answer.is_success or answer.json()["ended"]:
            return Answer(answer.is_success, answer.text)


def by_api(team: Team, change: Change, key: str) -> Answer:
    """Sends a change as plain HTTP."""
    with http(team, key) as client:
        method, path, body, query = change.operation.route.request(
            **uploaded(client, change.arguments)
        )
        answer = client.request(method, f"/api/v1{path}", json=body, params=query)
        if answer.is_success and change.operation.is_long_running:
            return finished(client, answer.json()["work"])
    return Answer(answer.is_success, answer.text)


def by_python(team: Team, change: Change, key: str) -> Answer:
    """Calls the method of ``tondo.connect()``."""
    try:
        return Answer(True, json.dumps(change.python(python_api.connect(team.url, key))))
    except TondoError as error:
        return Answer(False, str(error))


def by_command(team: Team, change: Change, key: str) -> Answer:
    """Runs the command with TONDO_URL."""
    return team.run(key, change.command)


def by_mcp(team: Team, change: Change, key: str) -> Answer:
    """Calls the tool, and confirms its plan."""
    tool = next(name for name, each in TOOLS.items() if each.operation is change.operation)
    url, arguments = f"{team.url}/api/v1/mcp", dict[str, Any]()
    with http(team, key) as client:
        for name, value in uploaded(client, change.arguments).items():
            is_flat = not is_body_model(change.operation.parts[name].annotation)
            arguments |= {name: value} if is_flat else value
        arguments.pop("dryRun", None)  # the two calls set it
        if isinstance(arguments.get("rows"), list):
            (arguments["rows"],) = arguments["rows"]
        (plan,) = asked(over_http(url, key), (tool, arguments))
        if isinstance(plan, str):
            return Answer(False, plan)
        (result,) = asked(over_http(url, key), (tool, {**arguments, "confirm": plan["confirm"]}))
        if isinstance(result, dict) and "work" in result:
            return finished(client, result["work"])
    is_error = isinstance(result, str)
    return Answer(not is_error, f"{json.dumps(plan)}\n{result if is_error else json.dumps(result)}")


def test_every_changing_operation_and_route_has_a_case(tondo: Tondo) -> None:
    """A new one fails this test until it is added to the others."""
    covered = {each.operation.name for each in (*changes_of(OWN, Path()), *platform_changes())}
    operations = [tool.operation for tool in TOOLS.values()]
    assert covered == {each.name for each in operations if each.changes}
    declared = {(each.method, each.path) for each in operations}
    routes = {route for group in ROUTE_GROUPS for route in group.needs if route[0] != "GET"}
    # These have no tool and no Python method. Their cases are in test_remote_erasure.py.
    erasures = {"/erasures", "/erasures/entity", "/erasures/plan", "/erasures/resume"}
    erasures |= {"/erasures/readmit", "/erasures/forget-lost"}
    assert {path for _, path in routes - declared} == SESSION_ROUTES | erasures
    console = (route for part in (actions, observation_pages, pages) for route in part.routes.needs)
    assert {path for method, path in console if method != "GET"} == FORMS.keys()
    assert {route for route in ray_jobs.routes.needs if route[0] != "GET"} == JOB_ROUTES


@pytest.mark.thorough
@pytest.mark.parametrize("aim", AIMS)
@pytest.mark.parametrize("interface", [by_api, by_python, by_command, by_mcp])
def test_operations(
    team: Team, world: Path, interface: Callable[[Team, Change, str], Answer], aim: str
) -> None:
    """Through the control API, Python, the command line and MCP."""
    role, target = AIMS[aim]
    for change in (*changes_of(target, world), *(platform_changes() if target == OWN else ())):
        outcome = expected(role, target, change.operation.role, change.outcome)
        outcome = outcome if target == OWN else change.outcome_elsewhere
        typed = f"{change.command} {change.arguments}"
        team.attempt(typed, role, outcome, partial(interface, team, change))
    assert not team.problems, "\n".join(team.problems)


@pytest.mark.thorough
@pytest.mark.parametrize("aim", AIMS)
def test_console_forms(team: Team, aim: str) -> None:
    """In a browser's session."""
    role, target = AIMS[aim]
    deployment = target.name("returns").replace("/", "%252F")

    def submit(path: str, form: dict[str, str], key: str) -> Answer:
        with httpx.Client(base_url=f"{team.url}{CONSOLE_PATH}") as browser:
            browser.post("/sign-in", data={"key": key})
            answer = browser.post(path, data=form, follow_redirects=True)
        return Answer(answer.is_success, answer.text)

    for route, (form, outcome) in FORMS.items():
        path = route.format(deployment=deployment, reference=target.version)
        needed = actions.routes.needs["POST", route].role
        typed = f"{path} {target.name('returns')}"
        outcome_here = expected(role, target, needed, outcome)
        team.attempt(typed, role, outcome_here, partial(submit, path, form))
    assert not team.problems, "\n".join(team.problems)


@pytest.mark.thorough
@pytest.mark.parametrize("aim", AIMS)
def test_mlflow(team: Team, aim: str) -> None:
    """A stand-in for MLflow's server notes which workspace each request reaches."""
    (role, target), server, platform = AIMS[aim], Server(), team.platform
    refusals = Refusals(platform)
    team.flush_audit.append(refusals.write)
    ended = partial(record_finished_run, platform)
    entrance = Tracking(server.app, platform, Callers(platform), refusals, ended)

    def post(path: str, key: str) -> Answer:
        headers = {"authorization": f"Bearer {key}", "x-mlflow-workspace": target.project}
        answer = TestClient(entrance).post(f"/mlflow/api/2.0/mlflow/{path}", headers=headers)
        return Answer(answer.is_success, answer.text)

    outcome = expected(role, target, Role.DEVELOPER, DONE)
    changes = ("runs/update", "runs/delete", "experiments/delete", "registered-models/rename")
    # Of a run that MLflow accepts, the platform records only the end.
    for path in (*changes, *(["runs/create"] if outcome == REFUSED else ())):
        team.attempt(f"{path} {target.project}", role, outcome, partial(post, path))
    assert {workspace for _, workspace in server.asked} <= {"", TEAM}
    assert not team.problems, "\n".join(team.problems)


class Dashboard:
    """Stands in for Ray's dashboard, with one job for each team."""

    def __init__(self) -> None:
        self.changes: list[str] = []
        self._jobs = {
            f"{team}-job": {
                "type": "SUBMISSION",
                "status": "RUNNING",
                "entrypoint": "true",
                "submission_id": f"{team}-job",
                "metadata": {jobs.PROJECT_METADATA_KEY: team},
            }
            for team in (FIRST, TEAM, LAST)
        }

    def ask(
        self, cluster: Any, method: str, path: str, body: bytes = b""
    ) -> tuple[int, bytes, str]:
        """Answers like ``jobs.ask``."""
        if method != "GET":
            self.changes.append(f"{method} {path} {body.decode()}")
            return 200, b"{}", "application/json"
        job = self._jobs.get(path.removeprefix("/api/jobs/"))
        return (200 if job else 404), json.dumps(job).encode(), "application/json"


@pytest.mark.thorough
@pytest.mark.parametrize("aim", AIMS)
def test_ray_job_routes(team: Team, aim: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing about another team's job reaches Ray."""
    (role, target), dashboard = AIMS[aim], Dashboard()
    monkeypatch.setattr(ray_jobs, "_cluster", lambda platform: None)
    monkeypatch.setattr(jobs, "ask", dashboard.ask)
    job = {"entrypoint": "python job.py", "metadata": {jobs.PROJECT_METADATA_KEY: target.project}}

    def send(method: str, path: str, key: str) -> Answer:
        with http(team, key) as client:
            answer = client.request(method, f"/api{path}", json=job if path == "/jobs/" else None)
        return Answer(answer.is_success, answer.text)

    for method, route in sorted(JOB_ROUTES):
        outcome = expected(role, target, ray_jobs.routes.needs[method, route].role, DONE)
        if "{package}" in route and role == "owner":
            outcome = DONE  # a package belongs to no project
        path = route.format(job=f"{target.project}-job", protocol="gcs", package="code.zip")
        team.attempt(f"{path} {job}", role, outcome, partial(send, method, path))
    assert not OTHER_NAMES.search(" ".join(dashboard.changes))
    assert not team.problems, "\n".join(team.problems)


@pytest.mark.thorough
def test_no_listing_or_page_names_another_team(team: Team) -> None:
    """These are all routes and pages that can be read without naming a resource."""
    kinds = ("Deployment", "FeatureView", "Project", "Quota", "Run", "Source")
    paths = [f"/api/v1/resources/{kind}" for kind in kinds]
    routes = [("/api/v1", group) for group in ROUTE_GROUPS]
    routes += [(CONSOLE_PATH, part.routes) for part in (pages, observation_pages)]
    for prefix, group in routes:
        paths += [prefix + p for method, p in group.needs if method == "GET" and "{" not in p]
    with http(team, team.new_key("owner")[1]) as client:
        answers = {path: client.get(path) for path in paths}
    assert [path for path, answer in answers.items() if answer.status_code == 500] == []
    assert {p: found for p, answer in answers.items() if (found := leaks(answer.text, ""))} == {}
