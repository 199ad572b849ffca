"""The command line: exit codes 0, 1 and 2, errors that teach, and JSON that scripts can rely on."""

from __future__ import annotations

import io
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import yaml

from tests.conftest import ROOT, Tondo
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.resources import Status
from tondo.app.catalog.run_status import build_run_status
from tondo.app.command_tree import COMMAND_NAMES
from tondo.app.control.client import control
from tondo.app.installation.compose import open_platform

GROUPS = ([], ["features"], ["models"], ["keys"])


@pytest.mark.parametrize("group", GROUPS)
def test_help_is_a_success_and_a_bare_group_is_wrong_usage(tondo: Tondo, group: list[str]) -> None:
    """--help goes to standard output with 0; a group alone shows the same on the other with 2."""
    asked, bare = tondo(*group, "--help"), tondo(*group)
    assert (asked.code, asked.err) == (0, "")
    assert "Usage: tondo" in asked.out
    assert (bare.code, bare.out) == (2, "")
    assert "Usage: tondo" in bare.err


@pytest.mark.parametrize("group", [[], ["models"], ["llm"], ["llm", "prompts"]])
def test_help_cuts_off_no_description(tondo: Tondo, group: list[str]) -> None:
    """The first screen also has one line for each command, under the heading of its task."""
    printed = tondo(*group, "--help").out
    commands = printed.partition("Show this message and exit.")[2]
    assert "..." not in commands
    if not group:
        listed = re.findall(r"^  (\w+)  +[A-Z].*\.$", commands, re.MULTILINE)
        assert listed == [*COMMAND_NAMES]
        assert "\n   " not in commands
        assert "\nServe models:\n  predict " in commands


def test_an_interrupted_command_says_so(tondo: Tondo, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C ends a command with 130 and a line, not with a trace."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("tondo.app.cluster.lifecycle.service.down.down", interrupted)
    ran = tondo("down")
    assert (ran.code, ran.out, ran.err) == (130, "", "Error: interrupted\n")


@pytest.mark.parametrize(
    ("code", "arguments"),
    [
        (2, "fly"),
        (2, "plan"),
        (2, "predict m"),
        (2, "predict m --json {"),
        (2, "get Bogus"),
        (2, "get Project -o xml"),
        (2, "describe Project"),
        (2, "describe Project/a/b c"),
        (2, "wait Project/a"),
        (2, "wait Project/a --for Ready --timeout soon"),
        (2, "wait Project/a --for Ready --timeout -1"),
        (2, "models show a:b"),
        (2, "models history f --at yesterday"),
        (2, "keys create Bad!Name"),
        (2, "train m --set x"),
        (2, "features get s --key x"),
        (2, "features get s --key x=1 --key x=2"),
        (2, "features materialize v --until soon"),
        (2, "up --config missing.yaml"),
        (1, "plan nowhere"),
        (1, "apply nowhere --yes"),
        (1, "get Project missing"),
        (1, "describe Project/missing"),
        (1, "delete Project/missing --yes"),
        (1, "why Project missing"),
        (1, "wait Project/missing --for Ready --timeout 0"),
        (1, "features describe missing"),
        (1, "models show missing"),
        (1, "models history missing"),
        (1, "models promote missing:1"),
        (1, "models compare a b"),
        (1, "predict m --json {}"),
        (1, "train missing"),
        (1, "train missing --local"),
        (1, "keys revoke missing"),
    ],
)
def test_wrong_usage_is_2_and_what_fails_is_1(tondo: Tondo, code: int, arguments: str) -> None:
    """Both end with an error and a hint on standard error, and without a trace."""
    ran = tondo(*arguments.split())
    assert (ran.code, ran.out) == (code, "")
    assert ran.err.startswith("Error: ")
    assert "\nHint: " in ran.err
    assert "Traceback" not in ran.err
    assert "Value error" not in ran.err


@pytest.mark.parametrize(
    "arguments",
    ["get Projects", "features list", "features search x", "models list", "keys list", "down"],
)
def test_an_empty_installation_has_empty_answers(tondo: Tondo, arguments: str) -> None:
    """People read words, scripts read [] in both forms, and nothing is created by looking."""
    ran = tondo(*arguments.split())
    assert (ran.code, ran.err) == (0, "")
    assert ran.out.strip()
    assert not list(Path.cwd().iterdir())
    if arguments != "down":
        assert tondo(*arguments.split(), "-o", "json").data == []
        assert yaml.safe_load(tondo(*arguments.split(), "-o", "yaml").out) == []


def test_wrong_settings_are_wrong_usage(tondo: Tondo, monkeypatch: pytest.MonkeyPatch) -> None:
    """A setting that cannot be ends every command with 2 before it does anything."""
    monkeypatch.setenv("TONDO_HTTP_PORT", "99999")
    ran = tondo("status")
    assert ran.code == 2
    assert "http.port" in ran.err
    assert "TONDO_HTTP_PORT" in ran.err


def test_debug_shows_where_an_error_came_from(tondo: Tondo) -> None:
    """--debug may stand anywhere and adds the trace."""
    for arguments in (["--debug", "plan", "nowhere"], ["plan", "nowhere", "--debug"]):
        ran = tondo(*arguments)
        assert ran.code == 1
        assert "Traceback" in ran.err
        assert "Error: nowhere does not exist" in ran.err


def test_an_unforeseen_error_is_told_without_a_trace(
    tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A mistake of ours is one line and a way to see more."""
    # Not a function of this file, which would count as the user's own code.
    monkeypatch.setattr(
        "tondo.app.models.registry.service.versions.rows", Mock(side_effect=KeyError("x"))
    )
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(_draft())
    ran = tondo("models", "list")
    assert ran.code == 1
    assert ran.err == (
        "Error: unexpected error: KeyError: 'x'\n"
        "Hint: Run the command again with --debug to see the traceback.\n"
    )


def test_a_home_that_cannot_be_is_told(
    tondo: Tondo, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A home inside a file is an error of the path; doctor reports it and goes on."""
    file = tmp_path / "file"
    file.touch()
    monkeypatch.setenv("TONDO_HOME", str(file))
    made = tondo("keys", "create", "bob")
    assert made.code == 1
    assert str(file) in made.err
    looked = tondo("doctor", "-o", "json")
    assert looked.code == 1
    states = {row["check"]: row for row in looked.data}
    assert states["home"]["state"] == "broken"
    assert states["home"]["hint"]
    assert states["python"]["state"] == "ok"


def test_plan_apply_get_describe_delete(tondo: Tondo, shop: Path) -> None:
    """A project's life without a cluster, as a script would drive it."""
    planned = tondo("plan", shop, "-o", "json").data
    assert planned["counts"] == {
        "create": 7, "meaning": 0, "text": 0, "delete": 0, "unchanged": 0,
    }  # fmt: skip
    assert list(planned["changes"][0]) == [
        *("action", "kind", "name", "before", "after", "consequences"),
    ]
    assert tondo("apply", shop, "--yes").code == 0
    again = tondo("apply", shop)
    assert (again.code, again.out) == (0, "nothing to do: everything is already applied\n")


def test_resources_are_shown_and_deleted(tondo: Tondo, applied: Path) -> None:
    """get, describe and why tell of a resource in both ways of naming it; delete removes it."""
    one = tondo("get", "deployment", "fraud", "-o", "json").data
    assert (one["kind"], one["spec"]["family"]) == ("Deployment", "shop.fraud")
    table = tondo("get", "deployments").out.splitlines()
    assert table[0].split() == ["NAME", "PROJECT", "OWNER", "GENERATION", "FINGERPRINT", "PHASE"]
    described = tondo("describe", "Deployment/fraud", "-o", "json").data
    assert [event["action"] for event in described["events"]] == ["create"]
    assert tondo("describe", "deployment", "fraud", "-o", "json").data == described
    assert "no status yet" in tondo("why", "Deployment/fraud").out
    assert tondo("why", "Entity/card").out.startswith("Entity/card: applied\n")
    assert tondo("delete", "FeatureView/spending", "--yes").code == 1
    assert tondo("delete", "Deployment/fraud", "--yes").code == 0
    assert tondo("get", "deployments", "-o", "json").data == []


def test_unanswered_questions_change_nothing(
    tondo: Tondo, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a yes, apply and delete stop; what was asked stands beside the answer, not in it."""
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    ran = tondo("apply", shop, "-o", "json")
    assert (ran.code, ran.out) == (1, "")
    assert "7 to create" in ran.err
    assert "nothing was changed" in ran.err
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    assert tondo("apply", shop).code == 1
    assert tondo("get", "projects", "-o", "json").data == []
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert tondo("apply", shop).code == 0


def test_features_are_listed_searched_and_described(tondo: Tondo, shop: Path) -> None:
    """The catalog of features, from a project's files or once it is applied."""
    given = tondo("features", "list", "--project", shop, "-o", "json").data
    tondo("apply", shop, "--yes")
    applied = tondo("features", "list", "-o", "json").data
    assert given == applied
    assert [row["ref"] for row in applied] == ["spending:mean_3h", "spending:count_3h"]
    assert tondo("features", "search", "MEAN risk", "-o", "json").data == applied[:1]
    assert tondo("features", "describe", "spending:mean_3h", "-o", "json").data["services"] == [
        "fraud"
    ]
    assert "Did you mean mean_3h" in tondo("features", "describe", "spending:mean_3").err


def test_models_are_listed_shown_compared_and_promoted(tondo: Tondo) -> None:
    """Gallery from the command line, before any cluster is up."""
    with open_platform().gallery_writer("a test") as gallery:
        for _ in range(2):
            gallery.create(_draft(len(gallery.list())))
    assert tondo("models", "promote", "shop.fraud:1", "--reason", "first").code == 0
    assert "nothing to do" in tondo("models", "promote", "shop.fraud:1").out
    rows = tondo("models", "list", "-o", "json").data
    assert [(row["version"], row["aliases"]) for row in rows] == [(1, ["champion"]), (2, [])]
    assert tondo("models", "show", "shop.fraud", "-o", "json").data["version"] == 1
    assert tondo("models", "show", "shop.fraud@champion", "-o", "json").data["version"] == 1
    compared = tondo("models", "compare", "shop.fraud:1", "shop.fraud:2", "-o", "json").data
    assert compared == [{"metric": "test.auc", "first": 0.5, "second": 0.75, "difference": 0.25}]
    assert tondo("models", "promote", "shop.fraud:9").code == 1
    moves = tondo("models", "history", "shop.fraud", "-o", "json").data
    assert [(move["alias"], move["to"], move["reason"]) for move in moves] == [
        ("champion", 1, "first")
    ]
    then = tondo("models", "history", "shop.fraud", "--at", "2000-01-01T00:00:00Z", "-o", "json")
    assert then.data == []


def test_status_tells_what_is_wanted_while_nothing_is_up(tondo: Tondo, applied: Path) -> None:
    """A deployment that waits for the cluster is listed with the way to start it, and so is a view
    that its model reads but that is not online."""
    ray, fraud, *views = tondo("status", "-o", "json").data
    assert [view["why"] for view in views] == ["tondo features materialize spending"]
    assert (ray["process"], ray["desired"], ray["running"]) == ("ray", "down", "down")
    assert (fraud["desired"], fraud["running"]) == ("shop.fraud@champion", "down")
    assert "tondo up" in fraud["why"]


def test_a_slip_in_a_search_is_told(tondo: Tondo, applied: Path) -> None:
    """What was meant is shown, and what was typed is named on standard error."""
    ran = tondo("features", "search", "spendnig")
    assert "spending:mean_3h" in ran.out
    assert "Did you mean 'spending'?" in ran.err
    assert "Did you mean risk?" in tondo("features", "list", "--owner", "rsik").err


@pytest.mark.thorough
def test_a_reader_that_leaves_is_no_error(tondo: Tondo, shop: Path) -> None:
    """`tondo … | head -1` ends quietly."""
    command = f"{sys.executable} -m tondo.app.cli features list --project {shop} | head -c 1"
    done = subprocess.run(
        ["bash", "-o", "pipefail", "-c", command],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stderr == ""


def test_a_held_version_is_promoted_only_by_force(tondo: Tondo) -> None:
    """The error gives the reason of the gates, and ``--force`` needs one of its own."""
    held = {"held": "auc 0.6912 is below 0.7"}
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(_draft(1, "a-run"))
    with control(open_platform(), "a test") as commands:
        status = serialize_status(Status(1, "Succeeded", detail=held))
        commands.ask("record_run", {"name": "a-run", "spec": {"model": "f"}, "status": status})
    refused = tondo("models", "promote", "shop.fraud:1", "--reason", "I like it")
    assert refused.code == 1
    assert "shop.fraud:1 was held by its gates: auc 0.6912 is below 0.7" in refused.err
    assert "--force" in refused.err
    assert tondo("models", "promote", "shop.fraud:1", "--alias", "challenger").code == 0
    assert "needs a reason" in tondo("models", "promote", "shop.fraud:1", "--force").err
    forced = tondo("models", "promote", "shop.fraud:1", "--force", "--reason", "a better label")
    assert forced.code == 0


@pytest.mark.parametrize(
    ("phase", "why"),
    [
        (
            "Running",
            "training run for shop.fraud:1 has not finished, so its gates are still pending",
        ),
        (
            "Failed",
            "held by its gates: the training run ended before the gate results were recorded",
        ),
    ],
)
def test_a_version_without_a_decision_is_promoted_only_by_force(
    phase: str, why: str, tondo: Tondo
) -> None:
    """A version is registered before its training ends."""
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(_draft(1, "a-run"))
    with control(open_platform(), "a test") as commands:
        status = serialize_status(Status(1, phase))
        commands.ask("record_run", {"name": "a-run", "spec": {"model": "f"}, "status": status})
    refused = tondo("models", "promote", "shop.fraud:1")
    assert (refused.code, why in refused.err, "--force" in refused.err) == (1, True, True)
    assert tondo("models", "promote", "shop.fraud:1", "--force", "--reason", "urgent").code == 0


def test_why_tells_the_owner_and_the_operator(tondo: Tondo) -> None:
    """Of a failed run, what went wrong, and where the log of its job is."""
    status = serialize_status(build_run_status("Failed", "lake.paid has no rows", 1, {}))
    with control(open_platform(), "a test") as commands:
        spec = {"model": "f", "job": "train-1"}
        commands.ask("record_run", {"name": "r", "spec": spec, "status": status})
    said = tondo("why", "Run/r").out
    assert "lake.paid has no rows\n    For the operator: job log: ray job logs train-1\n" in said


def _draft(made: int = 0, run: str = "") -> Any:
    from tondo.training.gallery import Lineage, Metric, ModelVersion

    metric = Metric("auc", 0.5 + made / 4)
    return ModelVersion(
        family="shop.fraud",
        digest=f"{made}" * 64,
        service="fraud",
        metrics=(metric,),
        primary_metric="auc",
        lineage=Lineage(run_id=run),
    )
