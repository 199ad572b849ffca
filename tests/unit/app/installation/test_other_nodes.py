"""Nodes with disks of their own: what they know of a home that is on another machine."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from tondo.app.installation import other_nodes
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import (
    HomeFollower,
    HomePublisher,
    announce_cluster,
    has_home,
    home_placement,
    nodes_without_home,
    sync_home,
    withdraw_cluster,
)
from tondo.genai_gateway.prompts.store import PromptStore

HEAD, OTHER = "10.0.0.1", "10.0.0.2"


class Ray:
    """What the module asks Ray: notes that all nodes read, the nodes, and the one it runs on."""

    def __init__(self) -> None:
        self.notes: dict[str, bytes] = {}
        self.get, self.put = self.notes.get, self.notes.__setitem__
        self.remove = self.notes.__delitem__
        self.here = HEAD
        self.head = {"CPU": 4.0, "node:__internal_head__": 1.0}

    def nodes(self) -> list[dict[str, Any]]:
        """Two live ones, and one that was lost."""
        resources = {HEAD: self.head, OTHER: {"CPU": 64.0, "GPU": 1.0}, "10.0.0.3": {}}
        return [
            {"NodeManagerAddress": address, "NodeID": f"id-{address}", "Resources": offered,
             "Labels": {"pool": "head"}, "Alive": address != "10.0.0.3"}
            for address, offered in resources.items()
        ]  # fmt: skip


@pytest.fixture
def ray(monkeypatch: pytest.MonkeyPatch) -> Ray:
    """A cluster of two machines."""
    made = Ray()
    monkeypatch.setattr(other_nodes, "_is_connected", lambda: True)
    monkeypatch.setattr(other_nodes, "_SHARED", made)
    monkeypatch.setattr(other_nodes, "_nodes", made.nodes)
    monkeypatch.setattr("ray.util.get_node_ip_address", lambda: made.here)
    return made


@pytest.fixture
def homes(tmp_path: Path, ray: Ray) -> dict[str, Home]:
    """A home that is up, and the folders for it on a worker and on a machine that comes later."""
    made = {name: Home(tmp_path / name) for name in ("head", "worker", "later")}
    files = {"cluster": '{"id": "c1"}', "keys": "[1]", "serving_state": "{}"}
    for name, content in files.items():
        file = getattr(made["head"], name)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
    announce_cluster("c1")
    return made


def test_other_nodes_get_what_they_need(ray: Ray, homes: dict[str, Home]) -> None:
    """They follow changes; the machine with the home keeps its own files."""
    tell = HomePublisher(homes["head"]).tell
    tell()
    sync_home(homes["head"])
    assert not homes["head"].copied.exists()
    ray.here = OTHER
    sync_home(homes["worker"])
    assert homes["worker"].copied.exists()
    assert homes["worker"].keys.read_text() == "[1]"
    assert homes["worker"].keys.stat().st_mode & 0o777 == 0o600
    follow = HomeFollower(homes["worker"]).poll
    homes["head"].keys.write_text("[1, 2]")
    follow()
    assert homes["worker"].keys.read_text() == "[1]"
    tell()
    follow()
    assert homes["worker"].keys.read_text() == "[1, 2]"


def test_prompts_and_gateway_keys_are_copied_and_removed(ray: Ray, homes: dict[str, Home]) -> None:
    head, worker = (homes[name].gateway.parent for name in ("head", "worker"))
    prompts, copies = PromptStore(head / "prompts"), PromptStore(worker / "prompts")
    for name, text in (("hi", "shared"), ("shop/hi", "Grüß dich"), ("shop/hi", "newer")):
        prompts.add(name, {"model": "m", "messages": [{"role": "user", "content": text}]})
    files = {"gateway.yaml", "keys.json", "hosted.json", "readers.json", "pseudonym.key"}
    for name in (*files, "ledger.db"):
        (head / name).write_bytes(b"\xff")
    ray.here = OTHER

    def copy() -> set[str]:
        for name in ("head", "worker")[: 1 + worker.exists()]:  # a copy publishes nothing
            HomePublisher(homes[name]).tell()
        sync_home(homes["worker"])
        return {file.name for file in worker.iterdir()}

    for version in (1, 2):
        promoted = prompts.promote("shop/hi", version)
        assert copy() == {*files, "prompts"}
        assert copies.get("hi", project="shop").digest == promoted.digest
    shutil.rmtree(head / "prompts" / "shop@hi")
    (head / "keys.json").unlink()
    assert "keys.json" not in copy()
    assert copies.get("hi", project="shop").name == "hi"


def test_a_new_head_begins_with_copies(ray: Ray, homes: dict[str, Home]) -> None:
    """Until it has got the rest; from then on it no longer follows what others were told."""
    HomePublisher(homes["head"]).tell()
    sync_home(homes["later"])
    assert homes["later"].copied.exists()
    assert has_home(homes["later"])
    homes["later"].copied.unlink()
    homes["later"].keys.write_text("[3]")
    HomeFollower(homes["later"]).poll()
    sync_home(homes["later"])
    assert homes["later"].keys.read_text() == "[3]"
    assert not homes["later"].copied.exists()


def test_who_has_the_home(ray: Ray, homes: dict[str, Home], monkeypatch: Any) -> None:
    """The machine of Ray's head, unless all nodes share the disk or no platform is up."""
    home = homes["head"]
    assert nodes_without_home(home) == {OTHER: f"id-{OTHER}"}
    assert home_placement(home)["resources"].keys() == {"node:__internal_head__"}
    assert has_home(home)
    ray.here = OTHER
    assert not has_home(home)
    with monkeypatch.context() as shared:
        shared.setattr(other_nodes, "is_shared", lambda path: True)
        assert (nodes_without_home(home), home_placement(home), has_home(home)) == ({}, {}, True)
    ray.notes.clear()
    assert (nodes_without_home(home), home_placement(home)) == ({}, {})


def test_a_platform_that_is_down_tells_nothing(ray: Ray, homes: dict[str, Home]) -> None:
    """Neither to nodes nor about them."""
    withdraw_cluster()
    HomePublisher(homes["head"]).tell()
    assert ray.notes == {}
    ray.here = OTHER
    sync_home(homes["worker"])
    assert not homes["worker"].root.exists()
