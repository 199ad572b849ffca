"""The control API: the data of the command line, and nothing without the right to it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from threading import Timer
from time import time
from typing import Any

import pytest
from starlette.testclient import TestClient

from tests.servers.identity_provider import CLIENT, identity_provider
from tondo.app.access.keys import KeyFile
from tondo.app.access.roles import Role
from tondo.app.api import auth_middleware, ray_jobs
from tondo.app.api.application import ROUTE_GROUPS, build_app
from tondo.app.api.auth_middleware import MAX_BODY_BYTES
from tondo.app.catalog.changes import Put
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.resources import Resource, StoredResource, make, resource_from_definition
from tondo.app.catalog.run_phases import SUCCEEDED
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs import work
from tondo.app.operations.declaring import Scope
from tondo.features import Entity, FeatureView, Source, count
from tondo.features.user_code.bundles import Bundle, build_manifest
from tondo.features.user_code.listings import open_captured
from tondo.training.gallery import Metric, ModelVersion

ROUTES = {key: needs for group in ROUTE_GROUPS for key, needs in group.needs.items()}
GARDEN = """apiVersion: tondo/v1
kind: Project
metadata: {name: garden}
"""
EXPERIMENT = """apiVersion: tondo/v1
kind: Experiment
metadata: {name: deeper-trees}
spec: {model: shop.fraud, arms: [{name: control}, {name: deeper, version: 2}]}
---
apiVersion: tondo/v1
kind: Schedule
metadata: {name: weekly}
spec: {family: shop.fraud, cron: "0 3 * * 1"}
"""
NAMES = {
    "adapter": "writer",
    "alias": "champion",
    "deployment": "fraud",
    "experiment": "deeper-trees",
    "family": "shop.fraud",
    "file": "0" * 32,
    "follower": "store-1",
    "id": "0",
    "key": "somebody",
    "kind": "Deployment",
    "model": "fraud",
    "monitor": "watch",
    "name": "fraud",
    "other": "shop.fraud:1",
    "prompt": "greeting",
    "reference": "shop.fraud:1",
    "run": "shop.fraud-1",
    "schedule": "weekly",
    "service": "fraud",
    "source": "payments",
    "table": "lake.payments",
    "view": "spending",
    "work": "0" * 32,
}
QUERIES: dict[str, dict[str, str]] = {
    "/description": {"of": "spending"},
    "/files": {"name": "rows.csv"},
    "/files/{file}": {"at": "0"},
    "/folders": {"root": "orders"},
    "/folders/{file}": {"path": "orders/rows.csv"},
    "/explanation": {"request": "r1"},
    "/lineage": {"of": "feature/spending:mean_3h"},
    "/record": {"request": "r1"},
}
CODE, _ = open_captured(Bundle(build_manifest("math:sqrt", None, [], {}, {}), {}, {}))
BODIES: dict[tuple[str, str], dict[str, Any]] = {
    ("POST", "/code"): {"digest": CODE.digest, "listing": CODE.data()},
    ("POST", "/code/missing"): {"digests": [CODE.digest]},
    ("POST", "/erasures"): {"entity": "nobody", "keys": [["a"]]},
    ("POST", "/erasures/entity"): {"entity": "card"},
    ("POST", "/erasures/readmit"): {"entity": "card", "keys": [["a"]]},
    ("POST", "/erasures/plan"): {"entity": "card", "keys": [["a"]]},
    ("POST", "/plan"): {"resources": []},
    ("POST", "/diff"): {"resources": []},
    ("POST", "/apply"): {"resources": []},
    ("POST", "/resources/{kind}/{name}/undo"): {},
    ("PATCH", "/models/{reference}/labels"): {"labels": {"team": "risk"}},
    ("PUT", "/families/{family}/aliases/{alias}"): {"version": 2},
    ("POST", "/models/prune"): {},
    ("POST", "/rollouts/{deployment}"): {"order": "pause", "reason": "lunch"},
    ("POST", "/experiments/{experiment}/decision"): {"arm": "control", "reason": "better"},
    ("POST", "/adapters/{adapter}/undo"): {"reason": "worse"},
    ("POST", "/models/{reference}/export-with-features"): {},
    ("POST", "/runs"): {"family": "shop.fraud"},
    ("POST", "/joins"): {"features": "spending:*", "from": "2013-01-01Z", "until": "2013-01-02Z"},
    ("POST", "/models/{reference}/predictions"): {"rows": "0" * 32},
    ("POST", "/models/{reference}/table-predictions"): {"rows": "0" * 32, "into": "lake.scores"},
    ("POST", "/monitors/{monitor}/check"): {},
    ("POST", "/sources/{source}/rows"): {"rows": ["0" * 32]},
    ("POST", "/views/{view}/materialization"): {},
    ("POST", "/sources/{source}/derivation"): {},
    ("POST", "/previews"): {"rows": "0" * 32},
    ("POST", "/rows"): {"rows": [{"card": "a"}]},
    ("POST", "/sets"): {"features": "spending:*", "from": "2013-01-01Z", "until": "2013-01-02Z"},
    ("POST", "/values/inputs"): {"features": "spending:*"},
    ("POST", "/values/rows"): {"features": "spending:*", "rows": [{"entities": {"card": "a"}}]},
    ("POST", "/values"): {"features": "spending:*", "keys": {"card": "a"}},
    ("POST", "/views/{view}/statistics"): {},
    ("POST", "/models/{reference}/compression"): {},
    ("POST", "/models/{reference}/differences/{other}"): {},
    ("POST", "/models/{reference}/differences"): {"others": []},
    ("POST", "/models/{reference}/test-rows"): {},
    ("POST", "/families/{family}/imports"): {"file": "0" * 32},
    ("POST", "/families/{family}/quality"): {},
    ("POST", "/deployments/{deployment}/replay"): {},
    ("POST", "/schedules/{schedule}/backfill"): {"span": "2013-01-01"},
    ("POST", "/served/{model}/predictions"): {"entities": {"card": "a"}},
    ("POST", "/llm/keys"): {"name": "another"},
    ("POST", "/llm/prompts/{prompt}"): {"model": "small", "messages": []},
    ("POST", "/llm/prompts/{prompt}/label"): {"label": "test"},
    ("POST", "/llm/prompts/{prompt}/undo"): {"to": 1},
    ("POST", "/tables/maintenance"): {"dryRun": True},
    ("POST", "/silences"): {"resource": "Deployment/fraud", "for": "1h"},
    ("POST", "/keys"): {"name": "another", "projects": ["shop"]},
    ("POST", "/mcp"): {"jsonrpc": "2.0", "id": 1, "method": "tools/list"},
}
FOLLOWING = (
    *(("POST", path) for path in ("heartbeats", "features", "lookups", "refusals")),
    ("GET", "packages/{digest}"),
    ("PUT", "predictions/{log}/{digest}"),
)
"""These need a key for ``follow/DEPLOYMENT`` instead of a role."""
Key = Callable[..., dict[str, str]]


@pytest.fixture
def platform(tondo: Any, shop: Path, tmp_path: Path) -> Platform:
    """The shop with two versions, a run and an experiment, and a project of others."""
    (shop / "experiment.yaml").write_text(EXPERIMENT)
    assert tondo("apply", shop, "--yes").code == 0
    garden = tmp_path / "garden"
    garden.mkdir()
    (garden / "project.yaml").write_text(GARDEN)
    assert tondo("apply", garden, "--yes").code == 0
    installation = open_platform()
    with installation.gallery_writer("a test") as gallery:
        for auc in (0.7, float("nan")):
            metrics = (Metric("auc", auc, "test"),)
            gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud", metrics=metrics))
        gallery.move_alias("shop.fraud", "champion", 1, None)
    with installation.catalog_writer("a test") as catalog:
        status = build_run_status(SUCCEEDED, "done", 1, {"version": 1})
        save_run(catalog, "shop.fraud-1", {"model": "shop.fraud"}, status)
    return installation


@pytest.fixture
def client(platform: Platform) -> Iterator[TestClient]:
    """The API without a key."""
    with TestClient(build_app(platform), raise_server_exceptions=False) as client:
        yield client


@pytest.fixture
def key(platform: Platform) -> Key:
    """Makes a key; returns the header that sends it."""

    def made(role: str = "", *projects: str, **more: Any) -> dict[str, str]:
        name = "-".join([role or "none", *projects])
        text = platform.keys().create(name, role=role, projects=projects, **more)
        return {"Authorization": f"Bearer {text}"}

    return made


def ask(client: TestClient, route: tuple[str, str], headers: dict[str, str]) -> Any:
    """Sends a valid request for a route."""
    method, path = route
    url = "/api/v1" + re.sub(r"{(\w+)}", lambda found: NAMES[found[1]], path)
    given = {"json": BODIES.get(route), "params": QUERIES.get(path)}
    return client.request(method, url, headers=headers, **given)


def test_no_route_is_open_by_mistake(platform: Platform) -> None:
    """Each has a role that it needs, except what ``tondo login`` must know."""
    document = build_app(platform).openapi()["paths"]
    served = {(method.upper(), path) for path, methods in document.items() for method in methods}
    needs = {(method, f"/api/v1{path}") for method, path in ROUTES}
    needs |= {(method, f"/api{path}") for method, path in ray_jobs.routes.needs}
    needs |= {(method, f"/api/v1/following/{{follower}}/{path}") for method, path in FOLLOWING}
    assert served - needs == {("GET", "/api/v1/sign-on")}


def test_the_routes_of_followers_need_a_key_that_may_follow(client, key):
    owner = key("owner")
    heartbeat = {"name": "a", "deployments": ["fraud"], "release": "1", "features": "copy"}
    bodies = {"heartbeats": heartbeat | {"alert_after": 10**9}, "features": {"view": "spending"}}
    for method, path in FOLLOWING:
        url = f"/api/v1/following/{'0' * 32}/{path.format(log='predictions_a', digest='0' * 64)}"
        body = bodies.get(path, {"refusals": []})
        assert client.request(method, url, json=body).status_code == 401, path
        answer = client.request(method, url, json=body, headers=owner)
        assert answer.status_code in (403, 404), (path, answer.text)


def test_each_route_needs_its_role(client: TestClient, key: Key, platform: Platform) -> None:
    """Strangers are not identified, and a lower role than needed is refused."""
    with platform.catalog_writer("a test") as catalog:
        deployment = catalog.get("Deployment", "fraud").resource
        spec = {"family": "shop.fraud", "base": "smol"}
        catalog.write(
            [Put(replace(deployment, kind="Adapter", name="writer", spec=spec), 0)], "", ""
        )
    keys = {"": key(), **{role.word: key(role.word) for role in Role}}
    for route, needs in ROUTES.items():
        assert ask(client, route, {}).status_code == 401, route
        assert ask(client, route, {"Authorization": "Bearer tondo_guess"}).status_code == 401, route
        lower = "" if needs.role is Role.VIEWER else Role(needs.role - 1).word
        expected = (403,) if lower else (403, 404)
        assert ask(client, route, keys[lower]).status_code in expected, route


def test_other_projects_do_not_exist(client: TestClient, key: Key) -> None:
    """Whoever owns another project gets nothing of this one, be it data or a change."""
    stranger = key("owner", "garden")
    for route, needs in ROUTES.items():
        answer = ask(client, route, stranger)
        if needs.scope is Scope.CHOSEN and answer.status_code == 200:
            own = route == ("GET", "/openapi.json")
            text = answer.text.replace("spending:*", "")  # the audit log repeats what they sent
            assert own or not re.search("shop|fraud|spending|payments", text), route
        else:
            assert answer.status_code in (403, 404), route


def test_an_operator_is_answered(
    client: TestClient, key: Key, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With all rights, no valid request fails for a reason of the server's own."""
    monkeypatch.setattr(work, "_MAX_OPERATIONS", 0)  # commands would go on after the test
    operator = key("operator")
    for route in sorted(ROUTES, key=lambda route: route[0] == "DELETE"):
        answer = ask(client, route, operator)
        assert answer.status_code in (200, 404, 409, 503), (route, answer.text)
        assert answer.status_code == 200 or answer.json()["detail"]


def test_resources_go_out_and_come_back(client: TestClient, platform: Platform, key: Key) -> None:
    """What the API shows can be changed and applied; the record says by whom and why."""
    owner = key("owner", "shop")
    project = client.get("/api/v1/resources/project/shop", headers=owner).json()
    view = client.get("/api/v1/resources/FeatureView/spending", headers=owner).json()
    del project["events"], view["events"]
    assert (
        client.post("/api/v1/plan", json={"resources": [project, view]}, headers=owner).json()[
            "counts"
        ]["unchanged"]
        == 2
    )
    project["spec"]["tier"] = 3
    wanted = {"resources": [project, view], "reason": "it matters less"}
    (change,) = client.post("/api/v1/diff", json={"resources": [project]}, headers=owner).json()[
        "changes"
    ]
    assert change["fields"] == [{"field": "spec.tier", "old": 2, "new": 3}]
    assert client.post("/api/v1/apply", json=wanted, headers=owner).status_code == 200
    latest = list_changes(platform, "Project/shop")[-1]
    assert (latest["actor"], latest["reason"]) == ("key:owner-shop", "it matters less")
    with platform.catalog() as catalog:
        stored = catalog.get("Project", "shop")
    assert stored.resource.spec["tier"] == 3
    assert stored.resource.origin.endswith("/shop")


def test_nobody_changes_what_is_of_others(client: TestClient, key: Key, platform: Platform) -> None:
    """Neither under another project's name, nor by taking a resource over, nor above one's role."""
    shop = client.get("/api/v1/resources/Deployment/fraud", headers=key("operator")).json()
    del shop["events"]
    attempts = [
        (shop, key("owner", "garden")),
        ({**shop, "metadata": {"name": "fraud", "project": "garden"}}, key("owner", "garden", "x")),
        ({**shop, "spec": {"family": "shop.fraud", "version": 1}}, key("developer", "shop")),
    ]
    for (document, header), status in zip(attempts, (403, 404, 403), strict=True):
        answer = client.post("/api/v1/apply", json={"resources": [document]}, headers=header)
        assert answer.status_code == status, answer.text
    everything = {"resources": [], "whole": ["shop"]}
    assert (
        client.post("/api/v1/apply", json=everything, headers=key("owner", "shop"))
        .json()["detail"]
        .startswith("project shop is listed in the `whole` field")
    )
    assert list_changes(platform, "Deployment/fraud")[-1]["action"] == "create"


def test_no_definition_reaches_into_projects_of_others(
    client: TestClient, key: Key, platform: Platform
) -> None:
    """Whoever owns another project cannot read this one's data by a view, or act on its models."""
    with platform.gallery_writer("a test") as gallery:
        gallery.create(ModelVersion("orphan", "1" * 64, "fraud"))
    payments = platform.library().source("payments")
    card = Entity("buyer", key="card")
    mine = {
        "Schedule": {"family": "shop.fraud", "cron": "0 3 * * *", "promote": True},
        "Rule": {"given": "shop.fraud", "when": "version", "then": "promote"},
        "Experiment": {"model": "shop.fraud", "arms": [{"name": "a"}, {"name": "b", "version": 2}]},
        "ModelFamily": {"service": "garden.weeds", "name": "orphan"},
    }
    wanted = [
        Resource(kind, str(spec.pop("name", "aaa")), spec, project="garden")
        for kind, spec in mine.items()
    ]
    owner = key("owner", "garden")
    for each in wanted:
        documents = [to_resource_document(StoredResource(each, 0, 0, 0, 0))]
        answer = client.post("/api/v1/apply", json={"resources": documents}, headers=owner)
        assert answer.status_code in (403, 404), (each.address, answer.text)
    other = Source("copy", table="lake.payments", event_time="paid_at", schema=payments.schema)
    view = FeatureView("spying", entity=card, source=other, features={"n": count()})
    definitions = (
        replace(resource_from_definition(each), project="garden") for each in (card, other, view)
    )
    documents = [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in definitions]
    assert client.post("/api/v1/apply", json={"resources": documents}, headers=owner).is_success
    assert platform.library().view("spying").source.table == "lake.garden.payments"
    deployment = make("Deployment", "fraud", {"family": "garden.model", "model": "shop.fraud"})
    document = to_resource_document(
        StoredResource(replace(deployment, project="garden"), 0, 0, 0, 0)
    )
    done = client.post("/api/v1/apply", json={"resources": [document]}, headers=owner).json()
    assert [change["name"] for change in done["changes"]] == ["garden.fraud"]
    stored = client.get("/api/v1/resources/Deployment/fraud", headers=owner).json()
    assert stored["metadata"]["name"] == "garden.fraud"
    assert stored["spec"]["model"] == "garden.shop.fraud"


def test_prompts_belong_to_projects(client: TestClient, key: Key) -> None:
    """Their developers store and read them; only operators store one for all."""
    url, message = "/api/v1/llm/prompts", {"role": "user", "content": "a"}
    body, slash = {"model": "m", "messages": [message]}, "%25252F"  # the client decodes it, too
    garden, shop, operator = key("developer", "garden"), key("owner", "shop"), key("operator")
    for header, name, stored in (
        (garden, "greeting", "garden/greeting@1"),
        (shop, f"shop{slash}greeting", "shop/greeting@1"),
        (operator, "greeting", "greeting@1"),
    ):
        assert client.post(f"{url}/{name}", json=body, headers=header).json() == {"stored": stored}
    for header, name in ((garden, f"shop{slash}other"), (key("viewer", "garden"), "other")):
        assert client.post(f"{url}/{name}", json=body, headers=header).status_code == 403
    seen = [row["name"] for row in client.get(url, headers=garden).json()]
    assert seen == ["garden/greeting", "greeting"]
    assert client.get(f"{url}/greeting", headers=garden).json()["name"] == "garden/greeting"
    hidden = client.get(f"{url}/shop{slash}greeting", headers=garden)
    assert hidden.status_code == 404
    assert "Available: garden/greeting, greeting." in hidden.text


def test_every_change_of_a_key_is_on_record(client: TestClient, key: Key, tondo: Any) -> None:
    """Made over the API or by a command, with who did it."""
    asked = {"name": "ci", "role": "owner", "projects": ["shop"]}
    made = client.post("/api/v1/keys", json=asked, headers=key("operator")).json()
    assert made["key"].startswith("tondo_")
    assert tondo("keys", "revoke", "ci").code == 0
    first, second = tondo("audit", "--of", "Key/ci", "-o", "json").data
    assert (first["actor"], first["action"], first["what"]) == (
        "key:operator",
        "grant",
        "owner of shop",
    )
    assert second["action"] == "revoke"
    assert tondo("audit", "verify").code == 0


def test_keys_that_are_no_longer_valid_name_nobody(client: TestClient, platform: Platform) -> None:
    """An expired, revoked, foreign or empty key is never an identity."""
    keys = platform.keys()
    expired = keys.create("expired", length=-1, role="operator")
    revoked = keys.create("revoked", role="operator")
    keys.revoke("revoked")
    foreign = KeyFile(platform.home.root / "other.json", platform.clock).create("x", role="owner")
    for text in (expired, revoked, foreign, "", " ", "tondo_"):
        answer = client.get("/api/v1/me", headers={"Authorization": f"Bearer {text}"})
        assert (answer.status_code, answer.headers["www-authenticate"]) == (401, "Bearer"), text


def test_people_have_the_roles_of_their_groups(platform: Platform) -> None:
    """The highest counts. Who is listed in the settings has a role everywhere."""
    members = {"ann@shop.test": "viewer", "group:risk": "owner", "eve": "owner"}
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Project", "shop", {"members": members}), 1)])
    with identity_provider() as provider:
        provider.now = time()
        known = {"issuer": provider.issuer, "client_id": CLIENT, "operators": "group:platform"}
        sign_on = platform.settings.sign_on.model_copy(update=known)
        settings = platform.settings.model_copy(update={"sign_on": sign_on})
        with TestClient(build_app(replace(platform, settings=settings))) as client:

            def me(**claims: Any) -> Any:
                token = provider.token(**claims)
                answer = client.get("/api/v1/me", headers={"Authorization": f"Bearer {token}"})
                return answer.json().get("roles") or answer.status_code

            assert me() == {"shop": "viewer"}
            assert me(groups=["risk", "sales"]) == {"shop": "owner"}
            assert me(groups=["platform"]) == {"shop": "viewer", "*": "operator"}
            assert me(email="bob@shop.test") == 403
            assert me(email="group:risk") == 401
            assert client.get("/api/v1/sign-on").json()["issuer"] == provider.issuer


def test_changes_are_waited_for(client: TestClient, key: Key, platform: Platform) -> None:
    """A caller who goes on from the last token gets the next change as soon as it is made."""
    viewer = key("viewer")
    now = client.get("/api/v1/changes?since=now", headers=viewer).json()
    assert now["changes"] == []

    def change() -> None:
        with platform.catalog_writer("a test") as catalog:
            catalog.write([Put(make("Project", "new", {}), 0)], "me")

    Timer(0.2, change).start()
    query = {"since": now["next"], "wait": 30}
    found = client.get("/api/v1/changes", params=query, headers=viewer).json()["changes"]
    assert [(change["subject"], change["actor"]) for change in found] == [("Project/new", "me")]


def test_what_is_wrong_is_said(
    client: TestClient, key: Key, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every failure is a problem document with a hint, and a number that is none is null."""
    header = key("operator")
    wrong = {
        ("GET", "/api/v1/nothing"): 404,
        ("PUT", "/api/v1/plan"): 405,
        ("GET", "/api/v1/models?limit=0"): 400,
        ("GET", "/api/v1/models?condition=auc"): 400,
        ("GET", "/api/v1/resources/Deploiment"): 400,
        ("GET", "/api/v1/models/shop.froud"): 404,
        ("GET", f"/api/v1/models/shop.fraud:{2**64}"): 400,
        ("GET", f"/api/v1/features?offset={2**64}"): 400,
        ("GET", "/api/v1/audit?since=99999999999d"): 400,
    }
    for (method, url), status in wrong.items():
        answer = client.request(method, url, headers=header)
        assert answer.status_code == status, answer.text
        assert answer.headers["content-type"] == "application/problem+json"
        assert answer.json()["hint"]
    body = b"x" * (MAX_BODY_BYTES + 1)
    assert client.post("/api/v1/plan", content=body, headers=header).status_code == 413
    assert client.post("/api/v1/plan", json=[{}] * 500_000, headers=header).status_code == 413
    deep = client.post("/api/v1/plan", content=b"[" * 900 + b"]" * 900, headers=header)
    assert (deep.status_code, "254 levels" in deep.text) == (400, True)
    with monkeypatch.context() as patch:
        patch.setattr(auth_middleware, "MAX_BUFFERED_BYTES", 50_000)
        crowded = client.post("/api/v1/plan", content=body[:60_000], headers=header)
        assert (crowded.status_code, "too many uploads" in crowded.text) == (503, True)
    assert client.post("/api/v1/plan", content=body[:60_000], headers=header).status_code == 400
    versions = client.get("/api/v1/models", headers=header).json()
    assert [version["metrics"] for version in versions] == [{"auc": None}, {"auc": 0.7}]
