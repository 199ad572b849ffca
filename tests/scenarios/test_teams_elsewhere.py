"""A team that has only the platform's address and a key."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.scenarios.support import apply, remote_team
from tests.support.app.installation import Installation
from tests.support.app.shop import PROJECT

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]
BODY = {"entities": {"customer_id": "c1"}, "request": {"amount": 3.0, "items": 1}}
JOB = """
import subprocess
import ray
import tondo

def attempt():
    try:
        return tondo.open().delete("Project", "shop")
    except Exception as error:
        return type(error).__name__

print("driver:", attempt())
print("task:", ray.get(ray.remote(num_cpus=0)(attempt).remote()))
print("child:", subprocess.run(["tondo", "backup", "copy"], capture_output=True).stderr)
"""
NESTING = """
import subprocess
import ray
from ray.job_submission import JobSubmissionClient
from ray.util.state import list_actors

ray.init()
print("actors:", bool(list_actors()))
listing = ray.remote(num_cpus=0)(lambda: JobSubmissionClient().list_jobs())
print("jobs:", [job.submission_id for job in ray.get(listing.remote())])
subprocess.run("ray job submit --submission-id inner -- tondo backup copy".split())
subprocess.run(["serve", "status"])
"""
FAILING_STEP = """
from dataclasses import replace
import tondo

def train(context, dataset):
    from ray.train.v2.api.data_parallel_trainer import DataParallelTrainer

    def work():
        raise ValueError(repr(tondo.open()))  # here

    DataParallelTrainer(work).fit()

MODEL = replace(MODEL, train=train)
"""


def test_two_teams_begin_with_the_same_template(platform: Installation, tmp_path: Path) -> None:
    """At the same time, and with the same names: each has its own rows, features and model."""
    teams = [remote_team(platform, tmp_path, project) for project in ("ann", "bob")]
    orders = teams[1].folder / "data" / "orders.csv"
    head, *rows = orders.read_text().splitlines(keepends=True)
    orders.write_text(head + "".join(rows[::3]))
    with ThreadPoolExecutor(2) as both:
        served = list(both.map(lambda team: team.data("deploy")["deployments"], teams))
    assert [each["version"] for (each,) in served] == ["ann.returns:1", "bob.returns:1"]
    views = [team.api.describe("buying") for team in teams]
    assert views[0]["source"]["table"] != views[1]["source"]["table"]
    answers = [team.api.predict_raw("returns", BODY)["predictions"] for team in teams]
    assert answers[0] != answers[1]
    for team, others in zip(teams, ("bob", "ann"), strict=True):
        assert others not in team.tondo("get", "Deployment", "-o", "json")


def test_rays_own_client_works_with_a_key(platform: Installation, tmp_path: Path) -> None:
    """Owners submit jobs, which the project sees, and its quota and the audit count them."""
    own = {name: text for name, text in platform.environment.items() if "TONDO_" not in name}
    keys = {
        role: platform.api.create_key(f"a-{role}", role=role, projects=[PROJECT])
        for role in ("owner", "viewer")
    }

    def client(role: str) -> Installation:
        headers = json.dumps({"Authorization": f"Bearer {keys[role]}"})
        address = {"RAY_API_SERVER_ADDRESS": platform.http, "RAY_JOB_HEADERS": headers}
        return Installation({**own, **address}, tmp_path)

    (tmp_path / "greeting.py").write_text("print('good', 'morning')")
    submit = ("ray", "job", "submit", "--working-dir", ".", "--submission-id")
    done = client("owner").run(*submit, "greeting", "--", "python", "greeting.py", "--token=x1y2")
    assert "good morning" in done.stdout, done.stderr
    refused = client("viewer").run(*submit, "other", "--", "python", "greeting.py")
    assert "needs the owner role in" in refused.stderr
    with platform.client(keys["viewer"]) as viewer, platform.client(keys["owner"]) as owner:
        seen = {job["submission_id"] for job in viewer.get("/api/jobs/").json()}
        assert "greeting" in seen
        known = {job["submission_id"]: job["metadata"] or {} for job in platform.jobs()}
        assert seen == {
            id
            for id, about in known.items()
            if about.get("project") == PROJECT or about.get("model", "").startswith(f"{PROJECT}.")
        }
        apply(platform, "Quota", "one-job", {"given": PROJECT, "trainings": 1})
        job = {"entrypoint": "sleep 600", "submission_id": "long"}
        assert owner.post("/api/jobs/", json=job).status_code == 200
        refused_job = owner.post("/api/jobs/", json={**job, "submission_id": "longer"})
        assert "1 of 1 training runs are active" in refused_job.json()["detail"]
        assert viewer.post("/api/jobs/long/stop").status_code == 403
        assert owner.post("/api/jobs/long/stop").json() == {"stopped": True}
        platform.api.delete("Quota", "one-job")
    audit = list(platform.api.audit())
    assert "greeting.py" in str(audit)
    assert "x1y2" not in str(audit)
    noted = {(row["subject"], row["action"], row["actor"]) for row in audit}
    assert noted >= {("Job/greeting", "submit", "key:a-owner"), ("Job/long", "stop", "key:a-owner")}


def test_a_job_acts_as_its_submitter(platform: Installation, tmp_path: Path) -> None:
    """In its driver, tasks and subprocesses, and in trainings, within a quota of one."""
    team = remote_team(platform, tmp_path, "cleo")
    headers = json.dumps({"Authorization": f"Bearer {team.environment['TONDO_API_KEY']}"})
    address = {"RAY_API_SERVER_ADDRESS": platform.http, "RAY_JOB_HEADERS": headers}
    client = Installation({**team.environment, **address}, team.folder)
    apply(platform, "Quota", "one-training", {"given": "cleo", "trainings": 1})
    team.tondo("apply", ".", "--yes")
    (team.folder / "job.py").write_text(JOB)
    submit = ("ray", "job", "submit", "--working-dir", ".", "--", "sh", "-c")
    done = client.run(*submit, "python job.py && tondo deploy")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "driver: NotFound" in done.stdout
    assert "task: NotFound" in done.stdout
    assert "tondo backup needs the operator role, and this job acts as key:cleo" in done.stdout
    assert [(run["by"], run["version"]) for run in team.api.runs()] == [("key:cleo", 1)]

    model = team.folder / "models" / "returns" / "model.py"
    model.write_text(model.read_text() + FAILING_STEP)
    line = model.read_text().partition("# here")[0].count("\n") + 1
    error = f"models/returns/model.py:{line}: ValueError: tondo.open() as key:cleo"
    assert f"Error: {error}" in client.run(*submit, "tondo train cleo.returns --job").stdout
    assert team.api.runs()[0]["message"] == error
    platform.api.delete("Quota", "one-training")


def test_a_nested_job_acts_as_the_submitter(platform: Installation, tmp_path: Path) -> None:
    """Its id may be one that another project has, and Ray's state API keeps working."""
    clients = []
    for project in ("dana", "emil"):
        apply(platform, "Project", project, {})
        key = platform.api.create_key(project, role="owner", projects=[project])
        headers = json.dumps({"Authorization": f"Bearer {key}"})
        address = {"RAY_API_SERVER_ADDRESS": platform.http, "RAY_JOB_HEADERS": headers}
        clients.append(Installation({**platform.environment, **address}, tmp_path))
    (tmp_path / "job.py").write_text(NESTING)
    submit = ("ray", "job", "submit", "--working-dir", ".", "--submission-id", "outer", "--")
    assert clients[0].run(*submit, "echo", "dana was first").returncode == 0
    done = clients[1].run(*submit, "python", "job.py")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "actors: True" in done.stdout
    assert "jobs: ['outer']" in done.stdout
    assert "tondo backup needs the operator role, and this job acts as key:emil" in done.stdout
    assert "Serve's commands need the operator role" in done.stdout
    assert "outer@" not in done.stdout
    assert "actors: True" in clients[1].run("ray", "job", "logs", "outer").stdout
    assert "dana was first" in clients[0].run("ray", "job", "logs", "outer").stdout
    submissions = {(row["subject"], row["actor"]) for row in platform.api.audit(of="Job")}
    assert ("Job/inner", "key:emil") in submissions
