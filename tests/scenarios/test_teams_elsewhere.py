"""A team that has only the platform's address and a key."""

from __future__ import annotations

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.installation import Installation
from tests.traffic import Body, Traffic

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]
MONITOR = """apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: away.returns, window: 60d}
"""
QUOTA = """apiVersion: tondo/v1
kind: Quota
metadata: {name: one-job}
spec: {given: flights, trainings: 1}
"""
ASKED = '{"entities": {"customer_id": "c1"}, "request": {"amount": 3.0, "items": 1}}'
NOTEBOOK = """
import os, tondo

store = tondo.connect(os.environ["TONDO_URL"], os.environ["TONDO_API_KEY"])
asked = [{"customer_id": "c1", "event_time": "2100-01-01T00:00Z", "amount": 3.0, "items": 1}]
assert store.join(asked, "return_risk").column("buying__orders_30d").to_pylist() == [0]
made = store.train("away.returns", rounds=4)
assert store.run(made["run"])["version"] == made["version"] == 3
assert store.models("away.returns")[-1]["primaryMetric"] == "auc"
assert "<html" in store.write_report("away.returns:3", "page.html").read_text()
assert store.check_monitor("watch")["rows"] > 0
"""


def team_of(platform: Installation, folder: Path, project: str) -> Installation:
    """A team with a new project, its key and the platform's address."""
    key = platform.tondo("keys", "create", project, "--role", "owner", "--project", project)
    own = {name: text for name, text in platform.environment.items() if "TONDO_" not in name}
    own |= {"TONDO_URL": platform.http, "TONDO_API_KEY": key.strip()}
    Installation(own, folder, platform.python).tondo("init", project)
    return Installation(own, folder / project, platform.python)


def test_two_teams_begin_with_the_same_template(platform: Installation, tmp_path: Path) -> None:
    """At the same time, and with the same names: each has its own rows, features and model."""
    teams = [team_of(platform, tmp_path, project) for project in ("ann", "bob")]
    orders = teams[1].folder / "data" / "orders.csv"
    head, *rows = orders.read_text().splitlines(keepends=True)
    orders.write_text(head + "".join(rows[::3]))
    with ThreadPoolExecutor(2) as both:
        served = list(both.map(lambda team: team.data("deploy")["deployments"], teams))
    assert [each["version"] for (each,) in served] == ["ann.returns:1", "bob.returns:1"]
    views = [team.data("features", "describe", "buying") for team in teams]
    assert views[0]["source"]["table"] != views[1]["source"]["table"]
    answers = [team.data("predict", "returns", "--json", ASKED)["predictions"] for team in teams]
    assert answers[0] != answers[1]
    for team, others in zip(teams, ("bob", "ann"), strict=True):
        assert others not in team.tondo("get", "Deployment", "-o", "json")


def test_a_team_elsewhere_does_all_its_work(
    platform: Installation, bodies: Sequence[Body], tmp_path: Path
) -> None:
    """From its own tables to a served model, which it replaces while others overload the platform.

    The trainings come before the overload: they share nothing with the replicas but the cores.
    """
    team = team_of(platform, tmp_path, "away")
    deploy_and_train(team)
    rows = [{name: body[name] for name in ("entities", "request")} for body in bodies] * 25
    too_much = {"rows": rows, "at": bodies[0]["at"]}
    with Traffic(platform, [too_much], connections=8, pause_s=0) as others:
        assert "orders.csv" in team.tondo("features", "preview", "data/orders.csv")
        team.tondo("models", "promote", "away.returns:2", "--force", "--reason", "a test")
        team.tondo("wait", "Deployment/returns", "--for", "Steady")
        assert 0 < team.data("predict", "returns", "--json", ASKED)["predictions"][0] < 1
    assert 503 in {answer.status for answer in others.answers}
    team.tondo("rollout", "undo", "returns", "--reason", "a test")
    assert team.data("models", "show", "away.returns")["version"] == 1
    done = team.run(team.python, "-c", NOTEBOOK)
    assert done.returncode == 0, done.stderr


def deploy_and_train(team: Installation) -> None:
    """By command line, with the names of its project."""
    (team.folder / "monitor.yaml").write_text(MONITOR)
    (served,) = team.data("deploy")["deployments"]
    assert served["version"] == "away.returns:1"
    run = team.data("train", "away.returns", "--set", "rounds=5")
    assert (run["phase"], run["version"]) == ("Succeeded", 2)
    assert team.data("runs", "show", run["run"])["parameters"]["rounds"] == 5


def test_rays_own_client_works_with_a_key(platform: Installation, tmp_path: Path) -> None:
    """Owners submit jobs, which the project sees, and its quota and the audit count them."""
    own = {name: text for name, text in platform.environment.items() if "TONDO_" not in name}
    create = ("keys", "create", "--project", "flights", "--role")
    keys = {
        role: platform.tondo(*create, role, f"a-{role}").strip() for role in ("owner", "viewer")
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
    assert "is no owner of" in refused.stderr
    with platform.client(keys["viewer"]) as viewer, platform.client(keys["owner"]) as owner:
        seen = {job["submission_id"] for job in viewer.get("/api/jobs/").json()}
        assert "greeting" in seen
        known = {job["submission_id"]: job["metadata"] or {} for job in platform.jobs()}
        assert seen == {
            id
            for id, about in known.items()
            if about.get("project") == "flights" or about.get("model", "").startswith("flights.")
        }
        (tmp_path / "quota.yaml").write_text(QUOTA)
        platform.tondo("apply", str(tmp_path / "quota.yaml"), "--yes")
        job = {"entrypoint": "sleep 600", "submission_id": "long"}
        assert owner.post("/api/jobs/", json=job).status_code == 200
        refused_job = owner.post("/api/jobs/", json={**job, "submission_id": "longer"})
        assert "1 of 1 trainings are running" in refused_job.json()["detail"]
        assert viewer.post("/api/jobs/long/stop").status_code == 403
        assert owner.post("/api/jobs/long/stop").json() == {"stopped": True}
        platform.tondo("delete", "Quota/one-job", "--yes")
    audit = platform.data("audit")
    assert "greeting.py" in str(audit)
    assert "x1y2" not in str(audit)
    noted = {(row["subject"], row["action"], row["actor"]) for row in audit}
    assert noted >= {("Job/greeting", "submit", "key:a-owner"), ("Job/long", "stop", "key:a-owner")}
