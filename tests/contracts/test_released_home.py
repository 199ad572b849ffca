"""A home that commit 20a473e wrote, unpacked elsewhere, answers today as it answered then.

The archive and the answers beside it are in ``tests/released``.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.released_answers import ANSWERS, check_holds
from tests.support.app.released_home import unpacked
from tests.support.genai_gateway.gateway_world import ask
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.serving.llm.service.assembly import create_gateway_app
from tondo.app.serving.llm.service.ledger import read_balances
from tondo.features.testing import ManualClock
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.serving.web.access import FileKeyValidator

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("released homes")]
Tondo = Callable[..., Any]


class NoMetrics:
    """Takes every metric, and keeps none."""

    def __getattr__(self, name: str) -> Any:
        return lambda *given, **named: None


@pytest.fixture(scope="module")
def read_only(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """One project for all tests that only read."""
    return unpacked(tmp_path_factory.mktemp("another place"))


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The project, and this process in it."""
    return entered(unpacked(tmp_path / "another place"), monkeypatch)


def entered(project: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Works in a project, with its home."""
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.chdir(project)
    return project


def at(now: int) -> Platform:
    """The installation at a time (UTC µs): features with windows depend on it."""
    return replace(open_platform(), clock=ManualClock(now))


@pytest.mark.parametrize("read", ANSWERS["reads"], ids=lambda read: " ".join(read["run"][:3]))
def test_commands_answer_as_before(
    read: dict[str, Any], read_only: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Joins, online values, scores, versions with their history, sets, keys, money, prompts."""
    project = entered(read_only, monkeypatch)
    ran = tondo(*read["run"], "-o", "json")
    assert ran.code == 0, ran.err
    check_holds(json.loads(ran.out.replace(str(project), "SHOP")), read["said"], "answer")
    written = [
        Path(name).read_text() for name in read["run"] if name in ("joined.csv", "scores.csv")
    ]
    assert written == read["wrote"]


def test_runs_are_listed_with_what_was_measured(
    read_only: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The metrics of runs of then come from the versions that they made."""
    entered(read_only, monkeypatch)
    rows = tondo("runs", "list", "--sort", "auc", "-o", "json").data
    assert [(row["version"], round(row["value"], 4)) for row in rows] == [(1, 0.7222), (2, 0.6644)]
    compared = tondo("runs", "compare", "shop.returned:1", "shop.returned:2", "-o", "json").data
    assert {"name": "parameters.max_depth", "values": [1, 3]} in compared["different"]


def test_versions_are_found(shop: Path, tondo: Tondo) -> None:
    """Versions of then are found, before and after the registry is converted to today's format."""
    search = ["models", "search", "alias=champion", "table=lake.orders", "-o", "json"]
    (before,) = tondo(*search).data
    assert tondo("models", "label", "shop.returned", "team=eta").code == 0
    (after,) = tondo(*search, "team=eta").data
    assert after == {**before, "labels": {"team": "eta"}}
    with open_platform().gallery_writer("a test") as gallery:
        gallery.verify()


def test_the_record_of_changes_is_protected_from_now_on(shop: Path, tondo: Tondo) -> None:
    """Events of then are listed, and chained when the catalog is first written to."""
    actions = {row["action"] for row in tondo("audit", "-o", "json").data}
    assert {"create", "move_alias"} <= actions
    checked = tondo("audit", "verify", "-o", "json").data
    assert [row["problem"] for row in checked] == [""] * len(checked)
    assert [row["since"] is not None for row in checked[:2]] == [True, False]


def test_a_replica_starts_with_the_same_model(shop: Path) -> None:
    """What it is to serve was pushed at another place; the scores are those of then."""
    replica = create_replica(at(ANSWERS["now"]), NoMetrics())
    replica.start()
    answers = []
    for number in range(len(ANSWERS["predictions"])):
        asked = {"entities": {"customer": f"c{number}"}, "request": {"amount": 50.0}}
        answers.append(asyncio.run(replica.predict("returned", asked))["predictions"][0])
    replica.close()
    assert answers == pytest.approx(ANSWERS["predictions"])


def test_a_stream_goes_on_from_its_checkpoint(tondo: Tondo, shop: Path) -> None:
    """Events of then are known, and later ones reach the lake and the online store."""
    again = tondo("features", "ingest", "orders", "streamed.csv", "--stream", "-o", "json")
    assert again.data["nothingToDo"], again.err
    forced = ["features", "ingest", "orders", "streamed.csv", "--stream", "--again", "-o", "json"]
    assert tondo(*forced).data["duplicates"] > 0
    key = ["features", "get", "returns", "--key", "customer=c1", "--request", "amount=1"]
    before = tondo(*key).data["values"]["spending__orders"]
    rows = open_platform().lake().describe("lake.orders").rows
    later = tondo("features", "ingest", "orders", "later.csv", "--stream", "-o", "json")
    assert later.data["rows"] == 10
    assert open_platform().lake().describe("lake.orders").rows == rows + 10
    assert tondo(*key).data["values"]["spending__orders"] == before + 2
    assert open_platform().snapshots("orders", 0).offset()


def test_keys_are_accepted(shop: Path) -> None:
    """The released keys are accepted, and no others."""
    keys = FileKeyValidator(open_platform().home.keys, SystemClock())
    assert keys.allows(f"Bearer {ANSWERS['keys']['api']}".encode())
    assert not keys.allows(b"Bearer tondo_another")


def test_the_gateway_goes_on_with_its_books(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In the month in which the home was written, each request adds to what its key had spent."""
    monkeypatch.setattr(SystemClock, "now", lambda _: ANSWERS["now"])
    platform = open_platform()
    (before,) = read_balances(platform)
    asyncio.run(chat(platform, "first"))
    (first,) = read_balances(platform)
    asyncio.run(chat(platform, "second"))
    (second,) = read_balances(platform)
    cost = second.settled - first.settled
    assert min(before.settled, cost) > 0
    assert first == replace(before, settled=before.settled + cost)


async def chat(platform: Platform, replica: str) -> None:
    """One request to a new replica of the gateway, which needs a name of its own."""
    ledger = SqliteLedger(SystemClock(), LlmHome.of(platform).ledger)
    gateway = create_gateway_app(platform, replica, ledger, NoMetrics())
    body = {"model": "echo", "messages": [{"role": "user", "content": "Where is my order?"}]}
    headers = {"authorization": f"Bearer {ANSWERS['keys']['gateway']}"}
    assert (await ask(gateway, "/v1/chat/completions", body, headers=headers)).status == 200
    await gateway.close()
    ledger.close()


def test_its_project_trains_from_where_it_is_now(shop: Path, tondo: Tondo) -> None:
    """The model's file came with the home, and its versions go on from those of then."""
    ran = tondo("train", "shop.returned", "--local", "-o", "json")
    assert ran.code == 0, ran.err
    assert ran.data["version"] == 3
    project = tondo("get", "Project", "shop", "-o", "json").data
    assert project["metadata"]["origin"] == str(shop)


def test_a_project_that_stayed_behind_is_told(shop: Path, tondo: Tondo) -> None:
    """A home that came alone says what to do about its models."""
    (shop / "models").rename(shop.parent / "models")
    ran = tondo("train", "shop.returned", "--local")
    assert ran.code == 1
    assert "tondo apply" in ran.err


@pytest.mark.parametrize("home_format", [1, 2, 3])
def test_a_released_view_is_rebuilt_once_and_then_refreshed(
    home_format: int, tmp_path: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    entered(unpacked(tmp_path / "another place", home_format), monkeypatch)
    first, second = (
        tondo("features", "materialize", "spending", "-o", "json").data for _ in range(2)
    )
    assert first["fullLoadReason"].endswith("an earlier release")
    assert (second["keys"], second["updatedKeys"]) == (first["keys"], 0)
