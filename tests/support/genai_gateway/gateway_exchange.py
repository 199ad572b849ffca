"""Requests to a gateway before one model server."""

from __future__ import annotations

import ssl
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.support.genai_gateway.gateway_world import (
    Answering,
    Got,
    Received,
    Wire,
    ask,
    chat,
    chat_completion,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import two_servers
from tondo.genai_gateway.clock import SECOND, SystemClock
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.records.record import ExchangeRecord, Recorder

VERSION = {"anthropic-version": "2023-06-01"}
PATHS = {"openai": "chat/completions", "anthropic": "messages", "openai-responses": "responses"}
"""Where clients of each schema ask."""


def asking(path: str, **more: Any) -> Json:
    """A small request for a path."""
    bodies: dict[str, Json] = {
        "completions": {"model": "m", "prompt": "Hi"},
        "responses": {"model": "m", "input": "Hi"},
        "embeddings": {"model": "m", "input": ["one", "two"]},
    }
    return bodies.get(path, chat(max_tokens=9)) | more


def said(schema: str, text: str = "Hello", reason: str = "") -> Json:
    """A whole answer in a schema, which ended for this reason."""
    end = {"status": "incomplete", "incomplete_details": {"reason": reason}} if reason else {}
    content = [{"type": "text", "text": text}]
    message = {"type": "message", "content": [{"type": "output_text", "text": text}]}
    parts, finish = {"parts": [{"text": text}]}, {"finishReason": reason or "STOP"}
    answers: dict[str, Json] = {
        "openai": chat_completion(text, finish=reason or "stop"),
        "anthropic": {"id": "1", "content": content, "stop_reason": reason or "end_turn"},
        "gemini": {"candidates": [{"content": parts, **finish}]},
        "openai-responses": {"id": "1", "output": [message], **end},
        "converse": {
            "output": {"message": {"content": [{"text": text}]}},
            "stopReason": reason or "end_turn",
        },
    }
    return {"model": "m", **answers[schema]}


def echo(*steps: Json) -> Json:
    """The configuration of a gateway whose model repeats what it is asked, under these steps."""
    target = {"provider": "echo", "model": "echo"}
    return {
        "providers": {"echo": {"schema": "echo"}},
        "models": {"m": {"targets": [target], "policy": "p" if steps else "none"}},
        "policies": {"p": {"steps": list(steps)}} if steps else {},
    }


def answers(
    config: Json,
    *bodies: Any,
    path: str = "chat/completions",
    headers: dict[str, str] | None = None,
    **gateway: Any,
) -> list[Got]:
    """What a gateway of this configuration answers to each body."""

    async def work() -> list[Got]:
        app = open_test_gateway(config, **gateway)
        return [await ask(app, f"/llm/v1/{path}", body, headers=headers) for body in bodies]

    return run(work())


async def silent(_: Received, wire: Wire) -> None:
    """Takes the request, and never answers."""
    await wire.client_left()


async def hang_up(_: Received, wire: Wire) -> None:
    """Resets the connection without a word."""
    wire.reset()


def refusing(status: int, body: Any = b"", **headers: str) -> Answering:
    """A server that answers every request with this status."""

    async def behave(_: Received, wire: Wire) -> None:
        await wire.whole(body, status=status, **headers)

    return behave


def answering(answer: Any) -> Answering:
    """A server that behaves as a function says, streams a list of events, or sends an answer."""
    if callable(answer):
        behave: Answering = answer
        return behave

    async def say(_: Received, wire: Wire) -> None:
        is_stream = isinstance(answer, list) and all(isinstance(e, bytes) for e in answer)
        await (wire.stream(answer) if is_stream else wire.whole(answer))

    return say


async def exchanged(
    answer: Any,
    path: str,
    *bodies: Json,
    schema: str = "openai",
    headers: dict[str, str] | None = None,
    config: Json | None = None,
    provider: Json | None = None,
    below: str = "",
    gateway: Json | None = None,
    asking: Json | None = None,
    **route: Any,
) -> tuple[list[Got], list[Received]]:
    """What a client got for each body, and what the server of this schema received.

    ``config`` replaces parts of the configuration, and ``provider`` parts of that of the server,
    whose API is ``below`` its address. ``gateway`` and ``asking`` have more arguments of
    ``open_test_gateway`` and ``ask``, and ``route`` has settings of the model.
    """
    async with model_server(answering(answer)) as server:
        settings = one_server(server.url + below, schema, **route) | (config or {})
        settings["providers"]["server"] |= provider or {}
        app = open_test_gateway(settings, **(gateway or {}))
        given: Json = {"headers": VERSION | (headers or {}), **(asking or {})}
        got = [await ask(app, f"/llm/v1/{path}", body, **given) for body in bodies]
        await app.close()
        return got, server.requests


def exchange(
    answer: Any, path: str, *bodies: Json, **more: Any
) -> tuple[list[Got], list[Received]]:
    """The same, where no event loop runs."""
    return run(exchanged(answer, path, *bodies, **more))


async def exchanged_with_two(
    first: Any,
    second: Any,
    path: str,
    body: Json,
    config: Json | None = None,
    gateway: Json | None = None,
    **route: Any,
) -> tuple[Got, tuple[int, int]]:
    """What a client got where a second server can take over, and how often each was asked."""
    async with model_server(answering(first)) as one, model_server(answering(second)) as other:
        settings = two_servers(one.url, other.url) | (config or {})
        settings["models"]["m"] |= route
        app = open_test_gateway(settings, **(gateway or {}))
        got = await ask(app, f"/llm/v1/{path}", body)
        await app.close()
        return got, (len(one.requests), len(other.requests))


class Kept(Recorder):
    """Keeps the records of a gateway."""

    def __init__(self) -> None:
        self.records: list[ExchangeRecord] = []

    def record(self, record: ExchangeRecord) -> None:
        """Keeps one."""
        self.records.append(record)


class MemoryMeters(list[tuple[str, float, Mapping[str, str]]]):
    """Metrics in memory: the name, the amount or value, and the labels of each."""

    def count(self, name: str, amount: float, labels: Mapping[str, str]) -> None:
        """Keeps one."""
        self.append((name, amount, labels))

    observe = count

    def total(self, name: str, **labels: str) -> float:
        """The sum over all other labels."""
        return sum(n for which, n, have in self if which == name and labels.items() <= have.items())


class HastyClock(SystemClock):
    """Notes for how long the gateway would wait, and wakes it up at once."""

    def __init__(self) -> None:
        self.waits: list[float] = []

    async def wait(self, seconds: float) -> None:
        """Waits a hundredth of a second at most."""
        self.waits.append(seconds)
        await super().wait(min(seconds, 0.01))


class StoppedClock(SystemClock):
    """Keeps a minute from ending while a test counts its requests."""

    def now(self) -> int:
        """Always the same moment."""
        return 1_700_000_000 * SECOND


def certified(folder: Path) -> ssl.SSLContext:
    """A server's side of TLS, with a new certificate for loopback, which is ``cert.pem``."""
    key, certificate = folder / "key.pem", folder / "cert.pem"
    subject = ["-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1"]
    files = ["-keyout", str(key), "-out", str(certificate)]
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-nodes", "-days", "2"]
    command += ["-pkeyopt", "ec_paramgen_curve:prime256v1"]
    subprocess.run([*command, *files, *subject], check=True, capture_output=True)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    return context
