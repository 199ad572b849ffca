"""Who reaches which workspace of MLflow's server, and what becomes of runs that end there."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import orjson
import pytest
from starlette.testclient import TestClient

from tests.support.app.installation import wait_until
from tests.support.app.tracking import Server
from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.proxy import Tracking
from tondo.app.api.tracking.recording import record_finished_run
from tondo.app.api.tracking.workspaces import workspace_for_project
from tondo.app.installation.compose import open_platform


@pytest.fixture
def server() -> Server:
    """What stands behind the entrance."""
    return Server()


@pytest.fixture
def ask(tondo_home: Path, server: Server) -> Any:
    """Sends a request with a key of this role in some projects; returns status and answer."""
    platform = open_platform()
    platform.home.make()
    ended, refusals = partial(record_finished_run, platform), Refusals(platform, 0.0)
    entrance = Tracking(server.app, platform, Callers(platform), refusals, ended)
    client = TestClient(entrance)  # type: ignore

    def asked(path: str, role: str = "", *projects: str, **headers: str) -> tuple[int, Any]:
        if role:
            name = f"{role}-{len(platform.keys().list())}"
            text = platform.keys().create(name, role=role, projects=projects)
            headers = {"authorization": f"Bearer {text}", **headers}
        answer = client.post(f"/mlflow/api/2.0/mlflow/{path}", headers=headers)
        return answer.status_code, answer.json()

    return asked


def test_each_project_has_its_workspace(ask: Any, server: Server) -> None:
    """That of the caller's only project, or the one that the client names."""
    assert ask("runs/create", "developer", "shop")[0] == 200
    header = {"x-mlflow-workspace": "bank"}
    assert ask("runs/create", "developer", "shop", "bank", **header)[0] == 200
    assert ask("runs/create", "operator")[0] == 200
    of_runs = [workspace for path, workspace in server.asked if path == "runs/create"]
    assert of_runs == ["shop", "bank", "default"]


def test_names_that_mlflow_refuses_have_workspaces_too() -> None:
    """No two projects share one, and none has that of those without a project."""
    names = ["shop", "Shop", "big bank", "x", "default", "api", "a" * 64, ""]
    assert len({workspace_for_project(name) for name in names}) == len(names)
    assert all(len(workspace_for_project(name)) < 64 for name in names)


def test_others_are_refused_as_mlflow_refuses(ask: Any, tondo: Any) -> None:
    """Without a key, a role, or for what the platform itself does; the audit has who it was."""
    status, problem = ask("runs/search")
    assert (status, problem["error_code"]) == (401, "UNAUTHENTICATED")
    assert ask("runs/search", "viewer", "shop")[0] == 200
    status, problem = ask("runs/create", "viewer", "shop")
    assert (status, problem["error_code"]) == (403, "PERMISSION_DENIED")
    assert ask("runs/search", "owner", "shop", **{"x-mlflow-workspace": "bank"})[0] == 403
    status, problem = ask("runs/search", "owner", "shop", "bank")
    assert (status, problem["message"].partition(". ")[2]) == (
        400,
        "Set MLFLOW_WORKSPACE to one of these projects: bank, shop.",
    )
    status, problem = ask("gateway/secrets/list", "operator")
    assert (status, problem["error_code"]) == (404, "ENDPOINT_NOT_FOUND")
    assert ask("runs/../gateway", "operator")[0] == 404

    def refused() -> set[str]:
        return {each["actor"] for each in tondo("audit", "-o", "json").data}

    wait_until(lambda: refused() >= {"key:viewer-1", "key:owner-2"}, 10, "they are on record")


def test_runs_are_found_among_the_platforms_own(ask: Any, tondo: Any) -> None:
    """Under the same id, for the members of the project."""
    assert ask("runs/update", "developer", "shop")[0] == 200
    (run,) = tondo("runs", "list", "--where", "auc>0.7", "-o", "json").data
    assert {name: run[name] for name in ("run", "model", "message", "seconds", "parameters")} == {
        "run": "a1",
        "model": "late flights",
        "message": "wise-owl",
        "seconds": 60,
        "parameters": {"eta": "1"},
    }
    stored = orjson.loads(tondo("get", "Run", "a1", "-o", "json").out)
    assert stored["metadata"]["project"] == "shop"
