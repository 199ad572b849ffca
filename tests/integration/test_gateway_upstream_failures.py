"""Every way an upstream can fail, with a real server that fails so: no truncated success."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from itertools import product
from typing import Any

import pytest
import uvloop

from tests.support.genai_gateway.gateway_exchange import (
    answers,
    asking,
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
    chat,
    chat_chunks,
    chat_completion,
    one_server,
    run,
)
from tests.support.training.model_doubles import FAST, IMPATIENT, speak_openai, words_of


async def reset_after_head(_: Received, wire: Wire) -> None:
    """Hangs up after the head."""
    await wire.head(kind="application/json")
    wire.reset()


async def slow_first_token(_: Received, wire: Wire) -> None:
    """Sends a head and then nothing."""
    await wire.head()
    await wire.client_left()


async def redirect(received: Received, wire: Wire) -> None:
    """Sends the gateway to another address, which it must not ask."""
    assert received.path != "/elsewhere"
    await wire.whole(b"", status=302, location=f"http://{received.headers['host']}/elsewhere")


ALWAYS: dict[str, Any] = {
    "reset before the head": hang_up,
    "reset after the head": reset_after_head,
    "silence": silent,
    "a page of HTML": refusing(200, b"<html>oops</html>", kind="text/html"),
    "an error inside": {"error": {"message": "I am overloaded", "type": "overloaded_error"}},
    "500": refusing(500, {"error": {"message": "broken"}}),
    "503 without a body": refusing(503),
    "429 without a time": refusing(429, {"error": {"message": "slow down"}}),
    "a redirect": redirect,
}
ONLY_WHOLE: dict[str, Any] = {
    "half an object": b'{"choices": [',
    "another schema": {"choices": [{"message": "text"}]},
    "no choice": chat_completion(choices=[]),
}
ONLY_STREAMED: dict[str, Any] = {
    "silence after the head": slow_first_token,
    "an event without JSON": [b"data: {oops\n\n"],
    "no event": [],
    "the end mark alone": [b"data: [DONE]\n\n"],
    "an error event": [b'data: {"error": {"message": "no", "type": "server_error"}}\n\n'],
}


def each_failure(
    ask: Callable[[Any, str], Awaitable[Got]],
    paths: Sequence[str],
    stream: bool,
    *,
    steady: bool = False,
) -> list[tuple[str, str, Got]]:
    """Failure, path and answer, for all that can go wrong; at once, for many make one wait."""
    failures = ALWAYS | (ONLY_STREAMED if stream else ONLY_WHOLE)
    cases = list(product(failures, paths))

    async def work() -> list[Got]:
        return await asyncio.gather(*(ask(failures[what], path) for what, path in cases))

    return [(*case, got) for case, got in zip(cases, run(work(), steady=steady), strict=True)]


@pytest.mark.parametrize("stream", [False, True])
def test_another_target_answers(stream: bool) -> None:
    """Whatever goes wrong before the first token, the client gets the next target's answer."""

    async def through(failure: Any, path: str) -> Got:
        body = asking(path, stream=stream)
        got, _ = await exchanged_with_two(failure, speak_openai, path, body, **IMPATIENT)
        return got

    paths = ["chat/completions"] if stream else ["chat/completions", "embeddings"]
    for what, path, got in each_failure(through, paths, stream, steady=True):
        assert got.status == 200, (what, path, got.body)
        assert got.headers["x-tondo-model"] == "good/good-model"
        if path == "embeddings":
            assert [each["index"] for each in got.json()["data"]] == [0, 1]
        else:
            whole = None if stream else got.json()["choices"][0]["message"]["content"]
            assert (whole or words_of(got)) == "You said: Hi", what


@pytest.mark.parametrize("stream", [False, True])
def test_without_another_target_the_error_is_well_formed(stream: bool) -> None:
    """Where nobody else can answer, the client gets an error in its own surface's shape."""

    async def through(failure: Any, path: str) -> Got:
        body = asking(path, stream=stream)
        route = IMPATIENT if failure in (silent, slow_first_token) else FAST
        (got,), _ = await exchanged(failure, path, body, **route)
        return got

    paths = ["chat/completions", "messages", "responses", *(() if stream else ("embeddings",))]
    for what, path, got in each_failure(through, paths, stream):
        assert got.status in (429, 502, 503, 504, 529), (what, path)
        error = got.json()["error"]
        assert "upstream" in error["message"], (what, path)
        assert error["type"]
        assert ("type" in got.json()) == (path == "messages")


@pytest.mark.parametrize("how", ["reset", "end", "stall", "malformed", "error"])
def test_a_stream_that_breaks_ends_in_an_error(how: str) -> None:
    """After the first token a failure is an error event, never a truncated success."""

    async def behave(_: Received, wire: Wire) -> None:
        await wire.head()
        for event in chat_chunks(["Hel", "lo"], finish=None):
            await wire.chunk(event)
        if how == "reset":
            wire.reset()
        elif how == "end":
            await wire.chunk(b"")
        elif how == "stall":
            await wire.client_left()
        elif how == "malformed":
            await wire.chunk(b"data: }\n\n")
        else:
            await wire.chunk(b'data: {"error": {"message": "died"}}\n\n')

    paths = ("chat/completions", "messages", "responses", "completions")
    route = IMPATIENT if how == "stall" else FAST

    async def work() -> list[tuple[list[Got], list[Received]]]:
        bodies = {path: asking(path, stream=True) for path in paths}
        asked = (exchanged(behave, path, body, **route) for path, body in bodies.items())
        return await asyncio.gather(*asked)

    for path, ((got,), _) in zip(paths, run(work(), steady=how == "stall"), strict=True):
        assert got.status == 200
        assert b"Hel" in got.body
        name, last = got.events()[-1]
        assert "error" in last, path
        assert name == {"messages": "error", "responses": "error"}.get(path, "")
        for mark in (b"[DONE]", b"message_stop", b"response.completed", b'"finish_reason":"stop"'):
            assert mark not in got.body


@pytest.mark.parametrize("host", ["127.0.0.1", "unknown.example.com"])
def test_nobody_listens(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A refused connection and an unknown host are errors of the upstream, told as such."""

    async def unknown(*_: Any, **__: Any) -> None:
        raise socket.gaierror("unknown")

    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        if host != "127.0.0.1":
            monkeypatch.setattr(uvloop.Loop, "getaddrinfo", unknown)
        (got,) = answers(one_server(f"http://{host}:{port}", **FAST), chat())
    assert (got.status, got.json()["error"]["code"]) == (502, "upstream_error")
