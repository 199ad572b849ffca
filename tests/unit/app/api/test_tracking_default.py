"""A script that sets no experiment logs to the default experiment of its project."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

# MLflow's server configures its whole process, so it gets one of its own.
SCRIPT = """
import sys
from pathlib import Path

from starlette.testclient import TestClient

from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.proxy import Tracking
from tondo.app.api.tracking.server import create_mlflow_app
from tondo.app.installation.compose import open_platform

platform, ended = open_platform(), []
platform.home.make()
server, refusals = create_mlflow_app(Path(sys.argv[1])), Refusals(platform, 0.0)
entrance = Tracking(server, platform, Callers(platform), refusals, lambda *run: ended.append(run))
client = TestClient(entrance)
experiments = set()
for project in ("shop", "bank"):
    key = platform.keys().create(project, role="developer", projects=[project])

    def ask(method, path, **request):
        headers = {"authorization": f"Bearer {key}"}
        url = f"/mlflow/api/2.0/mlflow/{path}"
        answer = client.request(method, url, headers=headers, **request)
        assert answer.status_code == 200, answer.text
        return answer.json()

    run = ask("POST", "runs/create", json={"experiment_id": "0"})["run"]["info"]
    ask("POST", "logged-models", json={"experiment_id": "0", "name": "model"})
    ask("POST", "runs/update", json={"run_id": run["run_id"], "status": "FINISHED"})
    (only,) = ask("POST", "runs/search", json={"experiment_ids": ["0"]})["runs"]
    experiment = ask("GET", "experiments/get", params={"experiment_id": "0"})["experiment"]
    assert only["info"]["experiment_id"] == experiment["experiment_id"]
    experiments.add(experiment["experiment_id"])
print(len(experiments), *(f"{project}/{name}" for project, _, name in ended))
"""


@pytest.mark.thorough
def test_experiment_zero_is_that_of_the_project(tondo_home: Path, tmp_path: Path) -> None:
    """With MLflow's own server: projects do not see each other's runs."""
    command = [sys.executable, "-W", "ignore", "-c", SCRIPT, str(tmp_path / "mlflow")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["2", "shop/Default", "bank/Default"], done.stderr
