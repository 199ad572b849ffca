"""The control plane follows the champion, and says truly what the replicas are doing."""

from __future__ import annotations

import itertools
import json
import threading

import pytest

from tests.support.app.language_desk import FAMILY, LanguageDesk
from tondo.app.errors import Conflict
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.serving.llm.service.hosting import gateway_facts
from tondo.app.serving.llm.service.hosting.controller import HostingController
from tondo.app.serving.llm.service.hosting.port import ServerObservation
from tondo.app.serving.llm.service.prompt_features import AdapterServices
from tondo.features.definitions.decoding import from_data
from tondo.features.durations import MINUTE
from tondo.genai_gateway.hosting.spec import HostingError

pytestmark = pytest.mark.thorough
ADAPTER = f"""apiVersion: tondo/v1
kind: Adapter
metadata: {{name: triage}}
spec: {{family: {FAMILY}, base: tiny}}
"""


class PerCall:
    """Opens a store for each call, so that the test's own commands can write to it in between."""

    def __init__(self, open_store):
        self._open_store = open_store

    def __getattr__(self, method):
        def call(*arguments, **options):
            with self._open_store() as store:
                return getattr(store, method)(*arguments, **options)

        return call


class World:
    """A help desk whose replicas do as they are told."""

    def __init__(self, folder):
        self.desk, self.configurations, self.deploys = LanguageDesk(folder), {}, []
        self.seen, self.refusal, self.undeployable = {"running": 1}, None, ""
        self.store, self.controller, self._rounds = self.desk.store, None, itertools.count(1)
        self.store.serve_llm(self.desk.base, "tiny", wait=False)

    def observe(self):
        return {
            name: ServerObservation(configuration=configuration, **self.seen)
            for name, configuration in self.configurations.items()
        }

    def pin(self, spec):
        return spec.model

    def deploy(self, name, spec, configuration):
        assert name != self.undeployable, "no such node"
        self.deploys.append(name)
        self.configurations[name] = configuration

    def remove(self, name):
        del self.configurations[name]

    def check_adapter(self, name, model, adapter, adapters):
        if self.refusal:
            raise HostingError(self.refusal)

    def state(self, kind="Adapter", name="triage"):
        """Runs rounds until their background work is done, and returns a resource's state."""
        for _ in range(4):
            threads = set(threading.enumerate())
            self.controller.step()
            for thread in set(threading.enumerate()) - threads:
                thread.join(10)
        status = self.store.resource(kind, name)["status"]
        return f"{status['phase']}: {status['conditions'][0]['message']}"

    def route(self):
        return json.loads(LlmHome.of(self.desk.platform).hosted_models.read_text())["models"][-1]

    def add_adapter(self):
        (self.desk.project / "adapter.yaml").write_text(ADAPTER)
        self.store.apply(self.desk.project)

    def promote_new_version(self):
        version = self.desk.train(rounds=next(self._rounds), generated_rows=1)
        self.store.promote(f"{FAMILY}:{version['version']}", force=True, reason="a test")


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(gateway_facts, "enabled_services", lambda _: [gateway_facts.GATEWAY])
    world = World(tmp_path)
    platform = world.desk.platform
    catalog, gallery = PerCall(lambda: platform.catalog_writer("a test")), PerCall(platform.gallery)
    world.controller = HostingController(platform, catalog, gallery, world, lambda: None)
    return world


def test_a_route_changes_only_to_a_version_that_was_tried_and_can_be_undone(world):
    world.add_adapter()
    assert world.state().startswith("Pending")
    world.promote_new_version()
    assert world.state() == "Ready: serving version 1 on tiny"
    with pytest.raises(Conflict, match="has no previous version"):
        world.store.rollout("triage", "undo", reason="worse")
    world.refusal = "no memory"
    world.promote_new_version()
    assert world.state() == "Degraded: version 2 cannot be served: no memory"
    assert (world.route()["version"], world.route()["problem"]) == (1, "")
    world.refusal = None
    world.desk.clock.advance(2 * MINUTE)
    assert world.state() == "Ready: serving version 2 on tiny"
    assert world.store.rollout("triage", "undo", reason="worse") == {"from": 2, "to": 1}
    for _ in range(2):  # before and after the route has changed
        assert world.store.rollout("triage", "undo", reason="worse")["nothingToDo"]
        assert world.store.rollout("triage", "undo", reason="worse", from_version=2)["to"] == 1
        assert world.state() == "Ready: serving version 1 on tiny"
    assert len(world.route()["adapters"]) == 2


@pytest.mark.parametrize("cause", ["other weights", "a failed request"])
def test_an_adapter_that_can_no_longer_be_loaded_is_not_ready(world, cause):
    world.seen["folder_digest"] = "a"
    world.add_adapter()
    world.promote_new_version()
    assert world.state().startswith("Ready")
    world.refusal, world.seen["folder_digest"] = cause, None  # as after a restart
    assert world.state().startswith("Ready")
    if cause == "other weights":
        world.seen["folder_digest"] = "b"
    else:
        world.seen["failed_adapter"] = world.route()["adapter"], 1
    assert world.state() == f"Failed: version 1 cannot be served: {cause}"
    world.refusal = None
    world.desk.clock.advance(2 * MINUTE)
    assert (world.state(), world.route()["problem"]) == ("Ready: serving version 1 on tiny", "")


def test_a_route_keeps_the_features_that_its_version_was_trained_on(world):
    world.add_adapter()
    world.promote_new_version()
    state, route, platform = world.state(), world.route(), world.desk.platform
    trained = platform.library().view("history")
    world.desk.edit("definitions.py", 'request={"text"', 'request={"channel": str, "text"')
    world.desk.edit("definitions.py", "f.days(90)) > 0", "f.days(9)) > 0")
    world.store.apply(world.desk.project)
    assert (world.state(), world.route()) == (state, route)
    with platform.catalog() as catalog, platform.gallery() as gallery:
        (plan,) = map(from_data, AdapterServices(catalog, gallery, platform.artifacts())())
    assert plan.name == route["prompt"]["features"]["service"]
    (kept,) = platform.active_definitions().retained_views()
    assert kept.fingerprint == plan.views[0].view.fingerprint == trained.fingerprint


def test_a_failed_update_is_shown_and_tried_again_although_old_replicas_answer(world):
    assert world.state("LanguageModel", "tiny") == "Ready: serving on 1 replica"
    world.seen["is_updating"] = True
    assert world.state("LanguageModel", "tiny").startswith("Starting")
    world.seen["failure"] = "no memory", ""
    assert world.state("LanguageModel", "tiny") == "Degraded: no memory"
    for minutes, deploys in ((0.5, 1), (1, 2), (1.5, 2), (1, 3)):
        world.desk.clock.advance(int(minutes * MINUTE))
        world.state("LanguageModel", "tiny")
        assert len(world.deploys) == deploys


def test_a_model_that_cannot_be_deployed_holds_up_no_other(world):
    world.undeployable = "broken"
    world.store.serve_llm(world.desk.base, "broken", wait=False)
    assert world.state("LanguageModel", "broken").startswith("Failed: its replicas cannot be")
    assert world.state("LanguageModel", "tiny").startswith("Ready")
    world.store.delete("LanguageModel", "tiny")
    world.state("LanguageModel", "broken")
    assert (world.configurations, world.route()["name"]) == ({}, "broken")
