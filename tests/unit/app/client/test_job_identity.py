"""A job acts as whoever submitted it. Ray's dashboard is simulated; everything else is real."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.app.daemons import as_daemon
from tests.support.app.job_identity import World, control_in_this_process
from tests.support.app.job_identity import world as world
from tests.support.loopback import on_port
from tests.support.paths import ROOT
from tondo.app.api.application import build_app
from tondo.app.api.callers import Callers
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.run_status import build_run_status
from tondo.app.client import session
from tondo.app.errors import BadInput, Conflict, TondoError, Usage
from tondo.app.installation.audit_log.record import read_audit_entries
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs.ray_jobs import unfinished_user_jobs
from tondo.app.installation.jobs.submitters import (
    DelegatedIdentity,
    job_token,
    resolve_submitter,
    submitter_variables,
)
from tondo.app.installation.settings import load_settings
from tondo.app.installation.variables import SUBMITTER_VARIABLE
from tondo.app.models.runs.service import training
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.training_quota import TrainingQuotas, training_slot
from tondo.serving.errors import Forbidden, Unauthorized

FAMILY = "shop.returned"


def _without_ray(world: World) -> None:
    """Takes the cluster away, so that changes are written by this process."""
    world.platform.home.cluster.unlink()


def test_commands_and_python_act_as_the_submitter(world: World, tondo: Tondo) -> None:
    """With the submitter's roles and name, whatever the job was submitted with."""
    operator = world.key("boss", "operator")
    assert world.submit(operator, "theirs").status_code == 200
    stolen = world.jobs["theirs"]["runtime_env"]["env_vars"]
    variables = {**stolen, "TONDO_URL": world.url, "TONDO_API_KEY": operator}
    about = {"by": "key:boss", "job_submission_id": "theirs"}
    world.submit(world.key("bob", "owner"), runtime_env={"env_vars": variables}, metadata=about)
    assert world.jobs["mine"]["metadata"] == {"by": "key:bob", "project": "shop"}
    _without_ray(world)
    world.put("Project", "ann", {})
    world.enter()
    assert tondo("models", "label", f"{FAMILY}:1", "a=b").code == 0
    assert tondo("delete", "Project/ann", "--yes").code == 1
    for api in (python_api.open(), python_api.connect(world.url)):
        assert [each["metadata"]["name"] for each in api.resources("Project")] == ["shop"]
        with pytest.raises(TondoError, match="operator"):
            api.create_key("more", role="operator")
    with world.platform.gallery() as gallery:
        assert gallery.entries()[-1].actor == "key:bob"
    with pytest.raises(Usage, match="an API key is required"):
        python_api.connect("https://other.invalid")
    with pytest.raises(Forbidden):
        python_api.open(world.project / "another")
    with pytest.raises(Forbidden):
        python_api.open().down()


def test_a_member_reads_the_logs_from_a_job(world: World, tondo: Tondo) -> None:
    """The command needs no direct access to the platform."""
    world.submit(world.key("bob", "owner"))
    _without_ray(world)
    world.enter()
    assert tondo("logs").code == 0


@pytest.mark.thorough
def test_a_daemon_without_the_jobs_environment_needs_a_key(world: World, tmp_path: Path) -> None:
    """The job's own startup file for bash still runs."""
    key, own_file = world.key("bob", "owner"), tmp_path / "own.sh"
    own_file.write_text("echo own file")
    world.submit(key, runtime_env={"env_vars": {"BASH_ENV": str(own_file)}})
    tondo = f"TONDO_HOME={world.platform.home.root} {sys.executable} -m tondo"
    commands = (
        f"{tondo} keys create more --role operator;"
        f"TONDO_URL={world.url} TONDO_API_KEY={key} {tondo} models list"
    )
    output = subprocess.check_output(
        ["bash", "-c", as_daemon(commands)],  # as Ray starts a worker
        env=os.environ | world.jobs["mine"]["runtime_env"]["env_vars"],
        stdin=subprocess.DEVNULL,
        text=True,
    )
    assert all(text in output for text in ("own file", "lost the job's identity", FAMILY)), output
    assert "more" not in {each.name for each in world.platform.keys().list()}


def test_the_driver_keeps_its_identity_if_the_variable_is_removed(world: World) -> None:
    """Ray describes the job to its driver a second time."""
    world.submit(world.key("bob", "owner"))
    world.monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps(world.jobs["mine"]))
    assert whoami() == "key:bob"


@pytest.mark.parametrize(
    "command",
    [
        "up",
        "restart",
        "down",
        "backup copy",
        "restore copy",
        "features erase customer --key customer_id=c1 --yes",
        "llm stop",
        "mlflow stop",
        "console --no-browser",
        "logout",
        "keys create more --role operator",
        "lake maintain",
        "models prune --yes",
    ],
)
@pytest.mark.thorough
def test_the_operators_commands_are_refused(world: World, tondo: Tondo, command: str) -> None:
    """Before they do anything."""
    world.submit(world.key("bob", "owner"))
    _without_ray(world)
    world.enter()
    ran = tondo(*command.split())
    assert (ran.code, "operator" in ran.err) == (1, True), ran.err


def test_direct_access_is_refused_by_default(world: World) -> None:
    """A new command gets the platform from the session, so it is refused, and that is audited."""
    world.submit(world.key("bob", "owner"))
    world.enter()
    with session.new_session("tondo new"), pytest.raises(Forbidden, match="acts as key:bob"):
        session.platform()
    assert ("key:bob", "tondo new") in {
        (c.actor, c.what) for c in read_audit_entries(world.platform)
    }
    sources = [file for folder in ("app", "examples") for file in (ROOT / folder).rglob("*.py")]
    interfaces = {"cli", "client", "command", "commands", "terminal"}
    opening = {
        file.name
        for file in sources
        if interfaces.intersection(file.relative_to(ROOT).with_suffix("").parts)
        and any(name in file.read_text() for name in ("open_platform", "platform_at"))
    }
    assert opening == {"in_job.py", "local.py", "opening.py", "session.py", "training_job.py"}


@pytest.mark.sampled
@pytest.mark.parametrize("role", ["owner", "operator"])
def test_a_revoked_key_stops_working_in_a_running_job(
    world: World, tondo: Tondo, role: str
) -> None:
    """Also in an open store, and although a new key has the same name."""
    world.submit(world.key("bob", role))
    _without_ray(world)
    world.enter()
    store = python_api.open()
    assert store.models(FAMILY)
    assert (tondo("backup", world.project / "copy").code == 0) == (role == "operator")
    world.platform.keys().revoke("bob")
    world.key("bob", role)
    with pytest.raises(TondoError, match="revoked"):
        store.models(FAMILY)
    assert "revoked" in tondo("models", "list").err


def test_rays_job_list_has_no_credential(world: World) -> None:
    """The API hides the variable, and what the dashboard shows opens nothing."""
    key = world.key("bob", "owner")
    world.submit(key, runtime_env={"env_vars": {"A": "b"}, "pip": ["x"]})
    (listed,) = world.ask(key, "GET", "/api/jobs/").json()
    assert listed["runtime_env"] == {"env_vars": {"A": "b"}, "pip": ["x"]}
    assert key not in json.dumps(world.jobs)
    shown = world.jobs["mine"]["runtime_env"]["env_vars"][SUBMITTER_VARIABLE]
    seal = shown.rpartition(".")[2]
    for token in (shown, f"tondo-job.{shown}", f"tondo-job.{shown}.{seal}"):
        assert world.ask(token, "GET", "/api/v1/me").status_code == 401


def test_a_persons_job_has_the_roles_that_they_have_now(world: World) -> None:
    """Their own token expires long before a job ends, so their groups are kept instead."""
    person = DelegatedIdentity("kim@example.com", {}, groups=("risk",))
    sealed = submitter_variables(resolve_submitter(world.platform, person, "shop"))[
        SUBMITTER_VARIABLE
    ]
    world.monkeypatch.setenv(SUBMITTER_VARIABLE, sealed)
    callers = Callers(world.platform)
    for members, roles in (({"group:risk": "owner"}, {"shop": 3}), ({}, {})):
        world.put("Project", "shop", {"members": members})
        assert callers.authenticate_job(job_token()).roles == roles
    other = submitter_variables(
        resolve_submitter(world.platform, replace(person, name="ann"), "shop")
    )
    edited = f"{other[SUBMITTER_VARIABLE].partition('.')[0]}.{sealed.partition('.')[2]}"
    world.monkeypatch.setenv(SUBMITTER_VARIABLE, edited)
    with pytest.raises(Unauthorized):
        callers.authenticate_job(job_token())


@pytest.mark.sampled
@pytest.mark.parametrize("by", ["key:bob", "Schedule/nightly", "Rule/drift"])
def test_a_trainings_code_acts_as_whoever_started_it(world: World, by: str) -> None:
    """Schedules and rules are developers of the model's project."""
    if by == "key:bob":
        python_api.connect(world.url, world.key("bob", "developer")).start_training(FAMILY, {})
    else:
        training.start(world.platform, RunRequest(FAMILY, {}, world.project, run_id="r", by=by))
    world.enter(next(iter(world.jobs)))
    me = world.ask(job_token(), "GET", "/api/v1/me").json()
    assert me == {"name": by, "roles": {"shop": "developer"}}


def test_a_run_whose_job_never_starts_is_shown_as_failed(world: World) -> None:
    """It is on record once it is accepted, and does not keep its place in the quota."""
    world.put("Quota", "one", {"given": "*", "trainings": 1})
    bob = python_api.connect(world.url, world.key("bob", "developer"))
    name = bob.start_training(FAMILY, {})
    assert (bob.run(name)["phase"], bob.run(name)["by"]) == ("Pending", "key:bob")
    assert unfinished_user_jobs(world.platform.cluster()) == [f"train-{name}"]
    assert TrainingQuotas(world.platform).over(FAMILY)

    _without_ray(world)
    assert bob.run(name)["phase"] == "Failed"
    assert not TrainingQuotas(world.platform).over(FAMILY)


@pytest.mark.sampled
@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_a_run_that_has_ended_frees_its_place_at_once(world: World, phase: str) -> None:
    """Its job is still exiting when the caller starts the next training."""
    world.put("Quota", "one", {"given": "*", "trainings": 1})
    bob = python_api.connect(world.url, world.key("bob", "developer"))
    name = bob.start_training(FAMILY, {})
    with pytest.raises(Conflict, match="1 of 1"):
        bob.start_training(FAMILY, {})
    with world.platform.catalog_writer("a test") as catalog:
        catalog.set_status("Run", name, build_run_status(phase, "", 1, {}))
    assert bob.start_training(FAMILY, {}) != name


def test_accepting_a_run_never_undoes_what_its_job_has_recorded(world: World) -> None:
    """The job may be faster than the process that submitted it."""
    run = {"name": "r", "spec": RunRequest(FAMILY, {}).spec("train-r")}
    with control_in_this_process(world.platform, "a test") as commands:
        for command, phase in (("record_run", "Running"), ("accept_run", "Pending")):
            commands.ask(
                command, {**run, "status": serialize_status(build_run_status(phase, "", 1, {}))}
            )
        assert commands.catalog.get("Run", "r").status.phase == "Running"


def test_a_job_lends_its_place_in_the_quota_to_one_training(world: World) -> None:
    """Whether that runs in the job's process or in a job of its own."""
    key = world.key("bob", "owner")
    world.put("Quota", "one", {"given": "*", "trainings": 1})
    assert world.submit(key).status_code == 200
    assert world.submit(key, "second").status_code == 409
    with pytest.raises(Conflict, match="1 of 1"):
        python_api.connect(world.url, key).start_training(FAMILY, {})
    world.enter()
    job = python_api.open()
    with training_slot(world.platform, FAMILY, "first"):
        assert "1 of 1" in TrainingQuotas(world.platform).over(FAMILY)
        with pytest.raises(Conflict, match="1 of 1"):
            job.start_training(FAMILY, {})
    job.start_training(FAMILY, {})
    assert "1 of 1" in TrainingQuotas(world.platform).over(FAMILY)
    with pytest.raises(Conflict, match="1 of 1"), training_slot(world.platform, FAMILY, "third"):
        pass


@pytest.mark.thorough
@pytest.mark.usefixtures("no_plots")
def test_a_job_trains_its_own_code_in_its_own_process(world: World, tondo: Tondo) -> None:
    """Under the submitter's name; errors name the file as the user knows it."""
    world.submit(world.key("bob", "owner"))
    _without_ray(world)
    world.put("Quota", "one", {"given": "*", "trainings": 1})
    world.enter()
    os.chdir(world.project)
    done = tondo("train", FAMILY, "--local", "-o", "json").data
    assert (done["version"], done["by"]) == (3, "key:bob")
    (model,) = Path().glob("models/*/model.py")
    model.write_text(f"{model.read_text()}\n1 / 0\n")
    line = len(model.read_text().splitlines())
    assert f"Error: {model}:{line}: ZeroDivision" in tondo("train", FAMILY, "--local").err


@pytest.mark.parametrize(
    ("setting", "allowed"), [("on", {"owner"}), ("developers", {"owner", "developer"}), ("off", ())]
)
@pytest.mark.parametrize("role", ["owner", "developer"])
@pytest.mark.thorough
def test_the_setting_says_who_may_send_code(
    world: World, setting: str, allowed: set[str], role: str
) -> None:
    """At each entrance. A refusal says that code is the reason, and how to go on."""
    world.monkeypatch.setenv("TONDO_TRAINING_SENT_CODE", setting)
    settings = load_settings()
    with on_port(build_app(Platform(settings))) as port:
        world.url, key = f"http://127.0.0.1:{port}", world.key(role, role)
        answers = [
            world.submit(key),
            world.ask(key, "GET", "/api/packages/gcs/a.zip"),
            world.ask(key, "PUT", "/api/packages/gcs/a.zip"),
        ]
        errors = [answer.text for answer in answers if answer.status_code == 403]
        try:
            python_api.connect(world.url, key).start_training(FAMILY, {}, world.project)
        except TondoError as error:
            errors.append(str(error))
    assert len(errors) == (0 if role in allowed else 4)
    assert all("code" in error and "training.sent_code" in error for error in errors)
    assert role in allowed or f"tondo train {FAMILY}" in errors[-1]


def test_code_of_another_project_is_refused(world: World) -> None:
    """Its model would be registered under that project's names."""
    file = world.project / "project.yaml"
    file.write_text("apiVersion: tondo/v1\nkind: Project\nmetadata: {name: ann}\n")
    remote = python_api.connect(world.url, world.key("bob", "owner"))
    with pytest.raises(BadInput, match="project shop, but the uploaded code belongs to ann"):
        remote.start_training(FAMILY, {}, world.project)
