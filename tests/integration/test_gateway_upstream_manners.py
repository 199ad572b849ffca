"""The gateway's manners with upstreams: patience, discretion, hedging, and hanging up."""

from __future__ import annotations

import asyncio
import time
from email.utils import formatdate
from pathlib import Path
from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import (
    HastyClock,
    certified,
    exchange,
    exchanged_with_two,
    refusing,
)
from tests.support.genai_gateway.gateway_world import (
    Got,
    Received,
    Wire,
    ask,
    chat,
    chat_chunks,
    chat_completion,
    model_server,
    one_server,
    open_test_gateway,
    run,
    unnamed,
)
from tests.support.training.model_doubles import FAST, say_hello, two_servers, words_of
from tondo.genai_gateway.conversation import Json


@pytest.mark.parametrize("form", ["seconds", "milliseconds", "date"])
def test_retry_after_is_honoured(form: str) -> None:
    """The gateway waits as long as the upstream wishes before it asks again, and then succeeds."""
    asked: list[Received] = []

    async def behave(received: Received, wire: Wire) -> None:
        asked.append(received)
        if len(asked) > 1:
            await say_hello(received, wire)
            return
        wishes = {
            "seconds": {"retry_after": "7"},
            "milliseconds": {"retry_after_ms": "7000"},
            "date": {"retry_after": formatdate(time.time() + 8, usegmt=True)},
        }
        await wire.whole({"error": {"message": "wait"}}, status=429, **wishes[form])

    clock, retries = HastyClock(), {"rounds": 2, "longest_wait_s": 20}
    given: Json = {"gateway": {"clock": clock}, "retries": retries}
    (got,), _ = exchange(behave, "chat/completions", chat(), **given)
    assert got.status == 200
    assert 5 < max(clock.waits) <= 8


def test_a_long_retry_after_is_passed_on() -> None:
    """A wish longer than the gateway's patience is the client's to keep."""
    busy = refusing(429, {"error": {"message": "wait"}}, retry_after="30")
    (got,), asked = exchange(busy, "chat/completions", chat(), **FAST)
    assert (got.status, got.headers["retry-after"], len(asked)) == (429, "30", 1)
    assert got.json()["error"]["code"] == "rate_limit_exceeded"


@pytest.mark.parametrize("status", [400, 422])
def test_a_request_that_is_wrong_is_asked_once(status: int) -> None:
    """A refusal of the request itself is not repeated, and keeps its status."""
    strict = refusing(status, {"error": {"message": "bad field"}})
    got, asked = run(exchanged_with_two(strict, say_hello, "chat/completions", chat()))
    assert (got.status, asked) == (status, (1, 0))
    assert "bad field" in got.json()["error"]["message"]


@pytest.mark.parametrize("where", ["status", "answer", "stream"])
def test_credentials_of_the_gateway_never_reach_a_client(
    monkeypatch: pytest.MonkeyPatch, where: str
) -> None:
    """A provider that quotes the gateway's secret in its error does not give it away."""
    monkeypatch.setenv("TEST_PROVIDER_SECRET", "sk-very-secret-value")

    async def behave(received: Received, wire: Wire) -> None:
        key = received.headers["authorization"].removeprefix("Bearer ")
        error = {"error": {"message": f"Incorrect API key: {key}"}}
        if where == "stream":
            await wire.stream([*chat_chunks(["Hel"], finish=None), unnamed(error)])
        else:
            await wire.whole(error, status=401 if where == "status" else 200)

    body, secret = chat(stream=where == "stream"), {"secret": "env:TEST_PROVIDER_SECRET"}
    (got,), _ = exchange(behave, "chat/completions", body, provider=secret, **FAST)
    assert got.status == (200 if where == "stream" else 502)
    assert b"sk-very-secret-value" not in got.body
    assert b"[secret]" in got.body


@pytest.mark.parametrize(("stream", "parts"), [(False, 0), (True, 0), (True, 1)])
def test_a_client_that_leaves_frees_the_upstream(stream: bool, parts: int) -> None:
    """When the client is gone, also before its answer begins, the upstream's connection closes."""

    async def work() -> None:
        leaves, freed = asyncio.Event(), asyncio.Event()

        async def behave(_: Received, wire: Wire) -> None:
            if not parts:
                leaves.set()
            if stream:
                await wire.head()
                for event in chat_chunks(["a", "b", "c"], finish=None):
                    await wire.chunk(event)
            await wire.client_left()
            freed.set()

        async with model_server(behave) as server:
            app, body = open_test_gateway(one_server(server.url)), chat(stream=stream)
            given: Json = {"left": leaves, "leave_after": parts or None}
            await ask(app, "/llm/v1/chat/completions", body, **given)
            await asyncio.wait_for(freed.wait(), 30)

    run(work())


def test_hedging_hangs_up_on_the_slow_target() -> None:
    """A second target is asked when the first is slow; its answer counts, the first is let go."""
    left = asyncio.Event()

    async def slow(_: Received, wire: Wire) -> None:
        await wire.head()
        await wire.client_left()
        left.set()

    async def work() -> Got:
        async with model_server(slow) as first, model_server(say_hello) as second:
            config = two_servers(first.url, second.url)
            config["models"]["m"] |= {"hedge_after_s": 0.1, "timeouts": {"first_token_s": 60}}
            app = open_test_gateway(config)
            got = await ask(app, "/llm/v1/chat/completions", chat(stream=True))
            await asyncio.wait_for(left.wait(), 30)
            return got

    got = run(work())
    assert words_of(got) == "Hello"
    assert got.headers["x-tondo-model"] == "good/good-model"


@pytest.mark.sampled
@pytest.mark.parametrize("trusted", [False, True])
def test_only_a_server_that_proves_its_name_is_asked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trusted: bool
) -> None:
    """A certificate that nobody vouches for ends the call before anything is sent."""
    context = certified(tmp_path)
    if trusted:
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))

    async def work() -> tuple[list[Got], int]:
        async with model_server(say_hello, context) as server:
            app = open_test_gateway(one_server(server.url, **FAST))
            bodies = [chat(), chat(stream=True), chat()]
            got = [await ask(app, "/llm/v1/chat/completions", body) for body in bodies]
            return got, len(server.requests)

    got, asked = run(work())
    assert [each.status for each in got] == [200 if trusted else 502] * 3
    assert asked == (3 if trusted else 0)
    assert trusted or "no connection" in got[0].json()["error"]["message"]


def test_connections_are_used_again() -> None:
    """A hundred calls in a row take one connection; one that the server closed is not used."""
    writers: set[int] = set()

    async def behave(received: Received, wire: Wire) -> None:
        writers.add(id(wire.writer))
        close = {"connection": "close"} if len(writers) > 1 else {}
        await wire.whole(chat_completion("x" * 100_000), **close)

    got, asked = exchange(behave, "chat/completions", *[chat()] * 100)
    assert {each.status for each in got} == {200}
    assert (len(asked), len(writers)) == (100, 1)


def test_connections_of_a_burst_are_let_go(monkeypatch: pytest.MonkeyPatch) -> None:
    """Thirty at once take thirty connections; when one at a time is enough, one is left."""
    monkeypatch.setattr("tondo.genai_gateway.upstreams.connection._IDLE_S", 0.2)
    writers: set[asyncio.StreamWriter] = set()
    together = asyncio.Event()

    async def behave(_: Received, wire: Wire) -> None:
        writers.add(wire.writer)
        if len(writers) == 30:
            together.set()
        await together.wait()
        await wire.whole(chat_completion())

    async def work() -> None:
        async with model_server(behave) as server:
            app = open_test_gateway(one_server(server.url))
            path = "/v1/chat/completions"
            await asyncio.gather(*(ask(app, path, chat()) for _ in range(30)))
            async with asyncio.timeout(60):
                while sum(not writer.is_closing() for writer in writers) > 1:
                    assert (await ask(app, path, chat())).status == 200

    run(work())


def test_what_a_provider_says_of_its_limits_arrives() -> None:
    """When to come back, and how much is left: in errors and in answers, and nothing against it."""
    limits = {"x_ratelimit_remaining_requests": "0", "x_ratelimit_reset_tokens": "6m0s"}
    retry = {"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "7s"}
    spent = {"code": 429, "message": "slow", "status": "RESOURCE_EXHAUSTED", "details": [retry]}
    answers: list[Any] = [chat_completion(), {"error": spent}, {"error": {**spent, "details": []}}]

    async def behave(_: Received, wire: Wire) -> None:
        answer = answers.pop(0)
        await wire.whole(answer, 429 if "error" in answer else 200, **limits)

    retries, bodies = {"rounds": 1, "longest_wait_s": 1}, [chat()] * 3
    (fine, later, never), _ = exchange(behave, "chat/completions", *bodies, retries=retries)
    for got in (fine, later, never):
        assert got.headers["x-ratelimit-remaining-requests"] == "0"
        assert got.headers["x-ratelimit-reset-tokens"] == "6m0s"
    assert later.headers["retry-after"] == "7"
    assert "x-should-retry" not in later.headers
    assert never.headers["x-should-retry"] == "false"
