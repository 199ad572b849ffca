"""A prompt has the rights of its project, when it is stored and whenever it is called."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import replace
from unittest.mock import Mock

import pytest
import yaml

from tests.support.app.released_home import RELEASED, unpacked
from tests.support.genai_gateway.gateway_exchange import VERSION, answering
from tests.support.genai_gateway.gateway_world import ask, model_server, run
from tondo.app.access.keys import ensure_operator_key
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.documents import serialize_resource
from tondo.app.client.local import local_store
from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import open_platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.serving.llm import operations
from tondo.app.serving.llm.service.assembly import create_gateway_app, open_prompt_store
from tondo.app.serving.llm.service.evaluation import GraderConfig, read_cases
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.prompt_files import read_prompt
from tondo.app.serving.llm.service.prompt_rights import ReadersPublisher, publish_service_readers
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.hosting.routes import HostedModel, write_hosted_models
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.genai_gateway.prompts.readers import ServiceReadersFile
from tondo.serving.errors import Forbidden

MARKER = 91234
DEFINITIONS = """
from datetime import datetime
import tondo.features as f
pay = f.Source("pay", table="lake.pay", event_time="ts", schema={"who": str, "ts": datetime, "salary": int})
v = f.FeatureView("v", entity=f.Entity("employee", key="who"), source=pay, features={"salary": f.last(f.col("salary"))})
svc = f.FeatureService("svc", [v])
"""  # noqa: E501
BORROWING = 'import tondo.features as f\nborrowed = f.FeatureService("borrowed", ["p/v:salary"])'
CONFIG = {
    "providers": {"echo": {"schema": "echo"}},
    "models": {
        "echo": {"targets": [{"provider": "echo", "model": "echo"}], "cache_s": 60},
        "tuned": {"targets": [{"provider": "cluster", "model": "writer"}]},
    },
}
DEVELOPER = Identity("key:dev", {"q": Role.DEVELOPER, "p": Role.VIEWER})


def prompt(service="svc", **fields):
    return {
        "model": "echo",
        "messages": [{"role": "user", "content": "{{who}} earns {{salary}}"}],
        "variables": {"who": {}, "salary": {"type": "integer", "feature": "v:salary"}},
        "features": {"service": service, "entities": ["who"]},
        **fields,
    }


class World:
    """An installation whose gateway reads features from a server that answers every look-up."""

    def __init__(self, folder):
        self.folder, self.platform = folder, open_platform()
        self.store, self.files = local_store(self.platform), LlmHome.of(self.platform)
        self.lookups = []

    def apply(self, project, definitions="", shared=()):
        folder = self.folder / project
        folder.mkdir(exist_ok=True)
        resource = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": {"name": project}}
        (folder / "project.yaml").write_text(json.dumps(resource | {"spec": {"shared": shared}}))
        (folder / "definitions.py").write_text(definitions)
        self.store.apply(folder)
        publish_service_readers(self.platform)

    def call(self, name, *keys, path="chat/completions", headers=None, model="", **variables):
        """Calls a prompt with each key in turn, on one gateway, and returns the responses."""
        values = {"v__salary": MARKER, "paying__bills": MARKER}
        body = {"prompt": {"id": name, "variables": variables or {"who": "ann"}}}
        body |= ({"max_tokens": 99} if path == "messages" else {}) | (
            {"model": model} if model else {}
        )

        async def work():
            async with model_server(answering({"rows": [{"values": values}]})) as features:
                config = yaml.safe_load(self.files.config.read_text())
                config["features"] = {"base_url": features.url, "private": True}
                self.files.config.write_text(json.dumps(config))
                with closing(SqliteLedger(SystemClock())) as ledger:
                    app = create_gateway_app(self.platform, "test", ledger, Mock())
                    responses = []
                    for key in keys:
                        sent = {"authorization": f"Bearer {key}", **VERSION, **(headers or {})}
                        responses.append(await ask(app, f"/v1/{path}", body, headers=sent))
                    await app.close()
                self.lookups = features.requests
                return responses

        responses = run(work())
        for response in responses:
            assert response.status == 200 or str(MARKER).encode() not in response.body
        return responses

    def statuses(self, name, *keys, **options):
        return [response.status for response in self.call(name, *keys, **options)]

    def operator_key(self):
        ensure_operator_key(self.platform.keys(), self.platform.home.operator_key)
        return self.platform.home.operator_key.read_text()


@pytest.fixture
def world(tmp_path, tondo_home):
    world = World(tmp_path)
    world.files.root.mkdir(parents=True)
    world.files.config.write_text(json.dumps(CONFIG))
    world.apply("p", DEFINITIONS)
    world.apply("q")
    world.p, world.q = (world.store.create_llm_key(name, project=name) for name in "pq")
    return world


@pytest.mark.parametrize("service", ["svc", "p/svc", "missing", "svc@0123456789ab"])
def test_a_project_cannot_store_a_prompt_for_features_that_it_may_not_read(world, service):
    """Not even through a member of both projects."""
    with pytest.raises(Forbidden, match=f"service {service.partition('@')[0]}, which project q"):
        operations.add_prompt(
            world.platform, DEVELOPER, "q/note", operations.Prompt(**prompt(service))
        )
    assert not world.store.prompts()


def test_an_operator_may_store_it_before_its_service_but_not_for_another_projects(world):
    with pytest.raises(Forbidden, match="service svc"):
        world.store.add_prompt("q/note", prompt())
    world.store.add_prompt("q/note", prompt("later"))
    world.apply("p", DEFINITIONS.replace('"svc"', '"later"'))
    assert world.statuses("q/note", world.q) == [403]


@pytest.mark.parametrize("path", ["chat/completions", "responses", "messages"])
@pytest.mark.parametrize("service", ["svc", "p/svc", "borrowed"])
def test_a_prompt_is_refused_once_the_sharing_has_ended(world, service, path):
    world.apply("p", DEFINITIONS, shared=["svc", "v"])
    world.apply("q", BORROWING)
    world.store.add_prompt("q/note", prompt(service))
    assert str(MARKER).encode() in world.call("note", world.q, path=path)[0].body
    world.apply("p", DEFINITIONS)
    for refusal in world.call("q/note", world.q, world.operator_key(), path=path):
        assert (refusal.status, f"service {service}".encode() in refusal.body) == (403, True)
    assert not world.lookups
    with pytest.raises(Forbidden, match=f"service {service}"):
        world.store.promote_prompt("q/note@1")


def test_the_control_plane_publishes_a_change_before_its_command_returns(world):
    platform, readers = world.platform, ServiceReadersFile(world.files.service_readers)
    with platform.catalog_writer("a test") as catalog, platform.gallery_writer("a test") as gallery:
        plane = ControlPlane(
            catalog,
            gallery,
            platform.artifacts(),
            Mock(),
            Mock(),
            clock=platform.clock,
            state_file=platform.home.serving_state,
            after_change=ReadersPublisher(platform, catalog, gallery),
        )
        for shared, name in ((["*"], "svc"), ([], None)):
            project = catalog.get("Project", "p").resource
            changed = replace(project, spec={**project.spec, "shared": shared})
            resources = [serialize_resource(changed)]
            plane.ask("apply", {"resources": resources, "whole": [], "actor": "a test"})
            assert readers().readable_name("svc", "q") == name


def test_a_service_name_means_the_projects_own_service(world):
    world.apply("q", DEFINITIONS)
    world.store.add_prompt("q/note", prompt())
    assert world.statuses("note", world.q) == [200]
    assert [each.path for each in world.lookups] == ["/v1/features/q.svc"]


def test_a_shared_prompt_has_the_rights_of_its_caller(world):
    """The first call fills the response cache."""
    world.store.add_prompt("note", prompt())
    keys = world.p, world.operator_key(), world.q, world.store.create_llm_key("nobody")
    assert world.statuses("note", *keys) == [200, 200, 403, 403]
    world.apply("p", DEFINITIONS, shared=["*"])
    assert world.statuses("note", *keys) == [200] * 4


def test_a_shared_prompts_callers_keep_their_access(world):
    """A version is not promoted if its features or its model are closed to some, or missing."""
    content = {**prompt(), "messages": [{"role": "user", "content": "{{who}}"}]}
    world.store.add_prompt("note", {**content, "variables": {"who": {}}, "features": None})
    world.store.add_prompt("note", prompt())
    with pytest.raises(Conflict, match="features are closed to q, keys without a project"):
        world.store.promote_prompt("note@2")
    world.store.add_prompt("note", prompt(model="misspelled"))
    with pytest.raises(Conflict, match="has no model misspelled"):
        world.store.promote_prompt("note@3")


def test_a_key_without_a_project_has_no_projects_rights(world):
    """Not even those of the project that it is charged to."""
    world.apply("default", DEFINITIONS)
    world.store.add_prompt("default/note", prompt())
    keys = (
        world.store.create_llm_key("member", project="default"),
        world.store.create_llm_key("new"),
        LlmKeyFile(world.files.keys).create("without-the-field"),
    )
    assert world.statuses("default/note", *keys) == [200, 404, 404]


@pytest.mark.parametrize("content", [None, "{", '{"services": [1]}'])
def test_without_the_list_of_readers_no_features_are_read(world, content):
    world.store.add_prompt("p/note", prompt())
    world.files.service_readers.unlink()
    if content:
        world.files.service_readers.write_text(content)
    assert (world.statuses("note", world.p), world.lookups) == ([403], [])


def test_reads_are_audited_under_the_real_caller(world):
    """Only the operator's key can name another user, and no gateway key can pass for it."""
    world.store.add_prompt("p/note", prompt())
    keys = world.p, world.store.create_llm_key("operator", project="p"), world.operator_key()
    world.call("p/note", *keys, headers={"x-tondo-caller": "robin"})
    callers = [each.headers["x-tondo-caller"] for each in world.lookups]
    assert callers == ["llm-key%3Ap", "llm-key%3Aoperator", "robin"]


@pytest.mark.parametrize("model", ["writer", "tuned"])
def test_a_prompt_cannot_reach_another_projects_adapter(world, model):
    content = {
        "model": model,
        "messages": [{"role": "user", "content": "Hello {{who}}"}],
        "variables": {"who": {}},
    }
    adapter = HostedModel(name="writer", server="base", project="p")
    write_hosted_models(world.files.hosted_models, [adapter])
    with pytest.raises(Forbidden, match=f"model {model}, which project q"):
        world.store.add_prompt("q/note", content)
    open_prompt_store(world.platform).add("q/note", content)
    assert world.statuses("q/note", world.q, world.operator_key()) == [404, 403]
    member = Identity("key:q", {"q": Role.VIEWER})
    assert [each["model"] for each in operations.list_models(world.platform, member)] == ["echo"]


def test_claiming_a_project_does_not_show_its_prompts(world):
    world.store.add_prompt("p/note", prompt())
    outsider = Identity("key:q", {"q": Role.VIEWER}, project="p")
    for name in ("note", "p/note"):
        with pytest.raises(NotFound):
            operations.show_prompt(world.platform, outsider, name)
    member = replace(outsider, roles={"p": Role.VIEWER})
    assert operations.show_prompt(world.platform, member, "note")["name"] == "p/note"


def test_a_caller_replaces_a_feature_only_if_the_prompt_allows_that(world, tmp_path):
    world.store.add_prompt("p/note", prompt())
    assert world.statuses("note", world.p, who="ann", salary=1) == [400]
    cases = tmp_path / "cases.yaml"
    cases.write_text("[{variables: {who: ann, salary: 1}, expected: earns}]")
    with pytest.raises(BadInput, match="case 1: variable salary"):
        read_cases(cases, GraderConfig(), [open_prompt_store(world.platform).get("p/note")])
    (file := tmp_path / "note.yaml").write_text(yaml.safe_dump(prompt(caller_features=True)))
    assert world.store.add_prompt("p/note", read_prompt(file)) == "p/note@2"
    world.store.promote_prompt("p/note@2")
    assert world.store.prompt("p/note")["caller_features"] is True
    assert b"ann earns 1" in world.call("note", world.p, who="ann", salary=1)[0].body


def test_a_later_version_does_not_take_over_a_prompt_of_release_1_0(tmp_path, monkeypatch):
    monkeypatch.chdir(shop := unpacked(tmp_path, 5))
    monkeypatch.setenv("TONDO_HOME", str(shop / ".tondo"))
    store = World(tmp_path).store
    content = {"model": "echo", "messages": [{"role": "user", "content": "Thanks."}]}
    assert store.add_prompt("thanks", content) == "thanks@2"
    assert store.prompt("thanks")["version"] == 1
    with pytest.raises(Conflict, match="it refuses name"):
        store.promote_prompt("thanks@2")


def test_the_prompts_and_keys_of_release_1_0_keep_only_their_projects_rights(tmp_path, monkeypatch):
    shop = unpacked(tmp_path, 5)
    monkeypatch.chdir(shop)
    monkeypatch.setenv("TONDO_HOME", str(shop / ".tondo"))
    world, secrets = World(tmp_path), json.loads((RELEASED / "home-v5.json").read_text())["keys"]
    publish_service_readers(world.platform)
    keys = [secrets[name] for name in ("gateway-cafe", "gateway", "gateway-default")]
    assert world.statuses("cafe/regular", *keys, guest="g1") == [200, 404, 404]
    assert world.statuses("regular", *keys, guest="g1") == [200, 403, 403]
    (refusal,) = world.call(
        "regular", world.store.create_llm_key("g", project="garden"), guest="g1"
    )
    assert b"prompt garden/regular needs feature service regulars" in refusal.body
    with pytest.raises(Forbidden, match="model waiter"):  # which no gateway has seen yet
        world.store.add_prompt("garden/order", prompt(model="waiter"))
    entries = json.loads(world.files.service_readers.read_text())["services"]
    (trained,) = (each["name"] for each in entries if "@" in each["name"])
    readers = ServiceReadersFile(world.files.service_readers)()
    assert [readers.readable_name(trained, name) for name in ("cafe", "shop")] == [trained, None]
