"""Coding agents use the platform by the Model Context Protocol, with the rights of their owner."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from mcp import Client, StdioServerParameters

from tests.conftest import Tondo
from tests.support.app.agents import asked, over_http
from tests.support.loopback import on_port
from tests.support.paths import ROOT
from tondo.app.api.agents.tools import TOOLS
from tondo.app.api.application import build_app
from tondo.app.client.local import local_store
from tondo.app.installation.compose import open_platform
from tondo.training.gallery import ModelVersion

MODES = ["auto", "legacy"]
"""Today's protocol, and that of older agents."""


@pytest.fixture
def url(tondo: Tondo, applied: Any) -> Iterator[str]:
    """The control API of a shop with two versions."""
    platform = open_platform()
    with platform.gallery_writer("a test") as gallery:
        for _ in range(2):
            gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud"))
    with on_port(build_app(platform)) as port:
        yield f"http://127.0.0.1:{port}/api/v1/mcp"


def key(role: str) -> str:
    """A new key for the shop."""
    return open_platform().keys().create(role, role=role, projects=["shop"])


@pytest.mark.sampled
@pytest.mark.parametrize("mode", MODES)
def test_an_agent_finds_features_and_promotes_a_version(url: str, mode: str) -> None:
    """It sees what would happen first, and another change needs another confirmation."""
    owner = key("owner")
    wanted = {"family": "shop.fraud", "alias": "champion", "version": 2, "reason": "better"}
    features, plan, changed = asked(
        over_http(url, owner, mode),
        ("features_search_features", {"text": "mean"}),
        ("models_promote", wanted),
        ("models_promote", {**wanted, "version": 1, "confirm": "yes"}),
    )
    assert [row["ref"] for row in features["features"]] == ["spending:mean_3h"]
    assert (plan["done"], plan["request"], changed["done"]) == (False, wanted, False)
    done, again = asked(
        over_http(url, owner, mode),
        ("models_promote", {**wanted, "confirm": plan["confirm"]}),
        ("models_aliases", {"family": "shop.fraud"}),
    )
    assert (done["to"], again[0]["reason"]) == (2, "better")


def test_an_agent_names_the_versions_of_a_rollback(url: str) -> None:
    """Sending the same request again changes nothing."""
    store, owner = local_store(open_platform()), key("owner")
    for text in "ab":
        content = {"model": "m", "messages": [{"role": "user", "content": text}]}
        store.promote_prompt(store.add_prompt("shop/note", content))
    request = {"prompt": "note", "from": 2, "to": 1}
    (plan,) = asked(over_http(url, owner), ("llm_undo_prompt", request))
    confirmed = ("llm_undo_prompt", {**request, "confirm": plan["confirm"]})
    done, again = asked(over_http(url, owner), confirmed, confirmed)
    assert (done, again["nothingToDo"]) == ({"from": 2, "to": 1}, True)


def test_an_agent_has_the_rights_of_its_key(url: str) -> None:
    """A viewer's changes nothing, even if it confirms, and sees nothing of other projects."""
    viewer = key("viewer")
    silence = {"resource": "Deployment/fraud", "for": "1h"}
    (plan,) = asked(over_http(url, viewer), ("platform_silence", silence))
    refused, hidden, wrong, unknown, near = asked(
        over_http(url, viewer),
        ("platform_silence", {**silence, "confirm": plan["confirm"]}),
        ("models_show", {"reference": "garden.weeds"}),
        ("models_versions", {"famly": "x"}),
        ("models_list", {}),
        ("features_describe", {"of": "spendin"}),
    )
    assert "needs the owner role" in refused
    assert 'Model "garden.weeds" not found' in hidden
    assert "famly" in wrong
    assert unknown.startswith("tool '")
    assert "' not found" in unknown
    assert "spending" not in near, "a hint could name what others have"


@pytest.mark.thorough
def test_a_plan_is_carried_out_as_it_was_shown(url: str) -> None:
    """Also where trials are the default, and not if others have changed the same meanwhile."""
    operator = open_platform().keys().create("operator", role="operator")
    project, lake, planned = asked(
        over_http(url, operator),
        ("resources_show", {"kind": "Project", "name": "shop"}),
        ("data_maintain", {}),
        ("models_prune_models", {"keep": 1}),
    )
    assert (lake["done"], lake["plan"]) == (False, {"trial": []}), "the plan, not its work"
    del project["events"]
    tiers = [
        {"resources": [{**project, "spec": {**project["spec"], "tier": tier}}]} for tier in (3, 4)
    ]
    pruned, first, second = asked(
        over_http(url, operator),
        ("models_prune_models", {"keep": 1, "confirm": planned["confirm"]}),
        *(("resources_apply", each) for each in tiers),
    )
    assert ("freed" in planned["plan"]["trial"], "freed" in pruned) == (False, True)
    done, late = asked(
        over_http(url, operator),
        ("resources_apply", {**tiers[0], "confirm": first["confirm"]}),
        ("resources_apply", {**tiers[1], "confirm": second["confirm"]}),
    )
    assert done["counts"] == first["plan"]["counts"]
    assert "changed" in late
    with open_platform().catalog() as catalog:
        assert catalog.get("Project", "shop").resource.spec["tier"] == 3


@pytest.mark.thorough
def test_an_agent_loads_and_joins_rows(url: str) -> None:
    """Rows are part of its calls, and it waits for work that takes long."""
    owner = key("owner")
    paid = [{"card": "a", "amount": 2.5, "paid_at": f"2013-01-01T0{hour}:00Z"} for hour in (1, 2)]
    loading = {"source": "payments", "rows": paid}
    (plan,) = asked(over_http(url, owner), ("data_ingest", loading))
    asking = {"features": "spending:*", "rows": [{"card": "a", "event_time": "2013-01-01T03:00Z"}]}
    seen, loaded, joined, wrong = asked(
        over_http(url, owner),
        ("data_preview", {"rows": paid}),
        ("data_ingest", {**loading, "confirm": plan["confirm"]}),
        ("data_join", asking),
        ("data_join", {**asking, "features": "spendings:*"}),
    )
    assert [column["type"] for column in seen["columns"]] == ["str", "float", "time"]
    assert (plan["done"], loaded["rows"]) == (False, 2)
    assert joined["first"][0]["spending__count_3h"] == 2
    assert "spendings" in wrong


@pytest.mark.thorough
def test_an_agent_starts_the_command(tondo: Tondo, applied: Any) -> None:
    """On the platform's machine it needs no key, and works for whoever started it."""
    home = str(open_platform().home.root)
    command = StdioServerParameters(
        command=sys.executable,
        args=["-m", "tondo", "mcp"],
        env={"TONDO_HOME": home, "PYTHONPATH": str(ROOT)},
    )
    (found,) = asked(Client(command), ("resources_show", {"kind": "Project", "name": "shop"}))
    assert found["metadata"]["name"] == "shop"


def test_tools_are_described_for_agents() -> None:
    """Names that every model's API takes, arguments on one level, and no user's text."""
    for name, tool in TOOLS.items():
        assert re.fullmatch("[a-z_]{1,64}", name)
        assert tool.description
        schema = tool.arguments.model_json_schema()
        assert ("confirm" in schema["properties"]) == tool.operation.changes
    properties = TOOLS["models_promote"].arguments.model_json_schema()["properties"]
    assert {"family", "alias", "version", "reason", "force", "confirm"} == properties.keys()
