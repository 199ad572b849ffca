"""Routes: order by priority and weight, capabilities, cool-downs, hedging, safe addresses."""

from __future__ import annotations

import asyncio
import random
import socket
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import uvloop
import yaml

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.gateway_world import (
    Got,
    Received,
    Wire,
    ask,
    chat,
    chat_chunks,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.paths import ROOT
from tests.support.training.model_doubles import say_hello, two_servers, words_of
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.conversation import (
    EmbeddingRequest,
    Json,
    Media,
    Message,
    Opaque,
    Part,
    Usage,
)
from tondo.genai_gateway.errors import CannotTranslate, ConfigurationError
from tondo.genai_gateway.money.price_data import PriceTable
from tondo.genai_gateway.money.tokens import estimate_input_tokens, max_input_tokens
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.upstreams.addresses import is_address_allowed, validate_base_url
from tondo.genai_gateway.upstreams.credentials import Secret, load_secret
from tondo.genai_gateway.upstreams.dispatch import race_with_delay
from tondo.genai_gateway.upstreams.routing import (
    Route,
    Target,
    TargetHealth,
    Timeouts,
    eligible_targets,
    order_targets,
)
from tondo.serving.environment import serve_environment

HELLO = ChatSurface().read(chat())


def test_weights_are_kept_and_priorities_come_first() -> None:
    """Targets of one priority are drawn by weight; one of weight 0 is the last of them."""
    targets = [
        Target("a", "m", weight=3),
        Target("b", "m", weight=1),
        Target("c", "m", weight=0),
        Target("d", "m", weight=9, priority=1),
    ]
    health, chance = TargetHealth(ManualClock()), random.Random(1)
    drawn = [order_targets(targets, health, chance) for _ in range(4_000)]
    first = Counter(targets[0].provider for targets in drawn)
    assert 0.72 < first["a"] / 4_000 < 0.78
    assert all([t.provider for t in each][2:] == ["c", "d"] for each in drawn)


def test_three_failures_let_a_target_rest_longer_each_time() -> None:
    """A target that fails is asked last for a while; a success forgets all; rest never shrinks."""
    clock = ManualClock()
    health, target = TargetHealth(clock), Target("a", "m")
    rests = []
    for _ in range(3):
        for _ in range(3):
            health.bad(target)
        rests.append((health.paused_until(target) - clock.now()) / 1e6)
        clock.advance(rests[-1])
    assert rests == [5.0, 10.0, 20.0]
    health.bad(target, 60)
    until = health.paused_until(target)
    for _ in range(3):
        health.bad(target, 1)
    assert health.paused_until(target) >= until
    health.good(target)
    assert health.paused_until(target) == 0


def test_targets_that_cannot_are_not_asked() -> None:
    """Pictures, tools and long texts go to targets that can take them, or are refused."""
    picture = {"type": "image_url", "image_url": {"url": "https://x.example/a.png"}}
    seen = ChatSurface().read({"model": "m", "messages": [{"role": "user", "content": [picture]}]})
    blind = Target("a", "m", lacks=frozenset({"images"}))
    short = Target("b", "m", context_tokens=10)
    able = Target("c", "m")
    assert eligible_targets(Route("r", (blind, able)), seen) == (able,)
    assert eligible_targets(Route("r", (blind,)), HELLO) == (blind,)
    with pytest.raises(CannotTranslate, match="images"):
        eligible_targets(Route("r", (blind,)), seen)
    long = ChatSurface().read(chat("x" * 4_000))
    assert eligible_targets(Route("r", (short, able)), long) == (able,)
    with pytest.raises(CannotTranslate, match="tokens"):
        eligible_targets(Route("r", (short,)), long)


def test_hedging_takes_the_first_and_drops_the_other() -> None:
    """A slow call gets a rival; the winner's result counts, the loser is cancelled."""
    log: list[str] = []

    async def call(name: str, seconds: float, fail: bool = False) -> str:
        try:
            await asyncio.sleep(seconds)
        except asyncio.CancelledError:
            log.append(f"{name} cancelled")
            raise
        if fail:
            raise ValueError(name)
        return name

    async def drop(name: str) -> None:
        log.append(f"{name} dropped")

    async def work() -> list[Any]:
        return [
            await race_with_delay(lambda: call("a", 5), lambda: call("b", 0), 0.01, drop),
            await race_with_delay(lambda: call("c", 0), lambda: call("d", 0), 0.5, drop),
            await race_with_delay(
                lambda: call("e", 0.05, True), lambda: call("f", 0.1), 0.01, drop
            ),
        ]

    assert asyncio.run(work()) == ["b", "c", "f"]
    assert log == ["a cancelled"]

    async def both() -> str:
        return await race_with_delay(
            lambda: call("g", 0.02, True), lambda: call("h", 0.02, True), 0.01, drop
        )

    with pytest.raises(ValueError, match="g"):
        asyncio.run(both())


@pytest.mark.parametrize(
    ("address", "public", "private"),
    [
        ("8.8.8.8", True, True),
        ("10.0.0.1", False, True),
        ("127.0.0.1", False, True),
        ("::1", False, True),
        ("169.254.169.254", False, False),
        ("fe80::1", False, False),
        ("::ffff:169.254.169.254", False, False),
        ("::ffff:10.0.0.1", False, True),
        ("0.0.0.0", False, False),
        ("100.64.0.1", False, True),
        ("224.0.0.1", False, False),
        ("fd00:ec2::254", False, False),
        ("168.63.129.16", False, False),
    ],
)
def test_addresses(address: str, public: bool, private: bool) -> None:
    """Private networks only where the operator says so, metadata services never."""
    assert is_address_allowed(address, private=False) is public
    assert is_address_allowed(address, private=True) is private


@pytest.mark.parametrize(
    "url",
    ["ftp://x.example", "http://", "http://u:p@x.example", "http://x.example/?a=1",
     "http://localhost:80", "http://10.0.0.1", "http://169.254.169.254/latest"],
)  # fmt: skip
def test_unsafe_base_urls_are_refused(url: str) -> None:
    """Other schemes, credentials in the address, private addresses."""
    with pytest.raises(ConfigurationError):
        validate_base_url(url, private=False)


def test_a_name_of_a_private_address_is_not_connected_to(monkeypatch: pytest.MonkeyPatch) -> None:
    """A public-looking name that resolves to this machine is refused when it is connected to."""

    async def here(_: Any, host: str, port: int, **__: Any) -> list[Any]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port))]

    async def work(private: bool) -> tuple[Got, int]:
        async with model_server(say_hello) as server:
            config = one_server(server.url.replace("127.0.0.1", "models.example.com"))
            config["providers"]["server"]["private"] = private
            config["models"]["m"]["retries"] = {"rounds": 1}
            got = await ask(open_test_gateway(config), "/v1/chat/completions", chat())
            return got, len(server.requests)

    monkeypatch.setattr(uvloop.Loop, "getaddrinfo", here)
    for private, expected in ((True, (200, 1)), (False, (502, 0))):
        got, asked = run(work(private))
        assert (got.status, asked) == expected


def test_secrets_are_references(tmp_path: Path) -> None:
    """From a file or the environment; never written out, never shown."""
    (tmp_path / "s").write_text(" s3cret \n")
    secret = load_secret(f"file:{tmp_path / 's'}")
    assert secret.value == "s3cret"
    assert "s3cret" not in repr(secret)
    assert secret.redact("key s3cret is wrong") == "key [secret] is wrong"
    assert load_secret("env:X", {"X": "y"}) == Secret("y")
    for reference in ("sk-plain", "env:", "env:MISSING", "file:/no/such"):
        with pytest.raises(ConfigurationError) as error:
            load_secret(reference, {})
        assert "sk-plain" not in str(error.value)


def test_the_default_configuration_is_right(tmp_path: Path) -> None:
    """The file that an installation starts from can be read."""
    root = ROOT
    config = read_config(yaml.safe_load((root / "configs/llm.yaml").read_text()))
    assert list(config.routes) == ["echo", "embed"]


@pytest.mark.parametrize(
    "change",
    [
        {"unknown": 1},
        {"minilm_folder": "models/minilm"},
        {"providers": {"s": {"schema": "smoke"}}},
        {"providers": {"s": {"schema": "openai"}}},
        {"models": {"m": {"targets": []}}},
        {"models": {"m": {"targets": [{"provider": "gone", "model": "x"}]}}},
        {"models": {"m": {"targets": [{"provider": "e", "model": "x"}], "policy": "gone"}}},
        {"models": {"m": {"targets": [{"provider": "e", "model": "x", "lacks": ["wit"]}]}}},
        {"policies": {"p": {"steps": [{"step": "magic"}]}}},
        {"policies": {"p": {"steps": [{"step": "pii", "action": "eat"}]}}},
        {"policies": {"p": {"steps": [{"step": "pii", "kinds": ["soul"]}]}}},
        {"policies": {"p": {"steps": [{"step": "phrases"}]}}},
        {"prices": {"e": {"input_usd_per_million": 1}}},
        {"projects": {"p": {"usd_per_month": -1}}},
    ],
)
def test_wrong_configuration_is_refused(change: Json) -> None:
    """What is misspelt or missing is found when the configuration is read."""
    base: Json = {"providers": {"e": {"schema": "echo"}}}
    with pytest.raises(ConfigurationError):
        read_config({**base, **change})


def test_prices() -> None:
    """Published prices go by the address, and a look-alike has none."""
    table = PriceTable({}, {"o": "https://api.openai.com/v1", "mine": "http://10.0.0.1/v1"})
    known = table.price("o", "gpt-4o-mini")
    assert known is not None
    assert known.cost(Usage(3, 1, cached=1), 0) == 2 * 150 + 75 + 600
    assert table.price("mine", "gpt-4o-mini") is None
    assert table.price("o", "no-such-model-at-all") is None
    assert PriceTable({"o/x": known}, {}).price("o", "x") is known


def test_the_bound_of_tokens_is_one() -> None:
    """No text has more tokens than the bound, whatever its letters."""
    for text in ("hello", "你好" * 50, "\u200b" * 30, "a b" * 100):
        request = replace(HELLO, messages=ChatSurface().read(chat(text)).messages)
        assert max_input_tokens(request) >= len(text.encode())
        assert max_input_tokens(EmbeddingRequest("m", (text,))) >= len(text.encode())


def test_media_count() -> None:
    """A picture is some tokens, a document more the longer it is; one that is elsewhere may be all
    that the model reads. What only one schema has a word for is no exception.
    """

    def most(part: Part, window: int = 0) -> int:
        request = replace(HELLO, messages=(Message("user", (part,)),))
        assert 0 < estimate_input_tokens(request) <= max_input_tokens(request)
        return max_input_tokens(request, window)

    picture, paper = Media("image", data="A" * 400_000), Media("document", data="A" * 400_000)
    assert 6_000 < most(picture) < 7_000 < 100_000 < most(paper) < 107_000
    assert 50_000 <= most(paper, 50_000) < 51_000
    named = {"type": "document", "source": {"type": "file", "file_id": "f"}}
    for elsewhere in (Media("document", url="https://x.example/a.pdf"), Opaque("s", named)):
        assert 50_000 <= most(elsewhere, 50_000) < 51_000
    file = {"type": "file", "file": {"file_data": paper.data}}
    assert most(paper) <= most(Opaque("s", file)) < most(paper) + 100
    assert most(Opaque("s", {**named, "context": "x" * 9_000})) > 15_000


def test_a_rival_can_take_the_request_too() -> None:
    """Who cannot see pictures is not asked about one because another target is slow."""
    picture = {"type": "image_url", "image_url": {"url": "https://x.example/a.png"}}
    body = {"model": "m", "messages": [{"role": "user", "content": [picture]}], "stream": True}

    async def slow(_: Received, wire: Wire) -> None:
        await wire.stream(chat_chunks(["a", "cat"]), pause_s=0.1)

    async def work() -> tuple[Got, int]:
        async with model_server(slow) as able, model_server(say_hello) as blind:
            config = two_servers(able.url, blind.url)
            config["models"]["m"]["hedge_after_s"] = 0.01
            config["models"]["m"]["targets"][1]["lacks"] = ["images"]
            got = await ask(open_test_gateway(config), "/v1/chat/completions", body)
            return got, len(blind.requests)

    got, asked = run(work())
    assert (words_of(got), asked) == ("acat", 0)


@pytest.mark.parametrize(("second_fails_too", "asked_again"), [(True, True), (False, False)])
def test_requests_that_fail_everywhere_do_not_demote_a_target(
    second_fails_too: bool, asked_again: bool
) -> None:
    """The first target is paused only if another one answers the requests that it fails."""

    def failing_with(status: int) -> Any:
        async def answer(received: Received, wire: Wire) -> None:
            if "poison" in str(received.json()):
                await wire.whole({"error": {"message": "no"}}, status=status)
            else:
                await say_hello(received, wire)

        return answer

    async def work() -> bool:
        second = failing_with(400) if second_fails_too else say_hello
        async with model_server(failing_with(500)) as first, model_server(second) as other:
            gateway = open_test_gateway(two_servers(first.url, other.url))
            for _ in range(3):
                await ask(gateway, "/v1/chat/completions", chat("poison"))
            before = len(first.requests)
            await ask(gateway, "/v1/chat/completions", chat())
            return len(first.requests) > before

    assert run(work()) == asked_again


def test_a_new_haproxy_leaves_the_old_one_time_for_its_streams() -> None:
    """As much as a stream may take: each change of a replica replaces HAProxy's process."""
    given = serve_environment("/run")["RAY_SERVE_HAPROXY_HARD_STOP_AFTER_S"]
    assert float(given) >= Timeouts().total(stream=True) == 3_600
