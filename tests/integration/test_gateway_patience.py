"""Retries that were promised are made, and a silent provider is told from a dead one."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import (
    PATHS,
    VERSION,
    HastyClock,
    asking,
    exchange,
    exchanged,
    exchanged_with_two,
    hang_up,
    refusing,
    silent,
)
from tests.support.genai_gateway.gateway_world import (
    Got,
    Received,
    Wire,
    ask,
    chat,
    chat_chunks,
    message_events,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import words_of
from tondo.genai_gateway.upstreams import dispatch

BUSY = {"error": {"message": "busy"}}


def test_every_promised_attempt_is_made() -> None:
    """Timers of the real loop fire up to a millisecond early: no attempt is lost to that."""
    retries = {"rounds": 3, "backoff_s": 0.002}
    got, asked = exchange(refusing(503, BUSY), "chat/completions", *[chat()] * 96, retries=retries)
    assert len(asked) == 3 * 96
    assert {each.status for each in got} == {503}


def test_each_target_gets_its_attempts() -> None:
    """A target that rests while another one is ready is called all the same, later."""
    busy, slower = refusing(503, BUSY), refusing(503, BUSY, retry_after="0.05")
    retries = {"rounds": 3, "backoff_s": 0.001}
    _, asked = run(exchanged_with_two(busy, slower, "chat/completions", chat(), retries=retries))
    assert asked == (3, 3)


@pytest.mark.parametrize("wish", [{}, {"retry_after": "3"}])
def test_nobody_waits_after_the_last_attempt(wish: dict[str, str]) -> None:
    """The error comes at once, whatever rest the provider asks for."""
    clock, busy = HastyClock(), refusing(503, BUSY, **wish)
    retries = {"rounds": 1, "backoff_s": 3}
    exchange(busy, "chat/completions", chat(), gateway={"clock": clock}, retries=retries)
    assert max(clock.waits, default=0) <= 1, "what runs in the background waits for a second"


PING = b'event: ping\ndata: {"type": "ping"}\n\n'
CREATED = b'data: {"type": "response.created", "response": {"id": "r", "model": "m"}}\n\n'
PROGRESS = b'data: {"type": "response.in_progress", "response": {"id": "r"}}\n\n'
END = (
    b'data: {"type": "response.output_text.delta", "delta": "Hello"}\n\n'
    b'data: {"type": "response.completed", "response": {"status": "completed"}}\n\n'
)
SIGNS: dict[str, tuple[str, list[bytes], list[bytes]]] = {
    "pings": ("anthropic", [PING], message_events(["Hello"])),
    "progress": ("openai-responses", [CREATED, PROGRESS], [END]),
    "comments": ("openai", [b": processing\n\n"], chat_chunks(["Hello"])),
}


def test_a_model_that_thinks_is_not_dead() -> None:
    """Whatever a provider sends is a sign of life: it is asked once, and its answer arrives."""
    timeouts = {"first_token_s": 0.5, "between_tokens_s": 0.5}

    async def thinking(sign: str) -> tuple[list[Got], list[Received]]:
        schema, signs, events = SIGNS[sign]

        async def behave(_: Received, wire: Wire) -> None:
            await wire.head()
            for n in range(15):
                await wire.chunk(signs[min(n, len(signs) - 1)])
                await asyncio.sleep(0.05)
            for event in events:
                await wire.chunk(event)
            await wire.chunk(b"")

        body = chat(stream=True)
        return await exchanged(behave, "chat/completions", body, schema=schema, timeouts=timeouts)

    async def work() -> list[tuple[list[Got], list[Received]]]:
        return await asyncio.gather(*map(thinking, SIGNS))

    for sign, ((got,), asked) in zip(SIGNS, run(work(), steady=True), strict=True):
        assert (got.status, len(asked)) == (200, 1), sign
        assert got.headers["x-tondo-attempts"] == "1"
        assert words_of(got) == "Hello"


def test_clients_see_that_a_model_still_works() -> None:
    """Between two words a comment passes, so that no proxy takes the silence for an end."""

    async def behave(_: Received, wire: Wire) -> None:
        first, *rest = chat_chunks(["Hel", "lo"])
        await wire.head()
        for event in (first, rest[0], b": processing\n\n", b": processing\n\n", *rest[1:]):
            await wire.chunk(event)
            await asyncio.sleep(0.01)
        await wire.chunk(b"")

    (got,), _ = exchange(behave, "chat/completions", chat(stream=True))
    assert got.parts.count(b":\n\n") >= 2
    assert words_of(got) == "Hello"


@pytest.mark.parametrize("sign", SIGNS)
@pytest.mark.parametrize("ends", [True, False])
def test_clients_hear_of_a_model_that_thinks(
    sign: str, ends: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Long before its first token, so that no proxy hangs up; then no other target is asked."""
    monkeypatch.setattr(dispatch, "RELAY_AFTER_S", 0.05)
    schema, signs, events = SIGNS[sign]
    path, heard = PATHS[schema], asyncio.Event()

    async def behave(_: Received, wire: Wire) -> None:
        await wire.head()
        n = 0
        while not heard.is_set():
            await wire.chunk(signs[min(n, len(signs) - 1)])
            await asyncio.sleep(0.02)
            n += 1
        for event in events if ends else ():
            await wire.chunk(event)
        await wire.chunk(b"")

    async def work() -> tuple[int, Got]:
        async with model_server(behave) as server:
            app = open_test_gateway(one_server(server.url, schema))

            async def listening(scope: Any, receive: Any, send: Any) -> None:
                async def hear(message: Any) -> None:
                    heard.set()
                    await send(message)

                await app(scope, receive, hear)

            body = asking(path, stream=True)
            got = await asyncio.wait_for(ask(listening, f"/v1/{path}", body, headers=VERSION), 9)
            return len(server.requests), got

    asked, got = run(work())
    assert (asked, got.status) == (1, 200)
    assert (b"Hello" in got.body) == ends
    assert (b"upstream_error" in got.body or b"api_error" in got.body) != ends


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(
    ("behave", "status", "code", "times"),
    [(silent, 504, "upstream_timeout", 1), (hang_up, 502, "upstream_error", 3)],
)
def test_only_a_dead_target_is_asked_again(
    behave: Any, status: int, code: str, times: int, stream: bool
) -> None:
    """A silent one may still be working, and bills for every attempt."""
    timeouts = {"first_token_s": 0.3, "total_s": 0.5}
    retries, body = {"backoff_s": 0.001}, chat(stream=stream)
    work = exchanged(behave, "chat/completions", body, timeouts=timeouts, retries=retries)
    (got,), asked = run(work, steady=True)
    assert (got.status, len(asked)) == (status, times)
    assert got.json()["error"]["code"] == code
