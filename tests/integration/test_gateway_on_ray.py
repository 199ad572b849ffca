"""The gateway on Serve: over HTTP, with its ledger as an actor, through a killed replica."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

import httpx
import pytest

from tests.support.app.installation import assert_eventually, wait_until
from tests.support.genai_gateway.gateway_world import (
    KEY,
    Received,
    Wire,
    chat,
    chat_chunks,
    model_server,
)
from tondo.genai_gateway.assembly import GatewayParts, open_gateway
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.http import GatewayApp
from tondo.genai_gateway.keys import Caller, KeyAuthenticator, Limits, StaticKeyStore

NAMESPACE = "gateway-test"


def build(url: str, replica: str) -> GatewayApp:
    """A gateway in the replica's process."""
    from tondo.genai_gateway.on_ray import RayLedger, find_ledger

    clock = SystemClock()
    limited = Caller("limited", "p", limits=Limits(requests_per_minute=6))
    paying = {
        name: Caller(name, "p", limits=Limits(usd_per_month=1.0)) for name in ("paying", "patient")
    }
    config: Any = {
        "providers": {
            "server": {"schema": "openai", "base_url": url, "private": True},
            "echo": {"schema": "echo"},
        },
        "models": {
            "m": {"targets": [{"provider": "server", "model": "x"}]},
            "endless": {"targets": [{"provider": "server", "model": "endless"}]},
            "echo": {"targets": [{"provider": "echo", "model": "echo"}]},
        },
        "prices": {
            "echo": {"free": True},
            "server": {"input_usd_per_million": 1, "output_usd_per_million": 1},
        },
    }
    keys = StaticKeyStore({KEY: Caller("k", "p"), "limited": limited, **paying})
    parts = GatewayParts(replica, KeyAuthenticator(keys, clock), RayLedger(find_ledger(NAMESPACE)))
    return open_gateway(read_config(config), parts)


@dataclass(slots=True)
class SlowServer:
    """Streams a word every 50 ms: a hundred, and ``endless`` until it is told to ``finish``."""

    url: str = ""
    finish: threading.Event = field(default_factory=threading.Event)

    async def answer(self, received: Received, wire: Wire) -> None:
        """Streams numbered words."""
        start, word, _, *end = chat_chunks(["word ", "word "])
        endless = received.json()["model"] == "endless"
        await wire.head()
        await wire.chunk(start)
        for n in count():
            if self.finish.is_set() if endless else n == 100:
                break
            await wire.chunk(word.replace(b"word", b"w%d" % n))
            await asyncio.sleep(0.05)
        await wire.chunk(b"".join(end))
        await wire.chunk(b"")


@pytest.fixture(scope="module")
def upstream() -> Iterator[SlowServer]:
    """A slow model server in a thread."""
    started, stop, slow = threading.Event(), threading.Event(), SlowServer()

    async def main() -> None:
        async with model_server(slow.answer) as server:
            slow.url = server.url
            started.set()
            await asyncio.to_thread(stop.wait)

    thread = threading.Thread(target=lambda: asyncio.run(main()))
    thread.start()
    assert started.wait(10)
    try:
        yield slow
    finally:
        stop.set()
        thread.join(10)


@pytest.fixture(scope="module")
def url(
    serve_url: str, upstream: SlowServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    """The address of a gateway of two replicas, before a slow model server."""
    from tondo.genai_gateway.on_ray import start_ledger, stop_ledger, undeploy

    start_ledger(tmp_path_factory.mktemp("ledger") / "ledger.db", NAMESPACE)
    deploy(upstream)
    yield f"{serve_url}/llm/v1"
    undeploy()
    stop_ledger(NAMESPACE)


def deploy(upstream: SlowServer) -> None:
    """Deploys two replicas, or replaces them."""
    from tondo.genai_gateway import on_ray

    on_ray.deploy(partial(build, upstream.url), replicas=2, placed={"num_cpus": 0.1})


def replicas(state: str) -> dict[str, int]:
    """The ids and processes of the replicas that are in this state."""
    from tondo.genai_gateway.on_ray import DEPLOYMENT_NAME, application_status

    found = application_status()["deployments"][DEPLOYMENT_NAME]["replicas"]
    return {each["replica_id"]: each["pid"] for each in found if each["state"] == state}


def streaming(url: str, key: str, **more: Any) -> AbstractContextManager[httpx.Response]:
    """A streamed request over HTTP."""
    headers = {"authorization": f"Bearer {key}"}
    body = chat(stream=True, **more)
    return httpx.stream("POST", f"{url}/chat/completions", json=body, headers=headers, timeout=30)


def settled(key: str) -> int:
    """What a key has spent, in billionths of a dollar."""
    from tondo.genai_gateway import on_ray

    found = on_ray.fetch_balances(NAMESPACE)
    return sum(b.settled for b in found if b.account == f"key {key}" and b.unit == "usd")


def post(url: str, body: Any, key: str = KEY) -> httpx.Response:
    """One request over HTTP."""
    headers = {"authorization": f"Bearer {key}"}
    return httpx.post(f"{url}/chat/completions", json=body, headers=headers, timeout=30)


@pytest.mark.newest_ray
@pytest.mark.thorough
def test_requests_reach_the_gateway_through_serve(url: str) -> None:
    """Whole answers, streams and errors come through HAProxy as they are."""
    whole = post(url, chat("hello", model="echo"))
    assert whole.status_code == 200, whole.text
    assert whole.json()["choices"][0]["message"]["content"].endswith("You said: hello")
    stream = post(url, chat("hello", model="echo", stream=True))
    assert stream.text.endswith("data: [DONE]\n\n")
    assert stream.text.count("data: ") > 5
    assert post(url, chat(), "wrong").json()["error"]["code"] == "invalid_api_key"


@pytest.mark.thorough
def test_a_limit_holds_over_all_replicas(url: str) -> None:
    """Six requests a minute are six, though two replicas answer in turn."""
    if time.time() % 60 > 45:
        # Too near to the end of the minute: the next one would be counted too.
        wait_until(lambda: time.time() % 60 < 45, 20, "15 s of the minute are left")
    codes = [post(url, chat(model="echo"), "limited").status_code for _ in range(20)]
    assert codes.count(200) == 6
    assert set(codes) == {200, 429}


@pytest.mark.thorough
def test_a_stream_comes_word_by_word(url: str, upstream: SlowServer) -> None:
    """The first words are here while the model still writes."""
    upstream.finish.clear()
    with streaming(url, KEY, model="endless") as got:
        lines = got.iter_lines()
        assert all(any(f'"w{n} "' in line for line in lines) for n in range(5))
        upstream.finish.set()
        assert "data: [DONE]" in lines


@pytest.mark.thorough
def test_a_stream_survives_new_deployments(url: str, upstream: SlowServer) -> None:
    """Its replica ends it, and is paid for it, while new replicas answer all other requests."""
    upstream.finish.clear()
    first, spent = replicas("RUNNING"), settled("patient")
    with streaming(url, "patient", model="endless", max_tokens=9) as got:
        pieces = got.iter_bytes()
        said = next(pieces)
        deploy(upstream)
        second = replicas("RUNNING")
        assert len(second) == 2
        assert not first.keys() & second.keys()
        # An old replica that still streams keeps nobody from deploying again.
        deploy(upstream)
        assert not second.keys() & replicas("RUNNING").keys()
        assert first.keys() & replicas("STOPPING").keys()
        assert post(url, chat("hello", model="echo")).status_code == 200
        upstream.finish.set()
        said += b"".join(pieces)
    words = re.findall(rb'"content":"w(\d+) "', said)
    assert [int(word) for word in words] == list(range(len(words)))
    assert said.endswith(b"data: [DONE]\n\n")
    wait_until(lambda: not replicas("STOPPING"), 30, "no replica is stopping")
    assert settled("patient") == spent + 9_000


@pytest.mark.thorough
def test_the_gateway_can_be_removed_while_it_streams(url: str, upstream: SlowServer) -> None:
    """Nobody waits for an endless answer: the client sees that it broke off."""
    from tondo.genai_gateway.on_ray import undeploy

    upstream.finish.clear()
    said = b""
    with suppress(httpx.HTTPError), streaming(url, KEY, model="endless") as got:
        for piece in got.iter_bytes():
            if not said:
                undeploy(wait_s=0.5)
            said += piece
    assert b"w0 " in said
    assert b"[DONE]" not in said
    assert post(url, chat(model="echo")).status_code == 404
    deploy(upstream)
    assert post(url, chat(model="echo")).status_code == 200


@pytest.mark.thorough
def test_a_replica_killed_mid_stream_ends_the_stream_and_settles(
    url: str, upstream: SlowServer
) -> None:
    """The client sees that the stream broke off, and the ledger books the request by itself."""
    from tondo.genai_gateway.money.sql import LEASE_DURATION

    upstream.finish.clear()
    killed, said = False, b""
    with (
        suppress(httpx.HTTPError),
        streaming(url, "paying", model="endless", max_tokens=200) as got,
    ):
        for piece in got.iter_bytes():
            said += piece
            if not killed and said.count(b'"content":"w') >= 5:
                killed = True
                for process in replicas("RUNNING").values():
                    os.kill(process, signal.SIGKILL)
    upstream.finish.set()
    assert killed
    assert b"[DONE]" not in said
    assert b'"finish_reason":"stop"' not in said

    def booked() -> bool:
        # A grant lets the ledger look who is gone; other replicas ask for one now and then.
        with suppress(httpx.HTTPError):
            post(url, chat(model="echo"), "paying")
        return settled("paying") > 0

    assert_eventually(booked, LEASE_DURATION / 1e6 + 30, "the usage is booked")
    assert settled("paying") <= 10**9
