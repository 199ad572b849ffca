"""Prompts called by name on every surface, filled from the request, from Palette and by default."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import (
    StoppedClock,
    answering,
    echo,
    exchange,
    hang_up,
    refusing,
)
from tests.support.genai_gateway.gateway_world import (
    Got,
    ask,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import speak_openai
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.keys import Caller, Limits
from tondo.genai_gateway.prompts.readers import ServiceAccess, write_service_readers
from tondo.genai_gateway.prompts.store import PromptStore

LATE: Json = {
    "model": "m",
    "messages": [
        {"role": "system", "content": "The carrier is {{mean}} minutes late on average."},
        {"role": "user", "content": "Will {{flight}} be late?"},
    ],
    "variables": {
        "flight": {},
        "mean": {"type": "number", "feature": "carrier_delay:mean_3h"},
    },
    "settings": {"temperature": 0.25},
    "caller_features": True,
    "features": {
        "service": "late",
        "entities": ["carrier"],
        "request": ["distance", "hour", "dest"],
    },
}
GIVEN = {"flight": "UA1", "carrier": "UA", "distance": 100, "hour": 18, "dest": "BOS"}


@pytest.fixture
def palette(port: int) -> str:
    """The address of a prediction service with a feature service ``late``."""
    return f"http://127.0.0.1:{port}"


def shared_service(folder: Path) -> Path:
    """Writes a file of readers in which all projects may read the service ``late``."""
    write_service_readers(folder / "readers.json", [ServiceAccess("late", readers=("*",))])
    return folder / "readers.json"


def called(
    folder: Path, path: str, body: Json, features: str = "", prompt: Json = LATE
) -> tuple[Got, Json]:
    """What a request that calls the prompt ``late`` got, and what the model was asked."""
    model = {"targets": [{"provider": "server", "model": "x"}]}
    config: Json = {"models": {"m": model, "n": model}}
    if features:
        config["features"] = {"base_url": features, "private": True}
    store = PromptStore(folder / "prompts")
    store.add("late", prompt)
    parts = {"prompts": store, "service_readers": shared_service(folder)}
    (got,), asked = exchange(speak_openai, path, body, config=config, gateway=parts)
    return got, asked[-1].json() if asked else {}


def test_features_fill_what_the_caller_leaves_out(tmp_path: Path, palette: str) -> None:
    """The feature's value of this very moment stands in the prompt; its keys do not."""
    body = {"prompt": {"id": "late", "version": "1", "variables": GIVEN}}
    got, asked = called(tmp_path, "responses", body, palette)
    assert got.status == 200, got.body
    assert got.headers["x-tondo-prompt"] == "late@1"
    assert asked["messages"] == [
        {"role": "system", "content": "The carrier is 1.5 minutes late on average."},
        {"role": "user", "content": "Will UA1 be late?"},
    ]
    assert asked["temperature"] == 0.25


@pytest.mark.parametrize(
    ("path", "own"),
    [
        ("chat/completions", {"messages": [{"role": "user", "content": "And tomorrow?"}]}),
        ("responses", {"input": "And tomorrow?"}),
        ("messages", {"max_tokens": 9, "messages": [{"role": "user", "content": "And tomorrow?"}]}),
    ],
)
def test_the_request_goes_on_where_the_prompt_ends(tmp_path: Path, path: str, own: Json) -> None:
    """On every surface own messages follow the prompt's, and own settings count more."""
    prompt = {"id": "late", "variables": {"flight": "UA1", "mean": 3}}
    got, asked = called(tmp_path, path, {"prompt": prompt, "temperature": 1, "model": "n", **own})
    assert got.status == 200, got.body
    assert [m["content"] for m in asked["messages"]] == [
        "The carrier is 3 minutes late on average.",
        "Will UA1 be late?",
        "And tomorrow?",
    ]
    assert asked["temperature"] == 1


def test_settings_that_only_one_schema_knows_stay_too(tmp_path: Path) -> None:
    """A field that the request adds replaces no other field of the prompt's."""
    settings = {"logit_bias": {"5": -100}, "metadata": {"team": "a", "stage": "test"}}
    prompt = {**LATE, "settings": settings}
    body: Json = {"prompt": {"id": "late", "variables": {"flight": "UA1", "mean": 3}}}
    body |= {"service_tier": "flex", "metadata": {"stage": "live"}}
    got, asked = called(tmp_path, "chat/completions", body, prompt=prompt)
    assert got.status == 200, got.body
    assert (asked["logit_bias"], asked["service_tier"]) == ({"5": -100}, "flex")
    assert asked["metadata"] == {"team": "a", "stage": "live"}


@pytest.mark.parametrize("path", ["chat/completions", "responses", "messages"])
def test_a_prompt_alone_is_a_request(tmp_path: Path, path: str) -> None:
    """Without messages of its own the request is the prompt, and nothing else."""
    prompt = {"id": "late", "variables": {"flight": "UA1", "mean": 3}}
    more = {"max_tokens": 9} if path == "messages" else {}
    got, asked = called(tmp_path, path, {"prompt": prompt, **more})
    assert got.status == 200, got.body
    assert len(asked["messages"]) == 2


@pytest.mark.parametrize(
    ("prompt", "status"),
    [
        ({"id": "none"}, 404),
        ({"id": "../late"}, 400),
        ({"id": "late", "version": "7"}, 404),
        ({"id": "late", "version": "newest"}, 404),
        ({"id": "late", "variables": {"mean": 3}}, 400),
        ({"id": "late", "variables": {"mean": "three", "flight": "UA1"}}, 400),
        ({"id": "late", "variables": {**GIVEN, "odd": 1}}, 400),
        ({"id": "late", "odd": 1}, 400),
        ({}, 400),
        ({"id": "late", "variables": GIVEN}, 400),
    ],
)
def test_what_cannot_be_filled_is_refused(tmp_path: Path, prompt: Json, status: int) -> None:
    """Unknown prompts, versions and variables, wrong types, features without a store."""
    got, asked = called(tmp_path, "responses", {"prompt": prompt})
    assert (got.status, asked) == (status, {}), got.body
    assert got.json()["error"]["message"]


def test_keys_that_do_not_fit_are_the_callers_fault(tmp_path: Path, palette: str) -> None:
    """What the feature store says about them reaches the caller."""
    prompt = {"id": "late", "variables": {"flight": "UA1"}}
    got, asked = called(tmp_path, "responses", {"prompt": prompt}, palette)
    assert (got.status, asked) == (400, {})
    assert "carrier" in got.json()["error"]["message"]


def test_who_is_refused_costs_the_feature_store_nothing(tmp_path: Path) -> None:
    """Without the money, the requests or the right to the model nobody has features fetched."""
    features = answering({"rows": [{"values": {"carrier_delay__mean_3h": 1.5}}]})
    callers = {
        "poor": Caller("poor", "p", limits=Limits(usd_per_month=0.000001)),
        "once": Caller("once", "p", limits=Limits(requests_per_minute=1)),
        "other": Caller("other", "p", models=("n",)),
    }

    async def work() -> tuple[list[int], int]:
        async with model_server(features) as palette, model_server(speak_openai) as server:
            prices = {"server": {"input_usd_per_million": 1, "output_usd_per_million": 1}}
            config = one_server(server.url) | {"prices": prices}
            config["features"] = {"base_url": palette.url, "private": True}
            prompts = PromptStore(tmp_path)
            prompts.add("late", LATE)
            app = open_test_gateway(
                config,
                prompts=prompts,
                callers=callers,
                clock=StoppedClock(),
                service_readers=shared_service(tmp_path),
            )
            statuses = []
            for key in ("poor", "other", "once", "once"):
                body = {"prompt": {"id": "late", "variables": GIVEN}}
                headers = {"authorization": f"Bearer {key}"}
                statuses.append((await ask(app, "/v1/responses", body, headers=headers)).status)
            return statuses, len(palette.requests)

    assert run(work()) == ([429, 403, 200, 429], 1)


FAULTS: dict[str, Any] = {
    "refused": None,
    "reset": hang_up,
    "error": refusing(503, {"title": "overloaded"}),
    "garbage": b"<html>",
    "odd": {"rows": []},
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_feature_store_that_is_away(tmp_path: Path, fault: str) -> None:
    """No prompt goes out half filled: 503 and a hint, unless there is a default."""

    async def work() -> tuple[Got, Got]:
        async with model_server(answering(FAULTS[fault])) as store:
            url = store.url if fault != "refused" else "http://127.0.0.1:1"
            config = echo() | {"features": {"base_url": url, "private": True}}
            prompts = PromptStore(tmp_path)
            prompts.add("late", LATE)
            app = open_test_gateway(
                config, prompts=prompts, service_readers=shared_service(tmp_path)
            )
            body: Json = {"prompt": {"id": "late", "variables": GIVEN}}
            away = await ask(app, "/v1/responses", body)
            body["prompt"]["variables"] = {"flight": "UA1", "mean": 2}
            return away, await ask(app, "/v1/responses", body)

    away, given = run(work())
    assert away.status == 503, away.body
    assert "feature service late" in away.json()["error"]["message"]
    assert given.status == 200


def test_prompts_belong_to_projects(tmp_path: Path) -> None:
    """A plain name means one's own, or else the one for all; others have none of theirs."""
    store = PromptStore(tmp_path / "prompts")
    for name in ("late", "shop/late", "shop/own", "bank/late"):
        message = {"role": "user", "content": f"from {name}"}
        store.add(name, {"model": "m", "messages": [message]})
    callers = {p: Caller(p, p, is_everywhere=p == "all") for p in ("shop", "post", "all")}

    async def work() -> dict[tuple[str, str], str]:
        found = {}
        async with model_server(speak_openai) as server:
            app = open_test_gateway(one_server(server.url), callers=callers, prompts=store)
            for key, name in product(callers, ("late", "own", "shop/late", "bank/late")):
                headers, body = {"authorization": f"Bearer {key}"}, {"prompt": {"id": name}}
                got = await ask(app, "/v1/chat/completions", body, headers=headers)
                is_there = got.status == 200
                said = server.requests[-1].json()["messages"][0]["content"] if is_there else ""
                found[key, name] = said
                offered = got.body.partition(b"Available")[2]
                assert is_there or (b"bank" in offered) == (key == "all")
        return found

    ours, of_all = "from shop/late", "from late"
    assert run(work()) == {
        ("shop", "late"): ours,
        ("shop", "own"): "from shop/own",
        ("shop", "shop/late"): ours,
        ("shop", "bank/late"): "",
        ("post", "late"): of_all,
        ("post", "own"): "",
        ("post", "shop/late"): "",
        ("post", "bank/late"): "",
        ("all", "late"): of_all,
        ("all", "own"): "",
        ("all", "shop/late"): ours,
        ("all", "bank/late"): "from bank/late",
    }
