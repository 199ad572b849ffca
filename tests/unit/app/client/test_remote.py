"""``tondo.connect()`` and ``TONDO_URL``: an installation elsewhere, as if it were here."""

from __future__ import annotations

import os
import random
import shutil
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import httpx
import psutil
import pytest

import tondo as python_api
from tests.support.findings.texts import finding_texts
from tests.support.loopback import on_port
from tests.unit.conftest import MODEL, PROJECT
from tondo.app.api.application import build_app
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.client import connection
from tondo.app.client import http as remote_module
from tondo.app.client.connection import Connection
from tondo.app.client.store import Store
from tondo.app.errors import AppError, Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.http import error_from_response
from tondo.app.installation.jobs import work
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.models.runs.service import training
from tondo.app.models.runs.service.model_files import model_file
from tondo.app.models.runs.service.request import RunRequest
from tondo.features import BadInput, Conflict, NotFound, TondoError
from tondo.serving.web.problem import error_headers, error_status
from tondo.training.gallery import Lineage, ModelVersion

LISTING = {
    "module": "tondo.app.models.registry.operations",
    "operation": "versions",
    "arguments": {},
    "who": {"name": "me", "roles": {"*": 4}, "project": ""},
}
"""A request that takes long enough to be killed."""


@pytest.fixture
def platform() -> Platform:
    """An installation with two versions of a model, and no resources yet."""
    installation = open_platform()
    with installation.gallery_writer("a test") as gallery:
        for _ in range(2):
            gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud"))
    return installation


@pytest.fixture
def url(platform: Platform) -> Iterator[str]:
    """Where its control API answers."""
    with on_port(build_app(platform)) as port:
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def remote(platform: Platform, url: str) -> Store:
    """The installation for an operator."""
    return python_api.connect(url, platform.keys().create("me", role="operator"))


def test_a_project_is_applied_from_elsewhere(remote: Store, platform: Platform, shop: Path) -> None:
    """Only data is sent; both sides then say the same of every resource, feature and version."""
    assert remote.plan(shop)["counts"]["create"] == 7
    assert remote.apply(shop, reason="first")["counts"]["create"] == 7
    assert remote.apply(shop)["counts"]["unchanged"] == 7
    assert remote.diff(shop)["changes"] == []
    store = python_api.open()
    for kind in ("Deployment", "FeatureView", "ModelFamily", "Project", "Source"):
        assert remote.resources(kind) == store.resources(kind) != []
    assert remote.resource("project", "shop") == store.resource("project", "shop")
    assert remote.features("mean") == store.features("mean") != []
    assert remote.features() == store.features()
    assert remote.promote("shop.fraud:2", reason="better")["to"] == 2
    assert remote.label("shop.fraud:2", team="risk", reference="x") == {
        "version": "shop.fraud:2",
        "labels": {"reference": "x", "team": "risk"},
    }
    assert remote.search_models("team=risk") == store.search_models("team=risk") != []
    assert remote.lineage("shop.fraud:1") == store.lineage("shop.fraud:1")
    assert remote.slo("shop") == store.slo("shop") != []
    assert remote.overview()["deployments"] == store.overview()["deployments"] != []
    assert {row["actor"] for row in store.audit()} == {"key:me", ""}


def test_errors_arrive_as_they_were_raised(
    remote: Store, platform: Platform, url: str, shop: Path
) -> None:
    """With their hints, and with the same exception as in the same process."""
    with pytest.raises(NotFound, match="Deployment 'nothing' not found"):
        remote.resource("Deployment", "nothing")
    remote.apply(shop)
    with pytest.raises(Conflict, match="is needed by"):
        remote.delete("Source", "payments")
    with pytest.raises(BadInput, match="needs a reason"):
        remote.rollout("fraud", "pause")
    owner = platform.keys().create("owner", role="owner", projects=["shop"])
    with pytest.raises(TondoError, match="needs the operator role"):
        python_api.connect(url, owner).verify_audit()
    with pytest.raises(TondoError, match="is not responding"):
        python_api.connect("http://127.0.0.1:9", "key").status()


HEADER = "card,amount,paid_at\n"
PAID = HEADER + "a,1.0,2013-01-01T00:00:00Z\na,3.0,2013-01-01T01:00:00Z\n"


@pytest.mark.thorough
def test_data_goes_there_and_comes_back(
    remote: Store, platform: Platform, url: str, shop: Path, tmp_path: Path
) -> None:
    """Rows in memory or in files are loaded, joined and materialized as they are here."""
    remote.apply(shop)
    (tmp_path / "paid.csv").write_text(PAID)
    assert remote.ingest("payments", tmp_path / "paid.csv")["rows"] == 2
    later = datetime(2013, 1, 1, 0, 30, tzinfo=UTC)
    rows = [{"card": "a", "event_time": later}, {"card": "b", "event_time": later}]
    joined = remote.join(rows, "spending:*")
    assert joined.equals(python_api.open().join(rows, "spending:*"))
    assert joined.column("spending__count_3h").to_pylist() == [1, 0]
    assert remote.materialize("spending")["view"].startswith("spending")
    with pytest.raises(BadInput, match="has no column 'card'"):
        remote.join([{"event_time": later}], "spending:*")
    viewer = python_api.connect(url, platform.keys().create("v", role="viewer", projects=["shop"]))
    assert viewer.join(rows, "spending:*").num_rows == 2
    with pytest.raises(TondoError, match="needs the developer role in project shop"):
        viewer.ingest("payments", tmp_path / "paid.csv")
    stranger = platform.keys().create("s", role="owner", projects=["garden"])
    with pytest.raises(NotFound, match=r'"spending:\*" not found'):
        python_api.connect(url, stranger).join(rows, "spending:*")


def test_large_files_arrive_whole(
    remote: Store, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They are sent in parts, each in its place, and nobody else can read them."""
    monkeypatch.setattr(connection, "_PART", 1_000)
    file = tmp_path / "rows.csv.gz"
    file.write_bytes(random.Random(7).randbytes(2_500))
    found = Connection(remote._transport.connection.url, remote._transport.connection.key)
    id = found.send(file)
    desk = OperationStore(platform.home.work)
    assert desk.file("key:me", id).read_bytes() == file.read_bytes()
    assert desk.file("key:me", id).name == "rows.csv.gz"
    with pytest.raises(Conflict, match="expected 2,500, got 7"):
        desk.extend("key:me", id, 7, b"more")
    for by, name in (("key:you", id), ("key:me", "../" + id), ("key:me", "0" * 32)):
        with pytest.raises(NotFound):
            desk.file(by, name)


@pytest.mark.parametrize(("status", "may_retry"), [(500, False), (503, True)])
def test_an_error_of_the_prediction_service_keeps_its_status(status: int, may_retry: bool) -> None:
    """The control API passes it on, and does not invite a retry of what a model cannot answer."""
    error = error_from_response(httpx.Response(status, json={"detail": "the model failed"}))
    assert isinstance(error, Unavailable), "what callers of earlier releases catch"
    assert (error_status(error)[0], bool(error_headers(error))) == (status, may_retry)


def test_work_that_was_killed_says_so(platform: Platform) -> None:
    """Nobody waits for ever for a result that cannot come; old folders go."""
    desk = OperationStore(platform.home.work)
    id = desk.begin("me", platform.home.root, LISTING)
    pid = int((desk.folder / id / "process").read_text().split()[0])
    os.killpg(os.getpgid(pid), signal.SIGKILL)
    while desk._is_running(desk.folder / id):
        pass
    with pytest.raises(AppError, match="was killed"):
        desk.result("me", id)
    os.utime(desk.folder / id, (0, 0))
    desk.receive("me", "rows.csv", b"")
    assert not (desk.folder / id).exists()


@pytest.mark.parametrize("project", ["shop", "garden"])
def test_a_quota_shows_only_what_one_may_see(
    remote: Store, platform: Platform, url: str, project: str
) -> None:
    """It holds for many projects, though it is written down in one."""
    with platform.catalog_writer("a test") as catalog:
        quota = make("Quota", "teams", {"given": "*", "deployments": 5}, project=project)
        spec = {"family": "x"}
        there = [make("Deployment", f"{p}.x", spec, project=p) for p in ("garden", "shop")]
        catalog.write([Put(each, 0) for each in (quota, *there)])
    viewer = python_api.connect(url, platform.keys().create("v", role="viewer", projects=[project]))
    for who, seen in ((viewer, [project]), (remote, ["garden", "shop"])):
        for found in (who.resource("Quota", "teams"), *who.resources("Quota")):
            assert [row["project"] for row in found["status"]["used"]] == seen


def test_a_training_that_never_begins_is_given_up(
    remote: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its job may end before the run is on record; whoever waits would do so for ever."""
    monkeypatch.setattr(remote_module, "_START_TIMEOUT_S", 0.0)
    with pytest.raises(Unavailable, match=r"shop\.fraud-1 did not start") as given_up:
        remote.await_training("shop.fraud-1")
    assert "train-shop.fraud-1" in given_up.value.hint


def test_the_code_of_a_model_is_sent(
    remote: Store, platform: Platform, url: str, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By owners, as it runs with the rights of the platform, and unless an operator forbids it."""
    asked: list[RunRequest] = []
    monkeypatch.setattr(training, "start", lambda platform, request: asked.append(request))
    monkeypatch.setattr(Store, "await_training", lambda remote, run, advance: run)
    owner, developer = (
        python_api.connect(url, platform.keys().create(role, role=role, projects=["shop"]))
        for role in ("owner", "developer")
    )
    remote.apply(shop)
    family = remote.resource("ModelFamily", "shop.fraud")
    del family["events"], family["spec"]["definition"], family["spec"]["code"]  # as 1.0 applied it
    remote._transport.connection.ask("POST", "/apply", {"resources": [family]})
    with pytest.raises(NotFound, match="is not on the server"):
        owner.train("shop.fraud")
    monkeypatch.chdir(shop)
    (shop / ".env").write_text("SECRET=7")
    run = owner.train("shop.fraud", max_depth=3)
    (request,) = asked
    assert (request.run_id, request.settings) == (run, {"max_depth": "3"})
    assert model_file(platform, "shop.fraud", request.project).read_text() == MODEL
    assert not list(platform.home.training.rglob(".env"))
    with pytest.raises(TondoError, match="needs the owner role in project shop"):
        developer.train("shop.fraud", project=shop)
    monkeypatch.chdir(shop.parent)
    with platform.gallery_writer("a test") as gallery:
        lineage = Lineage(run_id=run)
        gallery.create(ModelVersion("shop.fraud", "1" * 64, "fraud", lineage=lineage))
    developer.train("shop.fraud")
    assert asked[1].project == request.project, "the code that was sent last"
    remote.apply(shop)
    developer.train("shop.fraud")
    assert asked[2].uses_applied_code
    monkeypatch.chdir(shop)
    monkeypatch.setenv("TONDO_TRAINING_SENT_CODE", "off")
    with on_port(build_app(open_platform())) as port:
        closed = python_api.connect(f"http://127.0.0.1:{port}", owner._transport.connection.key)
        with pytest.raises(TondoError, match="only runs code stored on its server"):
            closed.train("shop.fraud")
    assert [folder.name for folder in platform.home.training.iterdir()] == [run]


@pytest.mark.parametrize(
    ("is_remote", "folder", "project", "warns"),
    [
        (False, "shop", None, False),
        (False, "copy", None, True),
        (False, "copy", ".", False),
        (False, ".", None, False),
        (True, "copy", None, True),
        (True, "copy", ".", False),
    ],
)
def test_training_other_code_than_the_folders_is_reported(
    remote, tondo, shop, monkeypatch, reported, is_remote, folder, project, warns
) -> None:
    """Edits in a copy of an applied project are not trained unless ``project`` names it."""
    assert tondo("apply", shop, "--yes").code == 0
    shutil.copytree(shop, shop.parent / "copy")
    monkeypatch.chdir(shop.parent / folder)
    installation = remote if is_remote else python_api.open()
    monkeypatch.setattr(type(installation), "start_training", lambda *_: "run")
    monkeypatch.setattr(type(installation), "await_training", lambda *_: {})
    installation.train("shop.fraud", project=project, local=False)
    assert ("not the code in this folder" in "\n".join(map(str, reported))) == warns


def test_a_shared_view_can_be_used_by_an_owner_elsewhere(
    remote: Store, platform: Platform, url: str, shop: Path, tmp_path: Path
) -> None:
    """Without a role in the project that shares it, and only once it is shared."""
    garden = tmp_path / "garden"
    garden.mkdir()
    (garden / "project.yaml").write_text(PROJECT.replace("shop", "garden"))
    remote.apply(shop, garden)
    (garden / "definitions.py").write_text(
        'import tondo.features as f\nrisk = f.FeatureService("risk", ["shop/spending:*"])\n'
    )
    owner = python_api.connect(url, platform.keys().create("o", role="owner", projects=["garden"]))
    with pytest.raises(TondoError, match="shop/spending"):
        owner.apply(garden)
    (shop / "project.yaml").write_text(PROJECT.replace("tier: 2", "tier: 2, shared: [spending]"))
    remote.apply(shop)
    owner.apply(garden)
    assert owner.resource("FeatureService", "risk")["metadata"]["project"] == "garden"
    names = [
        each["metadata"]["name"] for each in owner._transport.connection.ask("GET", "/definitions")
    ]
    assert sorted(names) == ["risk", "spending"]


@pytest.mark.parametrize(
    ("out", "why"),
    [("no/x.csv", "folder .* not found"), ("x.txt", ".txt is not a known file type")],
)
def test_a_file_that_cannot_be_written_is_refused_first(tmp_path: Path, out: str, why: str) -> None:
    """Not after minutes of work: nothing is sent."""
    unreachable = python_api.connect("http://127.0.0.1:9", "key")
    with pytest.raises(BadInput, match=why):
        unreachable.write_join([{"card": "a"}], "spending:*", tmp_path / out)


def test_old_files_go_whoever_looks(platform: Platform) -> None:
    """Each request looks for them, and so does the control plane, at the same time."""
    desk = OperationStore(platform.home.work)
    kept, *others = [desk.receive("me", "rows.csv", b"") for _ in range(100)]
    for id in others:
        os.utime(desk.folder / id, (0, 0))
    with ThreadPoolExecutor(8) as together:
        assert any(together.map(lambda _: desk.remove_expired(), range(8)))
    assert [each.name for each in desk.folder.iterdir()] == [kept]
    assert not desk.remove_expired()


def test_files_leave_room_for_the_platform(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its catalog and its lake are on the same disk, and any viewer may send files."""
    desk = OperationStore(platform.home.work)
    id = desk.receive("me", "rows.csv", b"a")
    monkeypatch.setattr(work, "_RESERVED_BYTES", 10**15)
    with pytest.raises(Unavailable, match="disk is almost full"):
        desk.extend("me", id, 1, b"b")
    with pytest.raises(Unavailable, match="disk is almost full"):
        desk.receive("me", "rows.csv", b"a")
    assert [each.name for each in desk.folder.iterdir()] == [id]


def test_a_parameter_may_have_any_name(
    tondo: Any, remote: Store, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also that of an argument in Python."""
    monkeypatch.setenv("TONDO_URL", url)
    monkeypatch.setenv("TONDO_API_KEY", remote._transport.connection.key)
    for name in ("model", "why", "depth"):
        refused = tondo("train", "nothing", "--set", f"{name}=large")
        assert "Error: ModelFamily 'nothing' not found" in refused.err


@pytest.mark.thorough
def test_whoever_waits_for_work_survives_a_restart(
    platform: Platform, shop: Path, tmp_path: Path
) -> None:
    """The proxy answers for the API meanwhile, and the work goes on."""
    app, left = build_app(platform), [503, 503]

    async def proxied(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "http" and "/work/" in scope["path"] and left:
            await send({"type": "http.response.start", "status": left.pop(), "headers": []})
            await send({"type": "http.response.body", "body": b"<html>No server</html>"})
        else:
            await app(scope, receive, send)

    with on_port(proxied) as port:
        key = platform.keys().create("me", role="operator")
        remote = python_api.connect(f"http://127.0.0.1:{port}", key)
        remote.apply(shop)
        (tmp_path / "paid.csv").write_text(PAID)
        assert remote.ingest("payments", tmp_path / "paid.csv")["rows"] == 2
    assert not left


@pytest.mark.thorough
def test_work_does_not_end_with_the_process_that_began_it(platform: Platform) -> None:
    """Ray kills the children of a worker that ends, as the API does whenever it is updated."""
    desk = OperationStore(platform.home.work)
    id = desk.begin("me", platform.home.root, LISTING)
    pid = int((desk.folder / id / "process").read_text().split()[0])
    assert pid not in {child.pid for child in psutil.Process().children()}
    while (found := desk.result("me", id)) is None:
        pass
    assert len(found) == 2


@pytest.mark.thorough
def test_commands_work_elsewhere_or_say_that_they_cannot(
    tondo: Any, platform: Platform, url: str, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With ``TONDO_URL`` set, no command touches the installation of this machine unnoticed."""
    key = platform.keys().create("ci", role="operator")
    monkeypatch.setenv("TONDO_URL", url)
    monkeypatch.setenv("TONDO_API_KEY", key)
    monkeypatch.setenv("TONDO_HOME", str(shop / "another"))
    assert tondo("diff", shop).code == 1
    assert tondo("apply", shop, "--yes").code == 0
    assert tondo("diff", shop).code == 0
    assert "spending" in tondo("get", "FeatureView").out
    assert "by key:ci" in tondo("why", "Deployment/fraud").out
    waited = tondo("wait", "Deployment/fraud", "--for", "Ready", "--timeout", "0")
    assert "not reconciled yet" in waited.err
    assert tondo("models", "search").out.count("shop.fraud") == 2
    Path("paid.csv").write_text(PAID)
    assert tondo("features", "ingest", "payments", "paid.csv").out == "2 rows into lake.payments\n"
    period = ("--from", "2013-01-01T00:30Z", "--until", "2013-01-02T00:00Z")
    joined = tondo("features", "join", "--features", "spending:*", *period, "--out", "out.csv")
    assert joined.out == "1 row with 2 features into out.csv\n"
    assert Path("out.csv").read_text().splitlines()[1].endswith(",,0")
    assert tondo("delete", "Deployment/fraud", "--yes").code == 0
    assert "shop.fraud" in tondo("models", "show", "shop.fraud:2").out
    assert "Did you mean 'spending'?" in tondo("features", "search", "spendnig").err
    assert "- fraud" in tondo("features", "describe", "spending:mean_3h").out
    assert "lake.payments" in tondo("lake", "list").out
    for command in ("models list", "runs list", "alerts list", "sets list", "keys list"):
        assert tondo(*command.split()).code == 0, command
    for command in (["up"], ["backup", "create"], ["metrics", "export"]):
        refused = tondo(*command)
        assert (refused.code, "unset TONDO_URL" in refused.err) == (2, True), command
    assert not (shop / "another").exists()


def test_nobody_takes_all_places(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others can begin work while somebody has begun much."""
    desk = OperationStore(platform.home.work)
    monkeypatch.setattr(OperationStore, "_is_running", lambda desk, place: True)
    for _ in range(4):
        desk.receive("me", "rows.csv", b"")
    with pytest.raises(Unavailable, match="4 started by you"):
        desk.begin("me", platform.home.root, LISTING)
    assert desk.begin("you", platform.home.root, LISTING)


@pytest.mark.thorough
def test_files_that_are_not_applied_are_named_remotely(remote: Store, shop: Path) -> None:
    """Only the client sees them. A single model file is applied."""
    (shop / "more.py").write_text("from tondo.features import Entity\nx = Entity('x', key='x')\n")
    for call in (remote.plan, remote.diff, remote.apply, remote.apply):
        assert "more.py:2: Entity/x is not applied" in finding_texts(call(shop))[-1]
    changes = remote.plan(shop / "models" / "fraud" / "model.py")["changes"]
    assert [change["kind"] for change in changes] == ["ModelFamily"]
