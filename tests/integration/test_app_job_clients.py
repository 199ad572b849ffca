"""Ray's own clients on the job routes: each project's ids, and jobs that submit jobs."""

from __future__ import annotations

import os
import random
from typing import Any

import httpx
import pytest
from ray.dashboard.modules.serve.sdk import ServeSubmissionClient
from ray.exceptions import AuthenticationError
from ray.job_submission import JobSubmissionClient
from ray.util.state.api import StateApiClient

from tests.support.app.job_identity import World, world
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.submitters import JOBS_ADDRESS_VARIABLE, current_submitter

__all__ = ["world"]


def client_of(world: World, name: str, *projects: str) -> Any:
    """Ray's client with the key of an owner of the projects, or of an operator."""
    role = "owner" if projects else "operator"
    key = world.platform.keys().create(name, role=role, projects=projects)
    return JobSubmissionClient(world.url, headers={"Authorization": f"Bearer {key}"})


@pytest.mark.thorough
def test_each_project_has_its_own_ids(world: World) -> None:
    """Whatever the order, a team gets the answers that it would get alone on the platform."""
    clients, commands = {}, dict[tuple[str, str], str]()
    for team in ("ann", "bob", "cleo"):
        world.put("Project", team, {})
        clients[team] = client_of(world, team, team)
    choose = random.Random(5).choice
    for step in range(16):
        team, id = key = choose([*clients]), choose(["a", "b", "materialize-buying"])
        client = clients[team]
        if key in commands:
            with pytest.raises(RuntimeError, match="already exists"):
                client.submit_job(entrypoint="again", submission_id=id)
        else:
            with pytest.raises(RuntimeError, match="404"):
                client.get_job_logs(id)
            commands[key] = f"echo {step}"
            assert client.submit_job(entrypoint=commands[key], submission_id=id) == id
        assert client.get_job_logs(id) == f"Running entrypoint for job {id}: {commands[key]}"
        assert client.get_job_info(id).submission_id == id
        listed = {(team, job.submission_id): job.entrypoint for job in client.list_jobs()}
        assert listed == {each: text for each, text in commands.items() if each[0] == team}
    assert len(world.jobs) == len(commands) > 4
    assert "materialize-buying" not in world.jobs, "the platform's own job needs this id"


@pytest.mark.thorough
def test_a_member_of_two_projects_says_which_job(world: World) -> None:
    """The ids in the hint and in the list work; the audit log has each stop's outcome."""
    for team in ("ann", "bob"):
        world.put("Project", team, {})
        client_of(world, team, team).submit_job(entrypoint=team, submission_id="a")
    both, operator = client_of(world, "both", "ann", "bob"), client_of(world, "boss")
    with pytest.raises(RuntimeError, match="Use one of these ids: a@ann, a@bob"):
        both.stop_job("a")
    for client in (both, operator):
        ids = [job.submission_id for job in client.list_jobs()]
        assert [client.get_job_info(id).entrypoint for id in ids] == ["ann", "bob"]
    with pytest.raises(RuntimeError, match="404"):
        client_of(world, "other", "ann").stop_job("a@bob")
    assert [both.stop_job("a@bob"), both.stop_job("a@bob")] == [True, False]
    assert [job["status"] for job in world.jobs.values()] == ["RUNNING", "STOPPED"]
    assert [row["outcome"] for row in list_changes(world.platform, "Job/a@bob")] == [
        "done",
        "failed",
    ]


@pytest.mark.thorough
@pytest.mark.parametrize("role", ["owner", "operator"])
def test_a_nested_job_acts_as_the_submitter(world: World, role: str) -> None:
    """Also if the script names the dashboard, and passes its own environment on."""
    world.submit(world.key("bob", role))
    world.enter()
    cluster = world.platform.cluster()
    assert cluster is not None
    environment = world.jobs["mine"]["runtime_env"]
    for id, address in (("child", None), ("grandchild", cluster.dashboard)):
        client = JobSubmissionClient(address)
        client.submit_job(entrypoint="x", submission_id=id, runtime_env=environment)
        world.enter(id)
        submitter = current_submitter()
        assert submitter is not None
        assert (submitter.name, submitter.job) == ("key:bob", id)
    assert {row["actor"] for row in list_changes(world.platform, "Job")} == {"key:bob"}
    assert (
        StateApiClient().get_address()
        == ray_jobs.create_job_client(cluster).get_address()
        == cluster.dashboard
    )
    world.platform.keys().revoke("bob")
    with pytest.raises(AuthenticationError):  # Ray's client does not show the reason
        client.submit_job(entrypoint="x")
    refused = httpx.get(f"{world.url}/api/jobs/", headers=client._headers, trust_env=False)
    assert (refused.status_code, "revoked" in refused.text) == (401, True)


@pytest.mark.thorough
def test_a_job_lends_its_place_in_the_quota_to_one_nested_job(world: World) -> None:
    """A script that submits its jobs one after the other works with a quota of one."""
    key = world.key("bob", "owner")
    world.put("Quota", "one", {"given": "*", "trainings": 1})
    world.submit(key)
    world.enter()
    client = JobSubmissionClient()
    first = client.submit_job(entrypoint="x")
    with pytest.raises(RuntimeError, match="1 of 1"):
        client.submit_job(entrypoint="x")
    client.stop_job(first)
    assert world.submit(key, "outside").status_code == 409
    client.submit_job(entrypoint="x")


def test_serves_commands_are_refused_in_a_teams_job(world: World) -> None:
    """They would change the platform's own applications."""
    world.submit(world.key("bob", "owner"))
    world.enter()
    with pytest.raises(ValueError, match="need the operator role"):
        ServeSubmissionClient(os.environ["RAY_DASHBOARD_ADDRESS"])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("job", "address"),
    [
        (
            {"runtime_env": {"env_vars": {JOBS_ADDRESS_VARIABLE: "http://a.invalid"}}},
            "http://a.invalid",
        ),
        ({"runtime_env": {"conda": "mine"}}, None),
        ({"entrypoint": "uv run job.py"}, None),
    ],
)
def test_some_jobs_keep_their_address(world: World, job: Any, address: str | None) -> None:
    """A job may name another cluster, or run a Python that cannot import Tondo."""
    world.submit(world.key("bob", "owner"), **job)
    assert world.jobs["mine"]["runtime_env"]["env_vars"].get(JOBS_ADDRESS_VARIABLE) == address
