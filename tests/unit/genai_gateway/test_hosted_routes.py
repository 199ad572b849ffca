"""Hosted models are routes with the gateway's rules, and a template stays with its version."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace

import orjson
import pytest

from tests.support.genai_gateway.gateway_world import (
    KEY,
    ask,
    chat_completion,
    model_server,
    open_test_gateway,
    run,
)
from tondo.genai_gateway.hosting import routes
from tondo.genai_gateway.hosting.routes import HostedModel, write_hosted_models
from tondo.genai_gateway.hosting.spec import ResponseHead
from tondo.genai_gateway.keys import Caller
from tondo.genai_gateway.prompts.readers import ServiceAccess, write_service_readers
from tondo.genai_gateway.prompts.store import PromptStore

BASE = HostedModel(name="smol", server="smol")
HELLO = {"messages": [{"role": "user", "content": "Hello"}]}
BY_PROMPT = {"prompt": {"id": "triage", "variables": {"customer": "c1"}}}
PRICE = {"input_usd_per_million": 1_000, "output_usd_per_million": 1_000}
TO_TRIAGE = {"targets": [{"provider": "cluster", "model": "triage"}], "cache_s": 3_600}


def adapter(version):
    prompt = {
        "messages": [{"role": "user", "content": f"v{version} {{{{count}}}}"}],
        "variables": {"count": {"type": "json", "feature": "history:count", "default": "unknown"}},
        "features": {"service": "routing", "entities": ["customer"]},
        "settings": {"temperature": 0},
    }
    about = {"version": version, "adapter": f"digest{version}", "project": "tests"}
    return HostedModel(name="triage", server="smol", prompt=prompt, **about)


class World:
    """A gateway whose replicas answer with the adapter and the message that they were given."""

    def __init__(self, folder):
        self.file, self.prompts = folder / "hosted.json", PromptStore(folder / "prompts")
        self.values, self.problems, self.during_lookup = {"history__count": 3}, {}, lambda: None
        self.readers = folder / "readers.json"
        write_service_readers(self.readers, [ServiceAccess("routing", readers=("tests",))])
        self.host(adapter(1))

    def host(self, *adapters):
        write_hosted_models(self.file, [BASE, *adapters])

    @asynccontextmanager
    async def gateway(self, **config):
        async with model_server(self._look_up) as features:
            self.app = open_test_gateway(
                {"features": {"base_url": features.url, "private": True}, **config},
                callers={KEY: Caller("ours", "tests"), "other": Caller("theirs", "other")},
                prompts=self.prompts,
                hosted_models=self.file,
                service_readers=self.readers,
                relay=self._relay,
            )
            yield

    async def chat(self, body, key=KEY):
        headers = {"authorization": f"Bearer {key}"}
        return await ask(self.app, "/v1/chat/completions", body, headers=headers)

    async def answer(self, body):
        response = await self.chat(body)
        assert response.status == 200, response.body
        return response.json()["choices"][0]["message"]["content"]

    async def _look_up(self, request, wire):
        if self.during_lookup():
            await ask(self.app, "/v1/models")  # another request makes the gateway read the file
        degradation = {"level": 2 if self.problems else 0, "features": self.problems}
        await wire.whole({"rows": [{"values": self.values}], "degradation": degradation})

    async def _relay(self, server, request):
        message = orjson.loads(request.body)["messages"][-1]["content"]
        yield ResponseHead(200, "application/json")
        for byte in orjson.dumps(chat_completion(f"{request.adapter}: {message}")):
            yield bytes([byte])


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(routes, "_REFRESH_INTERVAL_S", 0)
    return World(tmp_path)


def test_an_adapter_exists_only_for_its_project(world):
    async def scenario():
        async with world.gateway():
            assert await world.answer(BY_PROMPT) == "digest1: v1 3"
            for body in (BY_PROMPT, {**HELLO, "model": "triage"}, {**HELLO, "model": "triage:1"}):
                refusal = await world.chat(body, "other")
                assert refusal.status == 404
                assert b"triage" not in refusal.body.partition(b"Available")[2]
            assert (await world.chat({**HELLO, "model": "smol"}, "other")).status == 200
            by_number = {**HELLO, "model": "smol", "lora": [{"id": 0, "scale": 1}]}
            assert (await world.chat(by_number, "other")).status == 400
            assert (await world.chat({**HELLO, "model": "smol", "n": 2})).status == 400

    run(scenario())


def hosted(*names):
    return {"targets": [{"provider": "cluster", "model": name} for name in names]}


@pytest.mark.parametrize(
    ("name", "model", "keys"),
    [
        ("alias", hosted("triage"), [KEY]),
        ("triage", hosted("triage"), [KEY]),
        ("alias", hosted("triage:1"), [KEY]),
        ("alias", hosted("smol", "triage"), [KEY]),
        ("alias", hosted("smol", "triage:7"), [KEY]),
        ("alias", hosted("triage", "rival"), []),
        ("alias", hosted("smol"), [KEY, "other"]),
        ("alias", hosted("smol") | {"projects": ["other"]}, ["other"]),
        ("alias", hosted("triage") | {"projects": ["tests", "other"]}, [KEY, "other"]),
        ("alias", hosted("triage") | {"projects": ["*"]}, [KEY, "other"]),
    ],
)
def test_a_configured_route_belongs_to_the_project_of_its_targets(world, name, model, keys):
    world.host(adapter(1), replace(adapter(1), name="rival", project="other"))

    async def scenario():
        async with world.gateway(models={name: model}):
            for key in (KEY, "other"):
                response = await world.chat({**HELLO, "model": name}, key)
                assert response.status == (200 if key in keys else 404)
                listed = await ask(
                    world.app, "/v1/models", headers={"x-api-key": key, "authorization": ""}
                )
                assert (name in [each["id"] for each in listed.json()["data"]]) == (key in keys)

    run(scenario())


def test_an_adapters_template_has_the_rights_of_its_project(world):
    async def scenario():
        async with world.gateway():
            assert await world.answer(BY_PROMPT) == "digest1: v1 3"
            write_service_readers(world.readers, [ServiceAccess("routing", readers=("other",))])
            refusal = await world.chat(BY_PROMPT)
            assert (refusal.status, b"service routing" in refusal.body) == (403, True)

    run(scenario())


def test_an_unguarded_hosted_model_does_not_lift_the_guardrails_of_a_fallback(world):
    world.host(replace(adapter(1), policy="none"))
    cloud = {"provider": "cloud", "model": "echo", "priority": 1}
    models = {"alias": TO_TRIAGE, "mixed": {"targets": [*TO_TRIAGE["targets"], cloud]}}
    body = {"messages": [{"role": "user", "content": "ghp_" + "a1B2c3" * 6}]}

    async def scenario():
        async with world.gateway(models=models, providers={"cloud": {"schema": "echo"}}):
            for model, status in {"triage": 200, "alias": 200, "mixed": 400, "smol": 400}.items():
                assert (await world.chat(body | {"model": model})).status == status

    run(scenario())


def test_an_adapter_refuses_features_from_its_callers_unless_it_allows_them(world):
    body = {"prompt": {"id": "triage", "variables": {"customer": "c1", "count": 9}}}

    async def scenario():
        async with world.gateway():
            assert (await world.chat(body)).status == 400
            world.host(replace(adapter(1), caller_features=True))
            assert await world.answer(body) == "digest1: v1 9"
            assert await world.answer(BY_PROMPT) == "digest1: v1 3"

    run(scenario())


@pytest.mark.parametrize("route", ["", "triage", "cached"])
def test_a_promotion_never_mixes_one_versions_template_with_anothers_weights(world, route):
    body = BY_PROMPT | ({"model": route} if route else {})

    async def scenario():
        async with world.gateway(models={route: TO_TRIAGE} if route else {}):
            world.during_lookup = lambda: world.host(adapter(2)) or True
            assert await world.answer(body) == "digest1: v1 3"
            assert await world.answer(body) == "digest2: v2 3"
            plain = {**HELLO, "model": route or "triage", "temperature": 0}
            assert await world.answer(plain) == "digest2: Hello"
            pinned = {"prompt": BY_PROMPT["prompt"] | {"version": "1"}}
            assert (await world.chat(pinned)).status == 404  # this stops a batch
            world.host(adapter(1))
            assert await world.answer(plain) == "digest1: Hello"
            uncached = await world.chat(plain | {"max_tokens": 5})
            assert uncached.headers["x-tondo-model"] == "cluster/triage:1"

    run(scenario())


@pytest.mark.parametrize(
    ("values", "problems", "expected"),
    [
        ({"history__count": None}, {}, b"v1 unknown"),
        ({"history__count": 3}, {"history__count": "stale", "other__view": "missing"}, b"v1 3"),
        ({"history__count": 0}, {"history__count": "default"}, b"history__count cannot be read"),
        ({"history__renamed": 3}, {}, b"it no longer has history__count"),
    ],
)
def test_only_a_feature_without_a_value_is_written_as_unknown(world, values, problems, expected):
    world.values, world.problems = values, problems

    async def scenario():
        async with world.gateway():
            assert expected in (await world.chat(BY_PROMPT)).body

    run(scenario())


def test_an_adapter_does_not_take_over_a_stored_prompt(world):
    world.prompts.add("tests/triage", {"model": "smol", **HELLO})

    async def scenario():
        async with world.gateway():
            assert await world.answer({"prompt": {"id": "triage"}}) == ": Hello"

    run(scenario())


def test_a_response_names_its_version_and_keeps_its_text(world):
    text = '{"model":"a","message":"Failed to parse input at b"}'
    body = {"model": "triage", "messages": [{"role": "user", "content": text}]}

    async def scenario():
        async with world.gateway():
            assert (await world.chat(body)).json()["model"] == "triage:1"
            assert await world.answer(body) == f"digest1: {text}"

    run(scenario())


def test_a_configured_route_keeps_the_guardrails_of_its_hosted_model(world):
    policies = {
        name: {"steps": [{"step": "secrets", "action": action}]}
        for name, action in {"standard": "refuse", "open": "flag"}.items()
    }
    models = {"alias": TO_TRIAGE, "lenient": TO_TRIAGE | {"policy": "open"}}
    body = {"messages": [{"role": "user", "content": "ghp_" + "a1B2c3" * 6}]}

    async def scenario():
        async with world.gateway(models=models, policies=policies):
            for model, status in {"triage": 400, "alias": 400, "lenient": 200}.items():
                assert (await world.chat(body | {"model": model})).status == status

    run(scenario())


def test_an_adapter_costs_what_its_base_does(world):
    async def scenario():
        async with world.gateway(prices={"cluster/smol": PRICE}):
            for model in ("smol", "triage"):
                response = await world.chat({**HELLO, "model": model})
                assert float(response.headers["x-tondo-cost-usd"]) == 0.01

    run(scenario())


def test_a_failed_model_or_a_missing_policy_is_refused_with_the_reason(world):
    async def scenario():
        async with world.gateway():
            for change in ({"problem": "no memory"}, {"policy": "strict"}):
                world.host(replace(adapter(1), **change))
                refusal = await world.chat({**HELLO, "model": "triage"})
                assert refusal.status == 503
                assert next(iter(change.values())).encode() in refusal.body

    run(scenario())
