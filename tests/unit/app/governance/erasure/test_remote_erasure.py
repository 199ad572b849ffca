"""The erasure commands with ``TONDO_URL``. A thread takes the place of the control loop's job."""

from __future__ import annotations

import io
import logging
import shlex
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event

import pytest

import tondo as api
from tests.support.app.erasure_world import held
from tests.support.loopback import on_port
from tondo.app.api.agents.tools import TOOLS
from tondo.app.api.application import build_app
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.erasure.service.erasing import process_requests
from tondo.app.installation.audit_log.record import read_audit_entries
from tondo.app.installation.compose import open_platform
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.installation.variables import remote_endpoint
from tondo.features.system.progress import ignore_progress

pytestmark = pytest.mark.thorough

DEFINITIONS = """
import tondo.features as f

customer = f.Entity("customer", key="customer")
pair = f.Entity("pair", key=("shop", "customer"), type=(int, str))
orders = f.Source("orders", table="lake.orders", event_time="t",
                  schema={"customer": str, "shop": int, "t": "time"})
buying = f.FeatureView("buying", entity=customer, source=orders, features={"n": f.count()})
pairs = f.FeatureView("pairs", entity=pair, source=orders, features={"n": f.count()})
"""
PROJECT = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: %s}\nspec: {owner: ann}"
KEY = "leaving-customer"
ERASE = ("features", "erase", "customer", "--key", f"customer={KEY}", "-o", "json")
READMIT = ("features", "readmit", *ERASE[2:])
ERASURES = ("features", "erasures", "-o", "json")


@pytest.fixture
def platform(tondo_home, tmp_path):
    (project := tmp_path / "shop").mkdir()
    (project / "project.yaml").write_text(PROJECT % "shop")
    (project / "definitions.py").write_text(DEFINITIONS)
    (store := api.open()).apply(project)
    orders = (KEY, 1), (KEY, 2), ("staying", 1)
    store.ingest(
        "orders", [{"customer": c, "shop": s, "t": "2025-01-01T00:00:00Z"} for c, s in orders]
    )
    return open_platform(None)


@pytest.fixture
def remote(platform, tmp_path, monkeypatch, caplog):
    """An operator's laptop. Afterward, no URL, log or audit entry may have the key."""
    caplog.set_level(logging.INFO, "httpx")
    key = platform.keys().create("boss", role="operator")
    with on_port(build_app(platform)) as port:
        monkeypatch.setenv("TONDO_URL", url := f"http://127.0.0.1:{port}")
        monkeypatch.setenv("TONDO_API_KEY", key)
        monkeypatch.setenv("TONDO_HOME", str(tmp_path / "laptop"))
        yield api.connect(url, key)
    log = "".join(map(logging.Formatter().format, caplog.get_records("call")))
    assert "/api/v1/erasures" in log
    assert KEY not in log + repr([*read_audit_entries(platform)])
    assert not [*platform.home.work.rglob("*")]


@contextmanager
def background_job(platform):
    def work():
        while not stopped.wait(0.05):
            if any(not each.error for each in read_pending(platform.home).requests.values()):
                with suppress(Exception):  # the request has the error
                    process_requests(platform, ignore_progress)

    stopped = Event()
    with ThreadPoolExecutor() as pool:
        pool.submit(work)
        try:
            yield
        finally:
            stopped.set()


def customers(platform):
    return platform.lake().scan("lake.orders")["customer"].to_pylist()


def test_the_command_waits_for_the_proof(platform, remote, tondo):
    with background_job(platform):
        ran = tondo(*ERASE, "--yes")
        assert ran.code == 0, ran.err
        assert (ran.data["complete"], ran.data["rows"], ran.data["by"]) == (True, 2, "key:boss")
        assert (customers(platform), held(platform.home.root, KEY)) == (["staying"], [])
        assert tondo(*ERASE, "--yes").data["nothingToDo"]
        (platform.home.root / "notes.txt").write_text(KEY)
        ran = tondo(*ERASE, "--yes")
        assert (ran.code, ran.data["complete"]) == (1, False)


def test_a_file_of_keys_fails_and_is_resumed(platform, remote, tondo, tmp_path, monkeypatch):
    (keys := tmp_path / "keys.csv").write_text(f"customer,shop\n{KEY},1\n{KEY},2\n")
    ran = tondo("features", "erase", "pair", "--keys", keys, "--yes", "--no-wait", "-o", "json")
    assert (ran.code, ran.data["keys"]) == (0, 2)
    assert [row["state"] for row in tondo(*ERASURES).data] == ["pending"]
    file = next(platform.home.lake.rglob("*.parquet"))
    moved = file.rename(tmp_path / "moved")
    with monkeypatch.context() as job:
        job.delenv("TONDO_URL")
        job.setenv("TONDO_HOME", str(platform.home.root))
        job.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", '{"metadata": {"job_submission_id": "erase"}}')
        ran = tondo(*ERASURES, "--resume")
        assert (ran.code, file.name in ran.out + ran.err) == (1, False)
    assert [row["state"] for row in tondo(*ERASURES).data] == ["failed"]
    with background_job(platform):
        ran = tondo(*ERASURES, "--resume")
        assert (ran.code, file.name in ran.err) == (1, True), ran.err
        moved.rename(file)
        assert [row["state"] for row in tondo(*ERASURES, "--resume").data] == ["done"]
    assert (customers(platform), held(platform.home.root, KEY)) == (["staying"], [])


def test_plans_and_mistakes_read_as_they_do_locally(platform, remote, tondo, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("n\nn\n"))
    for command, code in {
        (*ERASE, "--dry-run"): 0,
        ERASE: 1,
        (*ERASE, "--include", KEY): 2,
        (*ERASE, "--exclude", KEY): 2,
        (*ERASE, "--key", KEY): 2,
        ("features", "erase", KEY, "--key", f"customer={KEY}"): 1,
    }.items():
        there = tondo(*command)
        with monkeypatch.context() as local:
            local.delenv("TONDO_URL")
            local.setenv("TONDO_HOME", str(platform.home.root))
            here = tondo(*command)
        assert (there.code, there.out, there.err) == (here.code, here.out, here.err)
        assert there.code == code, command
    for key in ([KEY], ["1", KEY], [True, KEY], [2**64, KEY], [1, None], KEY):
        with pytest.raises(BadInput):
            remote._transport.connection.ask("POST", "/erasures", {"entity": "pair", "keys": [key]})
    assert tondo(*ERASURES).data == []


def test_another_project_needs_the_flag(platform, remote, tondo, tmp_path, monkeypatch):
    (garden := tmp_path / "garden").mkdir()
    (garden / "project.yaml").write_text(PROJECT % "garden")
    (garden / "definitions.py").write_text("import tondo.features as f\np = f.Entity('p', 'p')")
    remote.apply(garden)
    monkeypatch.chdir(garden)
    with pytest.raises(Conflict):
        api.connect(*remote_endpoint())._transport.connection.ask(
            "POST", "/erasures", {"entity": "shop/customer", "keys": [[KEY]]}
        )
    ran = tondo(*ERASE[:2], "shop/customer", *ERASE[3:5], "--yes", "--no-wait")
    assert (ran.code, tondo(*ERASURES).data) == (1, [])
    assert "accepted" in tondo(*shlex.split(ran.err.partition("Run: tondo")[2])).out


def test_a_key_is_readmitted_only_after_its_erasure(platform, remote, tondo):
    assert "no erasure of customer has such a key" in tondo(*READMIT).err
    with background_job(platform):
        assert tondo(*ERASE, "--yes").code == 0
    assert tondo(*READMIT).data == {"entity": "customer", "keys": 1}
    assert "no secret is missing" in tondo(*ERASURES, "--forget-lost").err


def test_it_is_for_operators_and_not_for_agents(platform, remote, tondo, monkeypatch):
    monkeypatch.setenv("TONDO_API_KEY", platform.keys().create("ann", role="owner"))
    listings = ERASURES, (*ERASURES, "--resume"), (*ERASURES, "--forget-lost")
    for command in ((*ERASE, "--yes"), READMIT, *listings):
        ran = tondo(*command)
        assert (ran.code, "operator" in ran.err) == (1, True)
    assert not [name for name, tool in TOOLS.items() if "erasure" in tool.operation.path]


def test_nothing_is_erased_during_a_handover(platform, remote, tondo, monkeypatch):
    platform.home.handover.parent.mkdir(exist_ok=True)
    platform.home.handover.touch()
    monkeypatch.setenv("TONDO_HOME", str(platform.home.root))
    for _ in ("remote", "local"):
        for command in ((*ERASE, "--yes"), (*ERASE, "--yes", "--no-wait"), (*ERASURES, "--resume")):
            assert "to a new cluster" in tondo(*command).err
        monkeypatch.delenv("TONDO_URL", raising=False)
    assert (tondo(*ERASURES).data, len(customers(platform))) == ([], 3)
