"""Commands and clients that only ask the platform need neither Ray nor the engines."""

from __future__ import annotations

import json
import re

import psutil
import pytest

from tests.scenarios.support import remote_team
from tests.support.app.shop import DEPLOYMENT, FAMILY, SERVICE
from tests.support.environments import create_environment, run_outside
from tests.support.paths import ROOT
from tondo.app.client import session
from tondo.app.installation.http import instance_header

HEAVY = {"duckdb", "numpy", "pandas", "pyarrow", "pyiceberg", "ray", "xgboost"}
STEADY_QUESTIONS = (
    f"models list {FAMILY}",
    f"models show {FAMILY}:1",
    f"models lineage {FAMILY}:1",
    "models search auc>0.1 version<3",
    "get FeatureView",
    "describe FeatureView/buying",
    "features list",
    "features describe buying",
    "keys list",
    "runs list",
    "sets list",
)
MISTAKES = (
    "models show nothing",
    "models search auc>>",
    "describe Source/x",
    "predict x --json {}",
)
SCHEDULED_TASK = """
import json, os, sys
from datetime import UTC, datetime, timedelta
import tondo
from tondo.features.errors import NotFound, TondoError

family, service, body = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
store = tondo.connect(os.environ["URL"], os.environ["KEY"])
answer = store.predict(family, body["entities"], request=body["request"])
store.get(f"shop/{service}", body["entities"], request=body["request"], at=datetime.now(UTC))
repr([store.models(), store.status(), store.logs(since=timedelta(seconds=1)), store.runs()])
rows = store.ingest("light/returns", "data/returns.csv")["rows"]
store.materialize("light/returning")
try:
    store.model("nothing")
except NotFound:
    hints = []
without_key = tondo.connect(os.environ["URL"]).models
for call in (lambda: store.join([{}], service), lambda: store.apply("."), without_key):
    try:
        call()
    except TondoError as error:
        hints.append(error.hint)
print(json.dumps([answer["predictions"], rows, hints]))
"""
JOIN = """
import os, tondo
rows = [{"customer_id": "c1", "event_time": "2026-01-01T00:00:00Z"}]
print(tondo.connect(os.environ["URL"], os.environ["KEY"]).join(rows, "returning:*").num_rows)
import pyarrow as pa
frame = pa.table({"customer_id": ["c1", "c2"]})
store = tondo.connect(os.environ["URL"], os.environ["KEY"])
assert len(store.get("light/returning:*", frame)["rows"]) == 2
"""


def test_questions_import_no_engine(platform):
    others = (
        "status",
        f"predict {FAMILY} --example",
        "alerts list",
        f"wait {DEPLOYMENT} --for Steady",
    )

    def heavy_imports(question):
        done = platform.run(platform.python, "-X", "importtime", "-m", "tondo", *question.split())
        assert done.returncode == 0, question
        return HEAVY & set(re.findall(r"\| +(\w+)", done.stderr))

    # The API's first answer includes its own imports, and a command does not wait long for it.
    imported = {q: heavy_imports(q) and heavy_imports(q) for q in (*STEADY_QUESTIONS, *others)}
    assert {question: names for question, names in imported.items() if names} == {}


def test_the_api_gives_a_command_the_answers_that_it_would_compute(platform, tondo, monkeypatch):
    monkeypatch.setattr("os.environ", dict(platform.environment))
    monkeypatch.chdir(platform.folder)
    for question in (*STEADY_QUESTIONS, *MISTAKES):
        for output in ("table", "json"):
            through_api = tondo(*question.split(), "-o", output)
            with monkeypatch.context() as patch:
                patch.setattr(session, "_cluster_with_api", lambda config: None)
                assert through_api == tondo(*question.split(), "-o", output), question


def test_the_api_confirms_only_its_own_commit_and_home(platform):
    header, own = instance_header(str(platform.home))
    with platform.client() as client:
        replies = [
            client.get("/api/v1/me", headers={header: v}) for v in (own, f"0{own}", f"{own}2")
        ]
    assert [reply.headers.get(header) for reply in replies] == [own, None, None]


@pytest.mark.disruptive
def test_a_command_answers_by_itself_while_the_api_hangs(platform):
    expected = platform.data("models", "list")
    api = psutil.Process(platform.pid("ServeReplica:tondo-api:Api"))
    api.suspend()
    try:
        assert platform.data("models", "list") == expected
    finally:
        api.resume()


def test_the_client_package_is_small_and_runs_a_scheduled_task(platform, bodies, tmp_path):
    source = ROOT / "configs/client"
    python = create_environment(
        tmp_path / "env", f"--compile-bytecode --refresh-package tondo-client {source}"
    )
    files = (file for file in tmp_path.glob("env/lib/**/*") if "pip" not in file.parts)
    assert sum(file.stat().st_blocks * 512 for file in files) < 30e6
    team = remote_team(platform, tmp_path, "light")
    team.api.apply(team.folder)
    access, body = {"URL": platform.http, "KEY": platform.key}, bodies[0]
    task = (python, "-c", SCHEDULED_TASK, FAMILY, SERVICE, json.dumps(body))
    predictions, rows, (for_tables, for_projects, for_key) = json.loads(
        run_outside(team.folder, *task, **access)
    )
    assert predictions == platform.api.predict_raw(FAMILY, body)["predictions"]
    assert rows == len((team.folder / "data/returns.csv").read_text().splitlines()) - 1
    assert for_key == "Use tondo.connect(url, key)."
    assert "full package" in for_projects
    create_environment(tmp_path / "env", f"{source} {for_tables.removeprefix('Run: pip install')}")
    assert run_outside(team.folder, python, "-c", JOIN, **access) == "1"
