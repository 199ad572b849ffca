"""Members of a project can diagnose it by themselves, and learn nothing of other projects."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest

from tests.conftest import Tondo
from tests.support.app.two_projects import TwoProjects
from tests.support.genai_gateway.spending import spent
from tests.support.logged import bare, logged
from tests.support.paths import ROOT
from tests.unit.conftest import Bench, create_table, json_lines
from tondo.app.access.hints import ASK_OPERATOR_HINT, adapt_hint_to_role, required_role_for_hint
from tondo.app.access.roles import Identity, Role
from tondo.app.api.application import ROUTE_GROUPS
from tondo.app.api.project_metrics import visible_metric_lines
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.kinds import KINDS
from tondo.app.catalog.resources import make
from tondo.app.data.features.operations import joins as join_operations
from tondo.app.installation.audit_log.record import record_change
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.monitoring.diagnostics.service import logs
from tondo.app.monitoring.diagnostics.service.project_status import to_doctor_findings, visible_rows
from tondo.app.monitoring.diagnostics.service.status import StatusRow
from tondo.app.operations.change_permissions import required_role_for_kind
from tondo.app.operations.declaring import Scope
from tondo.app.operations.project_lookup import PROJECT_LOOKUPS
from tondo.features.durations import DAY, MINUTE, SECOND
from tondo.features.errors import NotFound
from tondo.genai_gateway.records.audit import AuditFile
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.model import RespondingVersion
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions

SHOP, GARDEN = "viewer-shop", "viewer-garden"


@pytest.fixture
def teams(tmp_path: Path, tondo: Tondo) -> TwoProjects:
    """Two projects with the same names."""
    return TwoProjects(tmp_path, tondo)


def on_nodes(monkeypatch: pytest.MonkeyPatch, lines: list[Any], silent: list[str]) -> None:
    """Stands in for Ray, which fetches the log lines from the nodes."""
    monkeypatch.setattr(Platform, "cluster", lambda self: SimpleNamespace(started_at=0))
    monkeypatch.setattr(logs, "logged", lambda *_: ([{**e, "node": "n"} for e in lines], silent))


def line(teams: TwoProjects, message: str, **fields: str) -> dict[str, Any]:
    """A line that is logged now."""
    now = teams.platform.clock.now() / SECOND
    return {"time": now, "level": "ERROR", "logger": "tondo", "message": message, **fields}


def test_only_reads_that_span_projects_need_a_role_in_all_projects() -> None:
    """A new read-only route has to be scoped to projects, too."""
    unscoped = [
        path
        for group in ROUTE_GROUPS
        for (method, path), needs in group.needs.items()
        if (method == "GET" or needs.role is Role.VIEWER)
        and needs.scope is Scope.EVERYWHERE
        and not PROJECT_LOOKUPS.keys() & set(re.findall(r"{(\w+)}", path))
    ]
    assert sorted(unscoped) == [
        "/audit/verification",
        "/erasures/states",
        "/erasures/{id}",
        "/followers",
    ]


def test_the_hint_of_a_500_finds_the_own_traceback(
    teams: TwoProjects, replica: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both projects use the same request id, and each gets only its own error and prediction."""
    served = {"shop": "fraud", "garden": "garden.fraud"}
    models = tuple(DesiredModel(name, 1, "/p", name) for name in served.values())
    replica.replica.set_models(DesiredState(models, (), 2))
    with json_lines("tondo.serving") as lines:
        for project, name in served.items():
            replica.reader.failure = KeyError(f"no price band in {project}")
            headers = [(b"x-request-id", b"a b")]
            status, _, problem = replica.ask(f"/v1/models/{name}/predict", headers=headers)
            assert status == 500
            version, now = RespondingVersion(f"{project}.fraud", 1), teams.platform.clock.now()
            entry = replace(bare("a b", {"card": project}), version=version, logged_at=now)
            table = table_name(f"{project}.fraud")
            LakePredictions(teams.platform.lake()).append(table, logged(entry), project)
    assert shlex.split(problem["hint"]) == ["Run:", "tondo", "logs", "--request", "a b"]
    others = [line(teams, "anonymous", request_id="a b"), line(teams, "x", request_id="a b2")]
    on_nodes(monkeypatch, [*lines(), *others], [])
    for project, other in (("shop", "garden"), ("garden", "shop")):
        rows = teams.get(f"viewer-{project}", "/logs", request="a b")
        assert sorted(row["source"] for row in rows) == ["prediction log", "tondo.serving"]
        assert f"no price band in {project}" in str(rows)
        assert other not in str(rows).replace(str(ROOT), "")  # tracebacks name the checkout
    assert len(teams.get("viewer", "/logs", request="a b")) == 4
    assert len(teams.get("operator", "/logs", request="a b")) == 5


def test_lines_and_audit_entries_stay_with_the_project_that_had_the_name(
    teams: TwoProjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is logged while nobody has the name is for operators; a silent node is shown to all."""
    lines = [
        line(teams, "shop's", model="fraud@canary"),
        line(teams, "shop's stream", stream="pay"),
        line(teams, "garden's stream", stream="garden.pay"),
    ]
    with teams.platform.catalog_writer("a test") as catalog:
        catalog.write([Delete("Deployment", "fraud", catalog.get("Deployment", "fraud").version)])
        lines.append(line(teams, "nobody's", model="fraud"))
        spec = {"family": "garden.fraud", "model": "fraud"}
        catalog.write([Put(make("Deployment", "fraud", spec, project="garden"), 0)])
    lines.append(line(teams, "garden's", path="/v2/models/fraud/infer"))
    on_nodes(monkeypatch, lines, ["n2"])
    for who, texts, actions in (
        (SHOP, ["shop's", "shop's stream"], ["create", "delete"]),
        (GARDEN, ["garden's stream", "garden's"], ["create"]),
    ):
        *rows, warning = teams.get(who, "/logs")
        assert [row["text"] for row in rows] == texts
        assert (warning["node"], "did not respond" in warning["text"]) == ("n2", True)
        assert [row["action"] for row in teams.get(who, "/audit", of="Deployment/fraud")] == actions


def test_owners_see_the_refused_requests_of_their_own_keys(teams: TwoProjects) -> None:
    """Nobody learns the name of another project's key, or that another project has a name."""
    own, foreign = "/v1/sources/payments/events", "/v1/sources/garden.payments/events"
    for actor in ("key:shop/app", "key:garden/app"):
        for path in (own, foreign):
            record_change(teams.platform, "Access", path, "refuse", actor=actor)

    def refusals(who: str) -> list[tuple[str, str]]:
        rows = teams.get(who, "/audit")
        return [(row["actor"], row["subject"]) for row in rows if row["action"] == "refuse"]

    assert refusals("owner-shop") == [("key:shop/app", f"Access/{own}")]
    assert refusals("owner-garden") == [("key:garden/app", f"Access/{foreign}")]
    assert refusals(SHOP) == []


def test_status_and_doctor_show_the_own_project(teams: TwoProjects) -> None:
    """Shared parts are shown without details, and no hint names a command for operators."""
    for path in ("/status", "/findings", "/next", "/audit"):
        text = teams.ask("owner-shop", path).text
        assert ("garden" not in text, required_role_for_hint(text) < Role.OPERATOR) == (
            True,
            True,
        ), text
    assert "Deployment/fraud" in [row["process"] for row in teams.get(SHOP, "/status")]
    assert teams.get("operator", "/next") == {"command": "tondo up"}
    rows = [
        StatusRow("tondo:control", "up", "up", "9 steps, 1 failed; last: garden.fraud is broken"),
        StatusRow("control API", "up", "down", "deploying"),
        StatusRow("tondo:stream:pay:0", "up", "up", "failing for 9 s: why", "streams/pay"),
        StatusRow("tondo:stream:garden.pay:0", "up", "up", "", "streams/garden.pay"),
        StatusRow("some-job", "running", "running", subject="jobs/some-job"),
    ]
    own = visible_rows(teams.platform, Identity("ann", {"shop": Role.OWNER}), rows)
    assert [row.why for row in own] == ["", ASK_OPERATOR_HINT, "failing for 9 s: why"]
    assert [finding.state for finding in to_doctor_findings(own, [])] == ["ok", "broken", "notice"]


def test_tables_are_those_of_the_own_project(teams: TwoProjects) -> None:
    """Another project's table is answered like one that does not exist."""
    own = ["lake.payments", table_name("shop.fraud")]
    for name in (*own, "lake.garden.payments", table_name("garden.fraud"), "lake.orphan"):
        create_table(teams.platform.lake(), name, pa.table({"a": [1]}))
    assert {row["table"] for row in teams.get(SHOP, "/tables")} == set(own)
    assert teams.get(GARDEN, "/tables/lake.payments/history") == teams.get(
        "viewer", "/tables/lake.garden.payments/history"
    )
    for name in ("lake.garden.payments", "lake.garden.payment", "lake.orphan"):
        answer = teams.ask(SHOP, f"/tables/{name}/history")
        assert (answer.status_code, answer.json()["detail"]) == (404, f"table {name!r} not found")


def test_a_project_sees_its_tables_of_batch_predictions(teams: TwoProjects) -> None:
    """They count towards its quota, although no source declares them."""
    lake, rows = teams.platform.lake(), pa.table({"a": [1]})
    for project in ("shop", "garden"):
        create_table(lake, f"lake.scores_{project}", rows)
        lake.append(f"lake.scores_{project}", rows, summary={TABLE_PROJECT_KEY: project})
    assert [row["table"] for row in teams.get(SHOP, "/tables")] == ["lake.scores_shop"]
    assert teams.get(SHOP, "/tables/lake.scores_shop/history")
    for name in ("lake.scores_garden", "lake.scores_none"):
        assert teams.ask(SHOP, f"/tables/{name}/history").status_code == 404


def test_a_training_set_belongs_to_its_maker(
    teams: TwoProjects, tondo: Tondo, tmp_path: Path
) -> None:
    """The project that shares the features does not get the rows of one that uses them."""
    project, rows = teams.folders["shop"] / "project.yaml", tmp_path / "rows.csv"
    rows.write_text("card,amount,paid_at\na,1.5,2013-01-01T00:00:00Z\n")
    assert tondo("features", "ingest", "shop/payments", rows).code == 0

    def make_set(who: Identity, day: int) -> str:
        rows.write_text(f"card,event_time\na,2013-01-0{day}T00:00:00Z\n")
        request = {"features": "shop/spending:*", "rows": str(rows)}
        return join_operations.create_set.call(teams.platform, who, request=request, advance=print)[
            "id"
        ]

    def listed(who: str) -> set[str]:
        return {each["id"] for each in teams.get(who, "/sets")}

    unmarked = make_set(Identity("root", {"*": Role.OPERATOR}), 2)
    assert (listed(SHOP), listed(GARDEN)) == ({unmarked}, set())
    project.write_text(project.read_text().replace("tier: 2", "tier: 2, shared: [spending]"))
    assert tondo("apply", project.parent, "--yes").code == 0
    ann, bob = (Identity(name, {name: Role.DEVELOPER}) for name in ("shop", "garden"))
    anns, bobs = make_set(ann, 3), make_set(bob, 4)
    assert (listed(SHOP), listed(GARDEN)) == ({anns}, {bobs})
    assert teams.get(GARDEN, f"/sets/{bobs[:4]}")["id"] == bobs
    assert teams.ask(SHOP, f"/sets/{bobs}").status_code == 404
    rebuilt = join_operations.rebuild_set.call(teams.platform, bob, id=bobs, advance=print, out="")
    assert rebuilt["answer"] == "bit-equal"
    with pytest.raises(NotFound):
        join_operations.rebuild_set.call(teams.platform, ann, id=bobs, advance=print, out="")


def test_gateway_costs_are_those_of_the_own_project(teams: TwoProjects) -> None:
    """Sums that are not listed by project leave the others out, too."""
    today = teams.platform.clock.now() // DAY
    log = AuditFile(LlmHome.of(teams.platform).audit / "1.jsonl")
    for project, key, usd in (("shop", "a", 1), ("shop", "both", 2), ("garden", "both", 4)):
        log.record(replace(spent(today, key, "m", usd * 10**9), project=project))
    log.close()
    costs = [teams.get(who, "/llm/costs", by="model")[0]["usd"] for who in (SHOP, GARDEN, "viewer")]
    assert costs == [3, 4, 7]
    accounts = teams.get(SHOP, "/llm/spend", unlimited=True)
    assert {row["account"]: row["spent"] for row in accounts} == {"project shop": 3, "key a": 1}


def test_members_read_the_quotas_that_limit_them(teams: TwoProjects) -> None:
    """They see their own usage only, and cannot change the quota."""
    quotas = {"teams": "*", "small": "garden"}
    with teams.platform.catalog_writer("a test") as catalog:
        for name, given in quotas.items():
            catalog.write([Put(make("Quota", name, {"given": given, "deployments": 9}), 0)])
    assert [each["metadata"]["name"] for each in teams.get(SHOP, "/resources/Quota")] == ["teams"]
    used = teams.get(SHOP, "/resources/Quota/teams")["status"]["used"]
    assert [(row["project"], row["deployments"]) for row in used] == [("shop", 1)]
    assert teams.ask(SHOP, "/resources/Quota/small").status_code == 404
    assert teams.ask("owner-shop", "/resources/Quota/teams", method="DELETE").status_code == 403


def test_metrics_are_those_of_the_own_streams(teams: TwoProjects) -> None:
    """Metrics that add up all projects are left out."""
    lag = 'ray_tondo_stream_lag_seconds{{stream="{}",partition="0"}} 1'
    exported = [lag.format("pay"), lag.format("garden.pay")]
    teams.client.app.state.metrics.add(exported, teams.platform.clock.now() - MINUTE)
    metrics = teams.get(SHOP, "/metrics")
    assert [each["labels"] for each in metrics["tondo_stream_lag_seconds"]] == [["pay", "0"]]
    assert "tondo_requests_total" not in metrics


@pytest.mark.parametrize(
    ("role", "hint", "adapted"),
    [
        (Role.OWNER, "Run `tondo up`.", ASK_OPERATOR_HINT),
        (
            Role.OWNER,
            "Run tondo status. Then tondo down.",
            f"{ASK_OPERATOR_HINT} Run tondo status.",
        ),
        (Role.OWNER, "Run: tondo rollout resume a", "Run: tondo rollout resume a"),
        (Role.VIEWER, "Run: tondo rollout status a", "Run: tondo rollout status a"),
        (Role.VIEWER, "tondo undo a", "Ask a developer of the project to do this. tondo undo a"),
    ],
)
def test_a_hint_says_whom_to_ask(role: Role, hint: str, adapted: str) -> None:
    """An operator always gets the hint as it is."""
    assert adapt_hint_to_role(Identity("ann", {"shop": role}), hint, "shop") == adapted
    assert adapt_hint_to_role(Identity("root", {"*": Role.OPERATOR}), hint) == hint


@pytest.mark.parametrize("kind", KINDS)
def test_a_hint_to_delete_needs_the_role_that_the_api_checks(kind: str) -> None:
    """A developer is told to ask an owner before the API refuses them."""
    for verb in ("delete", "undo"):
        assert required_role_for_hint(f"Run: tondo {verb} {kind}/a") is required_role_for_kind(kind)


@pytest.mark.parametrize(
    ("command", "role"),
    [
        ("runs cancel a", Role.DEVELOPER),
        ("models compress a:1 --register", Role.DEVELOPER),
        ("models rebuild a:1", Role.DEVELOPER),
        ("monitor check a", Role.VIEWER),
        ("monitor check a --act", Role.OPERATOR),
    ],
)
def test_other_commands_in_hints_have_their_role(command: str, role: Role) -> None:
    """Viewers are not sent to a command that changes something."""
    assert required_role_for_hint(f"Run: tondo {command}") is role


def test_a_chart_group_reads_only_its_metrics(teams: TwoProjects) -> None:
    """The page of metrics would otherwise compute all of them once for each group."""
    recent, lag = teams.client.app.state.metrics, "tondo_stream_lag_seconds"
    for roles in ({"*": Role.VIEWER}, {"shop": Role.VIEWER}):
        assert [*visible_metric_lines(recent, teams.platform, Identity("ann", roles), [lag])] == [
            lag
        ]
