"""A platform whose jobs run in the test's process."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import httpx
import psutil
import pytest

from tests.support.app.released_home import unpacked
from tests.support.loopback import answering, on_port
from tondo.app.api.application import build_app
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.control.service import ControlService
from tondo.app.installation.cluster import Cluster, write_cluster
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service import training

Job = dict[str, Any]


@dataclass
class World:
    """A platform with data, its control API, and the jobs that its dashboard has received."""

    platform: Platform
    project: Path
    url: str
    jobs: dict[str, Job]
    monkeypatch: pytest.MonkeyPatch

    def key(self, name: str, role: str) -> str:
        projects = [] if role == "operator" else ["shop"]
        return self.platform.keys().create(name, role=role, projects=projects)

    def ask(self, key: str, method: str, path: str, body: Any = None) -> httpx.Response:
        headers = {"Authorization": f"Bearer {key}"}
        return httpx.request(method, self.url + path, json=body, headers=headers, trust_env=False)

    def submit(self, key: str, id: str = "mine", **job: Any) -> httpx.Response:
        return self.ask(key, "POST", "/api/jobs/", {"entrypoint": "x", "submission_id": id, **job})

    def enter(self, id: str = "mine") -> None:
        """Gives this process the environment of a job's task."""
        for name, value in self.jobs[id]["runtime_env"]["env_vars"].items():
            self.monkeypatch.setenv(name, value)

    def put(self, kind: str, name: str, spec: dict[str, Any]) -> None:
        with self.platform.catalog_writer("a test") as catalog:
            known = catalog.find(kind, name)
            new = make(kind, name, spec, project=known.resource.project if known else "")
            catalog.write([Put(new, known.version if known else 0)])


def _dashboard(jobs: dict[str, Job]) -> Callable[..., tuple[int, bytes]]:
    def answer(method: str, path: str, _: object, body: bytes) -> tuple[int, bytes]:
        data: Any = {"ray_version": "9.9"}
        id, _, action = unquote(path).removeprefix("/api/jobs/").partition("/")
        if (method, path) == ("POST", "/api/jobs/"):
            job = json.loads(body)
            id = job["submission_id"]
            if id in jobs:
                return 400, f"Job with submission_id {id} already exists.".encode()
            known = {name: job[name] for name in ("entrypoint", "metadata", "runtime_env")}
            jobs[id] = {**known, "submission_id": id, "type": "SUBMISSION", "status": "RUNNING"}
            data = {"submission_id": id, "job_id": id}
        elif path == "/api/jobs/":
            data = [*jobs.values()]
        elif path.startswith("/api/jobs/") and id not in jobs:
            return 404, b"no such job"
        elif action == "logs":
            data = {"logs": f"Running entrypoint for job {id}: {jobs[id]['entrypoint']}"}
        elif action == "stop":
            data = {"stopped": jobs[id]["status"] == "RUNNING"}
            jobs[id]["status"] = "STOPPED"
        elif path.startswith("/api/jobs/"):
            data = jobs[id]
        return 200, json.dumps(data).encode()

    return answer


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """A platform that is up, as far as its record says."""
    project, jobs = unpacked(tmp_path), dict[str, Job]()
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    platform = open_platform()
    with answering(_dashboard(jobs)) as dashboard, on_port(build_app(platform)) as port:
        url, me = f"http://127.0.0.1:{port}", psutil.Process()
        settings, home = platform.settings.model_dump(mode="json"), str(platform.home.root)
        cluster = Cluster("x", "", dashboard, home, settings, me.pid, me.create_time(), http=url)
        write_cluster(platform.home.cluster, cluster)
        monkeypatch.setattr(training, "control", control_in_this_process)
        yield World(platform, project, url, jobs, monkeypatch)


@contextmanager
def control_in_this_process(platform: Platform, who: str) -> Iterator[ControlService]:
    """Stands in for the control actor."""
    with platform.catalog_writer(who) as catalog, platform.gallery_writer(who) as gallery:
        yield ControlService(catalog, gallery, platform.table_sizes)
