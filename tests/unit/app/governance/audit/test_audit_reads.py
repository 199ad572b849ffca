"""Reads of data are in a log of their own, through every interface, without keys or values."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from starlette.testclient import TestClient

import tondo as python_api
from tests.support.app.released_home import unpacked
from tests.support.logged import bare, kept
from tondo.app.api import ray_jobs
from tondo.app.api.application import ROUTE_GROUPS, build_app
from tondo.app.api.console import observation_pages, pages
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.api.registry import all_operations
from tondo.app.client.local import local_store
from tondo.app.governance.audit.service.checkpoints import checkpoint_audit_logs
from tondo.app.governance.audit.service.log import changes_since, list_reads, verify_logs
from tondo.app.installation.audit_log import reads
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.quality.service.served_check import get_prediction_record
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.offline.log_sample import sample_log
from tondo.features.testing import ManualClock
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter, SpoolSink
from tondo.serving.reads import DataRead

WITHOUT_DATA = {
    "api.administration": "me openapi sign_on ticket",
    "api.agents.routes": "agents",
    "api.console.observation_pages": "drift erasures lineage llm metrics monitor proof stream "
    "streams",
    "api.console.pages": "automation changes deployment deployments experiment feature features "
    "home model models prediction runs script",
    "api.files": "result send send_folder send_more send_to_folder",
    "api.metrics": "metrics",
    "api.ray_jobs": "delete find_package follow list_jobs logs send_package show_job stop submit "
    "version",
    "data.discovery.operations": "describe search_features",
    "data.discovery.routes": "lineage show_view",
    "data.features.operations.features": "offline_views",
    "data.features.operations.joins": "list_sets show_set",
    "data.features.operations.lake": "list_tables table_history",
    "data.features.operations.loading": "preview",
    "data.features.operations.values": "feature_inputs",
    "data.streams.routes": "list_streams stream",
    "governance.audit.operations": "audit audit_reads verify_audit",
    "governance.audit.routes": "changes",
    "governance.erasure.operations": "erasable_entity erasure_progress erasure_states plan_erasure",
    "governance.erasure.routes": "erasures",
    "governance.keys.operations": "list_keys",
    "models.inspection.operations": "compare_runs evaluation",
    "models.registry.operations": "aliases compare difference lineage report search show versions",
    "models.runs.operations": "list_runs show_run",
    "monitoring.alerts.operations": "alerts",
    "monitoring.diagnostics.operations.overview": "home slo",
    "monitoring.diagnostics.operations.status": "doctor next_step status",
    "monitoring.quality.operations": "check_monitor health quality",
    "monitoring.quality.routes": "drift",
    "operations.files_and_work": "cancel_work send_rows show_work",
    "projects.apply.operations": "definitions diff plan",
    "projects.resources.operations": "list_resources show",
    "projects.user_code.routes": "missing_code send_code",
    "serving.deployments.operations": "model_inputs predict rollout",
    "serving.experiments.operations": "experiment_report",
    "serving.followers.operations": "followers signing_key",
    "serving.followers.routes": "heartbeat report_lookups report_refusals upload_predictions",
    "serving.llm.operations": "costs list_llm_keys list_models list_prompts show_prompt spend",
}
"""By module, what returns only definitions, states and statistics, or calls what is audited."""
SPINE = ("--spine", "questions.csv", "--time", "asked_at")
LOOKUP = {"features": "spending:*", "keys": {"customer": "secret-person"}}
READ = DataRead("ann", "look up", "FeatureView/a")


def unaudited_reads():
    functions = [each.function for _, each in all_operations() if not each.changes]
    groups = (*ROUTE_GROUPS, ray_jobs.routes, pages.routes, observation_pages.routes)
    endpoints = (route.endpoint for group in groups for route in group.routes)
    functions += [each for each in endpoints if not hasattr(each, "changes")]
    return {
        (each.__module__.removeprefix("tondo.app."), each.__name__)
        for each in functions
        if not hasattr(each, "read_action")
    }


def test_every_reading_operation_and_route_says_whether_it_returns_data():
    listed = {(module, name) for module, names in WITHOUT_DATA.items() for name in names.split()}
    assert unaudited_reads() == listed, "Declare it with @returns_data, or add it to WITHOUT_DATA."


@pytest.fixture
def platform(tmp_path, monkeypatch, tondo):
    monkeypatch.chdir(project := unpacked(tmp_path))
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.setenv("LOGNAME", "ann")
    return open_platform()


def counted(platform, *fields):
    counts = Counter()
    for row in list_reads(platform):
        counts[tuple(row[name] for name in fields)] += row["count"]
    return counts


def log_text(platform):
    return "".join(path.read_text() for path in reads.read_log_files(platform.home))


@pytest.mark.thorough
def test_commands_record_their_reads_apart_from_the_changes(platform, tondo):
    store = python_api.open()
    changes, feed, set_id = store.audit(), changes_since(platform), store.sets()[0]["id"]
    label = ("--label", "orders:amount")
    for command in (
        ("features", "join", *SPINE, "--features", "returns", "--out", "a.csv", *label),
        ("features", "get", "spending:*", "--key", "customer=secret-person"),
        ("models", "predict", "shop.returned:1", *SPINE, "--out", "b.csv"),
        ("models", "export", "shop.returned:1", "--out", "c.tondo"),
        ("features", "describe", "spending"),
        ("logs",),
    ):
        assert (ran := tondo(*command)).code == 0, ran.err
    store.rebuild_set(set_id)
    assert tondo("features", "get", "absent", "--key", "customer=c1").code
    assert counted(platform, "action", "subject") == Counter(
        [
            *((action, "FeatureView/spending") for action in ("join", "look up", "rebuild")),
            *((action, "shop.returned:1") for action in ("predict", "export")),
            *(("join", subject) for subject in ("FeatureService/returns", "Source/orders")),
            ("rebuild", f"TrainingSet/{set_id}"),
        ]
    )
    assert "secret" not in log_text(platform)
    assert (store.audit(), changes_since(platform)) == (changes, feed)
    hinted = tondo("audit").out.splitlines()[-1].partition("Run: tondo ")[2].split()
    (row,) = tondo(*hinted, "--of", "FeatureService", "-o", "json").data
    assert (row["actor"], row["what"]) == ("ann", "rows=12")


@pytest.mark.thorough
def test_the_api_the_console_and_mcp_record_their_callers_for_owners_to_see(platform):
    def key(name, role, project="shop"):
        secret = platform.keys().create(name, role=role, projects=[project])
        return {"authorization": f"Bearer {secret}", "x-tondo-caller": "not-me"}

    viewer, owner, other = key("eve", "viewer"), key("o", "owner"), key("g", "owner", "garden")
    viewer["accept"] = "application/json, text/event-stream"
    call = {"name": "data_read_values", "arguments": LOOKUP}
    with TestClient(build_app(platform)) as client:
        for headers in (viewer, viewer, other):
            client.post("/api/v1/values", json=LOOKUP, headers=headers)
        body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
        result = client.post("/api/v1/mcp", json=body, headers=viewer).json()["result"]
        assert not result["isError"], result
        client.get(f"{CONSOLE_PATH}/predictions?model=shop.returned", headers=viewer)
        file = client.post("/api/v1/files?name=secret.csv", headers=viewer).json()["file"]
        client.get(f"/api/v1/files/{file}", headers=viewer)
        seen = [client.get("/api/v1/audit/reads", headers=h).json() for h in (viewer, other, owner)]
    assert counted(platform, "actor", "subject", "what") == {
        ("key:eve", "FeatureView/spending", ""): 2,
        ("key:eve", "FeatureView/spending", "via MCP"): 1,
        ("key:eve", "shop.returned", "prediction log"): 1,
        ("key:eve", f"Work/{file}", ""): 1,
    }
    assert [sum(row["count"] for row in rows) for rows in seen] == [0, 0, 4]
    assert "secret" not in log_text(platform)


def test_a_loop_of_lookups_writes_once_and_survives_a_broken_log(platform, monkeypatch):
    store = local_store(platform := replace(platform, clock=ManualClock(21_000 * DAY)))
    (obstacle := platform.home.root / "control/reads").touch()
    store.get(*LOOKUP.values())
    obstacle.unlink()
    for _ in range(20):
        store.get(*LOOKUP.values())
    monkeypatch.setenv("TONDO_AUDIT_READS", "false")
    python_api.open().get(*LOOKUP.values())
    assert counted(platform, "actor") == {("ann",): 21}
    assert log_text(platform).count("\n") == 1


def test_any_number_of_lookups_is_counted_exactly_in_two_lines_an_hour():
    clock, rng, sent = ManualClock(20_001 * DAY - 2 * HOUR), random.Random(1), Counter()
    platform = replace(open_platform(), clock=clock)
    platform.home.make()
    for _ in range(80):
        read, hour, count = READ._replace(actor=rng.choice("ab")), clock.now() // HOUR, 7
        reads.record_reads(platform, {(read, hour): count})
        sent[read.actor, hour] += count
        clock.advance(3 * MINUTE)
    reads.record_reads(platform, {(READ, hour - 30): 5})  # from a follower that was cut off
    sent[READ.actor, hour - 30] = 5
    for entry in reads.recorded_reads(platform.home):
        sent[entry.actor, entry.at // HOUR] -= entry.count
    assert set(sent.values()) == {0}
    assert log_text(platform).count("\n") == 2 * 2 * 4 + 1
    assert sum(row["count"] for row in list_reads(platform, since="3h")) == 60 * 7


@pytest.mark.thorough
def test_a_restore_and_another_home_lose_no_reads_and_tampering_shows(platform, tondo, tmp_path):
    counts = {(READ, platform.clock.now() // HOUR): 1}
    reads.record_reads(platform, counts)
    assert tondo("backup", "../backups").code == 0
    reads.record_reads(platform, counts)
    assert tondo("restore", "../backups").code == 0
    (other := open_platform(home=tmp_path / "other")).home.make()
    for each in (platform, other, other):
        reads.record_reads(each, counts)
        reads.import_reads(platform.home, reads.export_recent_reads(other))
    assert counted(platform, "actor") == {("ann",): 5}
    checkpoint_audit_logs(platform)
    assert not any(row["problem"] for row in verify_logs(platform))
    edited, deleted, *_ = reads.read_log_files(platform.home)
    edited.write_text(edited.read_text().replace("ann", "bob"))
    deleted.unlink()
    damaged = {row["log"] for row in verify_logs(platform) if row["problem"]}
    assert damaged == {"reads", f"control/reads/{deleted.name}"}


def test_predictions_with_and_without_callers_share_their_table():
    platform, table = open_platform(), "lake.predictions_m"
    lake, sink = platform.lake(), SpoolSink(platform.home.spool)
    for commit in ({"a": ""}, {"b": "", "c": "key:ann"}, {"d": ""}):
        for name, caller in commit.items():
            sink.write(table, "f", kept(replace(bare(name, {"_caller": 7}), caller=caller)))
        SpoolCommitter(platform.home.spool, LakePredictions(lake)).commit()
    (table,) = lake.tables()
    records = [get_prediction_record(platform, name) for name in "abcd"]
    assert [record["caller"] for record in records] == [None, None, "key:ann", None]
    assert records[2]["entities"] == {"_caller": 7}
    assert sample_log(lake, [table], ["_caller"], []).rows["_caller"].null_count == 3
