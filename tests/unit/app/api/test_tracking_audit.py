"""What MLflow's real client changes on its real server, as the audit log lists it."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tondo.app.access.roles import Identity, Role
from tondo.app.governance.audit.service.log import list_changes, list_reads
from tondo.app.governance.audit.service.visibility import visible_entries
from tondo.app.installation.compose import open_platform

SCRIPT = """
import os
from contextlib import suppress
from functools import partial

from tests.support.loopback import on_port
from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.proxy import Tracking
from tondo.app.api.tracking.recording import record_finished_run
from tondo.app.api.tracking.server import create_mlflow_app
from tondo.app.installation.compose import open_platform

platform = open_platform()
server, refusals = create_mlflow_app(platform.home.tracking), Refusals(platform)
on_run_end = partial(record_finished_run, platform)
app = Tracking(server, platform, Callers(platform), refusals, on_run_end)
with on_port(app) as port:
    from mlflow import MlflowClient, MlflowException

    url = os.environ["MLFLOW_TRACKING_URI"] = f"http://127.0.0.1:{port}/mlflow"
    client = MlflowClient(url, url)
    experiment = client.create_experiment("late")
    run = client.create_run(experiment).info.run_id
    client.log_metric(run, "auc", 0.7)
    client.log_param(run, "eta", "1")
    with suppress(MlflowException):
        client.log_param(run, "eta", "2")
    client.log_text(run, "text", "own/notes.txt")
    client.download_artifacts(run, "own/notes.txt", str(platform.home.run))
    client.create_registered_model("m")
    client.create_model_version("m", f"runs:/{run}/own", run)
    client.get_latest_versions("m")
    client.set_registered_model_alias("m", "champion", "1")
    with suppress(MlflowException):
        client.set_registered_model_alias("m", "champion", "9")
    client.transition_model_version_stage("m", "1", "Production")
    client.set_model_version_tag("m", "1", "approved", "a secret")
    client.delete_registered_model_alias("m", "champion")
    client.delete_model_version("m", "1")
    client.rename_registered_model("m", "n")
    client.delete_registered_model("n")
    client.delete_run(run)
    client.delete_experiment(experiment)
    refusals.write()
    print(run)
"""


@pytest.mark.thorough
@pytest.mark.usefixtures("tondo_home")
def test_changes_are_recorded_with_their_outcome() -> None:
    """What a run logs is recorded only if it fails. Only the project's members see the entries."""
    platform = open_platform()
    key = platform.keys().create("mia", role="developer", projects=["shop"])
    done = subprocess.run(  # the server needs a process of its own
        [sys.executable, "-c", SCRIPT],
        env={**os.environ, "MLFLOW_TRACKING_TOKEN": key},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    run, rows = done.stdout.split()[-1], list_changes(platform, "mlflow", "key:mia")
    assert [
        (row["action"], row["subject"].removeprefix("MLflow/shop/"), row["what"]) for row in rows
    ] == [
        ("create", "experiment/late", ""),
        ("create", "model/m", ""),
        ("register version", "model/m", f"run_id={run}, version=1"),
        ("set alias", "model/m@champion", "version=1"),
        ("set alias failed", "model/m@champion", "version=9"),
        ("transition stage", "model/m:1", "stage=Production"),
        ("set tag", "model/m:1", "key=approved"),
        ("delete alias", "model/m@champion", ""),
        ("delete", "model/m:1", ""),
        ("rename", "model/m", "new_name=n"),
        ("delete", "model/n", ""),
        ("delete", f"run/{run}", ""),
        ("delete", "experiment/1", ""),
    ]
    downloads = {(row["actor"], row["subject"]) for row in list_reads(platform)}
    assert downloads == {("key:mia", f"MLflow/shop/run/{run}")}
    (failure,) = list_changes(platform, "Access")
    assert (failure["outcome"], failure["subject"][-13:]) == ("failed", "log-parameter")
    for project, seen in (("shop", len(rows)), ("bank", 0)):
        assert len(visible_entries(platform, Identity("kim", {project: Role.VIEWER}), rows)) == seen
