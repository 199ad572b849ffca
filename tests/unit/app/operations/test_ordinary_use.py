"""Permitted use records no refusal, and a refusal names the role that works."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest

import tondo as python_api
from tests.support.loopback import on_port
from tondo.app.api import ray_jobs
from tondo.app.api.application import build_app
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.governance.audit.service.log import list_changes as audit_log
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs import ray_jobs as jobs
from tondo.app.installation.jobs.submitters import Submitter, submitter_variables
from tondo.app.models.runs.service.request import RunRequest, save_run_request
from tondo.features import NotFound


@dataclass
class Api:
    """A control API without Ray, with the project shop and a run that has not started."""

    platform: Platform
    url: str
    app: Any

    def key(self, role: str, project: str = "shop") -> str:
        """A new key."""
        name = f"{role}-{len(self.platform.keys().list())}"
        return self.platform.keys().create(name, role=role, projects=[project])

    def ask(self, key: str, method: str, path: str, body: Any = None) -> httpx.Response:
        """Sends one request."""
        headers = {"Authorization": f"Bearer {key}"}
        return httpx.request(method, self.url + path, json=body, headers=headers, timeout=60)

    def refusals(self) -> list[Any]:
        """The refusals in the audit log."""
        self.app.state.refusals.write()
        return [row for row in audit_log(self.platform) if row["outcome"] == "refused"]


@pytest.fixture
def api(shop: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Api]:
    """Ray's dashboard knows no package and no job, and accepts everything."""

    def dashboard(cluster: None, method: str, path: str, body: bytes) -> tuple[int, bytes, str]:
        if path == "/api/jobs/":
            return 200, b"[]", "application/json"
        return (404 if method == "GET" and path != "/api/version" else 200), b"{}", "text/plain"

    monkeypatch.setattr(ray_jobs, "_cluster", lambda platform: None)
    monkeypatch.setattr(jobs, "ask", dashboard)
    python_api.open().apply(shop)
    platform = open_platform()
    save_run_request(platform.home.training / "starting", RunRequest("shop.fraud", {}))
    app = build_app(platform)
    with on_port(app) as port:
        yield Api(platform, f"http://127.0.0.1:{port}", app)


PROBES = [
    ("viewer", "GET", "/api/v1/runs/starting", 404),
    ("developer", "DELETE", "/api/v1/runs/starting", 404),  # Ctrl-C in tondo train
    ("viewer", "GET", "/api/v1/resources/ModelFamily/shop.fraud", 200),
    ("viewer", "GET", "/api/v1/definitions", 200),
    ("viewer", "GET", "/api/v1/changes?since=now&wait=0", 200),
    ("viewer", "GET", "/api/version", 200),
    ("viewer", "GET", "/api/jobs/", 200),
    ("owner", "GET", "/api/packages/gcs/_ray_pkg_1.zip", 404),
]


def test_polls_and_probes_of_clients_record_no_refusal(api: Api, shop: Path) -> None:
    """Each is made with the lowest role that may make it."""
    for role, method, path, status in PROBES:
        assert api.ask(api.key(role), method, path).status_code == status, path
    owner = python_api.connect(api.url, api.key("owner"))
    owner.apply(shop)
    with suppress(NotFound):
        owner.follow_run("starting")
    assert api.refusals() == []


def test_a_starting_run_is_hidden_from_other_projects(api: Api) -> None:
    """They get the same answer and audit entry as for a run that does not exist."""
    key = api.key("owner", "garden")
    starting, missing = (
        api.ask(key, "GET", f"/api/v1/runs/{run}").json()["error"].replace(run, "")
        for run in ("starting", "missing")
    )
    assert starting == missing
    assert len(api.refusals()) == 2


def test_the_role_in_a_hint_is_not_refused(api: Api) -> None:
    """A viewer who gets the highest role that the hint names can make the request."""
    with api.platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Deployment", "shop.x", {"family": "x"}, project="shop"), 0)])
    requests = [
        ("POST", "/api/jobs/", {"entrypoint": "true"}),
        ("GET", "/api/packages/gcs/a.zip", None),
        ("PUT", "/api/packages/gcs/a.zip", None),
        ("POST", "/api/v1/runs", {"family": "shop.fraud", "promote": True}),
        ("DELETE", "/api/v1/resources/Deployment/shop.x", None),
        ("DELETE", "/api/v1/resources/FeatureView/spending", None),
    ]
    viewer = api.key("viewer")
    for request in requests:
        role = re.findall(r"the (\w+) role", api.ask(viewer, *request).json()["hint"])[-1]
        assert api.ask(api.key(role), *request).status_code != 403, request


@pytest.mark.thorough
def test_a_subprocess_with_its_own_environment_acts_as_the_submitter(tondo_home: Path) -> None:
    """It finds the submitter in the environment of the job's process."""
    open_platform().keys().create("ann", role="viewer")
    variables = submitter_variables(Submitter("key:ann", str(tondo_home), "http://127.0.0.1:1"))
    child = "from tondo.app.installation.jobs.submitters import *; print(current_submitter().name)"
    job = (
        "import os, subprocess, sys, ray;"
        "ray._raylet.setproctitle('ray::' + 'task' * 500);"  # as a worker does
        "kept = {k: v for k, v in os.environ.items() if k in ('PATH', 'PYTHONPATH')};"
        f"subprocess.run([sys.executable, '-c', {child!r}], env=kept)"
    )
    ran = subprocess.run(
        [sys.executable, "-c", job], env=os.environ | variables, capture_output=True, check=True
    )
    assert ran.stdout.strip() == b"key:ann", ran.stderr
