"""Every exchange is settled once, wherever it ends, and under nobody else's id."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.gateway_exchange import (
    Kept,
    StoppedClock,
    asking,
    exchange,
    exchanged,
    exchanged_with_two,
    silent,
)
from tests.support.genai_gateway.gateway_world import (
    KEY,
    Got,
    Received,
    Wire,
    ask,
    chat,
    chat_chunks,
    chat_completion,
    message_events,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import speak_anthropic
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.keys import Caller, Limits
from tondo.genai_gateway.money.allowance import Allowance
from tondo.genai_gateway.money.layer import charge_id
from tondo.genai_gateway.money.ledger import Ledger, Meter
from tondo.genai_gateway.money.sql import LEASE_DURATION
from tondo.genai_gateway.money.sqlite import SqliteLedger

LIMITS = Limits(usd_per_month=1)
CALLERS = {KEY: Caller("k", "p", limits=LIMITS)}
WORDS = 6
PATHS = ("chat/completions", "messages", "completions", "responses")
LONG: dict[str, Json] = {
    "chat/completions": chat("x" * 4_000, max_tokens=9),
    "embeddings": {"model": "m", "input": "x" * 4_000},
}
"""A request of a thousand tokens for each path."""


async def settled(ledger: Ledger, account: str) -> int:
    """What is booked on an account, in nano-dollars; nothing may be held any more."""
    (balance,) = [b for b in await ledger.balances() if b.account == account]
    assert balance.held == 0
    return balance.settled


PRICES: Json = {"prices": {"server": {"input_usd_per_million": 1, "output_usd_per_million": 1}}}
"""A dollar for a million tokens: a thousand nano-dollars each."""


def charged(
    answer: Any, path: str, *bodies: Json, config: Json | None = None, **more: Any
) -> tuple[list[Got], int, int]:
    """What a client got, how often the server was asked, and what is booked on the client's key."""

    async def work() -> tuple[list[Got], int, int]:
        ledger = SqliteLedger(SystemClock())
        given = {"callers": CALLERS, "ledger": ledger}
        settings = PRICES | (config or {})
        got, asked = await exchanged(answer, path, *bodies, config=settings, gateway=given, **more)
        return got, len(asked), await settled(ledger, "key k")

    return run(work())


@pytest.mark.parametrize("path", PATHS)
def test_leaving_at_any_moment_settles(path: str) -> None:
    """Who hangs up after any part of a stream has paid for something, and nothing stays held."""
    events, body = chat_chunks([f"w{n} " for n in range(WORDS)]), asking(path, stream=True)
    for parts in range(WORDS + 3):
        _, _, booked = charged(events, path, body, asking={"leave_after": parts})
        assert 0 < booked < 100_000, parts


@pytest.mark.parametrize("told", [0, 1, 3])
def test_words_that_were_read_are_paid_for(told: int) -> None:
    """Claude's streams begin with a number of output tokens that says nothing of what follows:
    where one ends before its usage, the words count all the same.
    """
    events = message_events(["word " * 800], stop=None)
    events[0] = events[0].replace(b'"output_tokens":1}', b'"output_tokens":%d}' % told)
    body = chat(stream=True, max_tokens=2_000)
    _, _, booked = charged(events, "messages", body, schema="anthropic")
    assert 1_000_000 <= booked < 1_100_000


def test_a_long_document_is_paid_for_in_full() -> None:
    """A provider's count holds, though nobody could tell before how long the document is; with it
    the budget is used up, and the next request is refused.
    """
    source = {"type": "base64", "media_type": "application/pdf", "data": "A" * 400_000}
    turn = {"role": "user", "content": [{"type": "document", "source": source}]}
    usage = {"prompt_tokens": 999_000, "completion_tokens": 1_000}
    bodies = [chat(messages=[turn], max_tokens=9)] * 3
    got, _, booked = charged(chat_completion("short", usage=usage), "messages", *bodies)
    assert ([each.status for each in got], booked) == ([200, 429, 429], 10**9)


def test_the_id_of_another_key_pays_nothing_back() -> None:
    """A request that died with its replica stays paid, though a stranger uses its id again."""
    one, other = (Caller(name, "p", limits=LIMITS) for name in ("one", "other"))

    async def work() -> int:
        clock = ManualClock()
        ledger = SqliteLedger(clock)
        dead = Allowance(ledger, "dead", clock)
        await dead.reserve(charge_id(one, "same"), {Meter("key one", "usd", 500): 500})
        await dead.flush()
        clock.advance(LEASE_DURATION / 1e6 + 1)
        given: Json = {"callers": {KEY: other}, "ledger": ledger}
        more: Json = {"headers": {"x-request-id": "same"}, "config": PRICES, "gateway": given}
        path, body = "chat/completions", chat(stream=True)
        (got,), _ = await exchanged(chat_chunks(["Hello"]), path, body, **more)
        assert got.status == 200
        return await settled(ledger, "key one")

    assert run(work()) == 500


@pytest.mark.parametrize(
    ("path", "body", "tokens"),
    [
        ("embeddings", {"model": "m", "input": "Hello"}, 5),
        ("chat/completions", chat(max_tokens=700), 700),
        ("chat/completions", chat(max_tokens=700, n=3), 2_100),
    ],
)
def test_leaving_while_the_model_works_costs_the_reservation(
    path: str, body: Json, tokens: int
) -> None:
    """Nobody knows how far it got: whatever was asked for is paid for, each of the answers."""
    left = asyncio.Event()

    async def behave(_: Received, wire: Wire) -> None:
        left.set()
        await wire.client_left()

    _, _, booked = charged(behave, path, body, asking={"left": left})
    assert tokens * 1_000 <= booked < tokens * 1_000 + 100_000


@pytest.mark.parametrize(
    ("path", "body"),
    [*LONG.items(), ("chat/completions", LONG["chat/completions"] | {"stream": True})],
)
def test_who_takes_too_long_has_read_the_request(path: str, body: Json) -> None:
    """A provider may bill what it was sent, though its answer came too late; the record says that
    this is an estimate. Who was never reached is owed nothing.
    """
    kept = Kept()

    async def booked(url: str, **timeouts: float) -> int:
        ledger = SqliteLedger(SystemClock())
        config = one_server(url, timeouts=timeouts, retries={"rounds": 1}) | PRICES
        app = open_test_gateway(config, callers=CALLERS, ledger=ledger, recorders=[kept])
        got = await ask(app, f"/llm/v1/{path}", body)
        assert got.status in (502, 504), got.body
        await app.close()
        return await settled(ledger, "key k")

    async def work() -> tuple[int, int]:
        async with model_server(silent) as server:
            slow = await booked(server.url, total_s=0.3, first_token_s=0.2)
            return slow, await booked("http://127.0.0.1:1")

    slow, refused = run(work())
    assert 1_000_000 <= slow < 1_020_000
    assert refused == 0
    late, unreached = kept.records
    assert (late.estimated, unreached.estimated) == (True, False)
    assert late.cost_nano_usd == slow
    assert (late.outcome, late.served) == ("failed", "server/upstream-model")


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("tokens", [-500_000, 10**25, "many", None])
def test_nonsense_about_usage_is_not_believed(tokens: Any, stream: bool) -> None:
    """No server gives money back, and none makes an answer fail by what it says of its length."""
    said = json.dumps({"prompt_tokens": tokens, "completion_tokens": tokens}).encode()
    whole = orjson.dumps(chat_completion("x" * 400, usage="SAID")).replace(b'"SAID"', said)
    *events, _, done = chat_chunks(["x" * 400])
    streamed = [*events, b'data: {"choices": [], "usage": %s}\n\n' % said, done]
    body = chat(stream=stream)
    (got,), _, booked = charged(streamed if stream else whole, "chat/completions", body)
    assert got.status == 200
    assert b"error" not in got.body
    assert 100_000 <= booked < 110_000


def test_an_answer_that_is_refused_is_paid_for() -> None:
    """Its provider wants the money, whatever a guardrail says about the words."""
    step = {"step": "secrets", "action": "refuse", "on": ["output"]}
    policies = {"policies": {"p": {"steps": [step]}}}
    answer = chat_completion("AKIAIOSFODNN7EXAMPLE")
    (got,), _, booked = charged(answer, "chat/completions", chat(), config=policies, policy="p")
    assert (got.status, booked) == (400, 10_000)


@pytest.mark.parametrize(
    ("projects", "status"),
    [
        ({"*": {"requests_per_minute": 1}}, 429),
        ({"*": {"requests_per_minute": 1}, "p": {"requests_per_minute": 2}}, 200),
        ({"other": {"requests_per_minute": 1}}, 200),
    ],
)
def test_a_project_has_the_usual_limits_or_its_own(projects: Json, status: int) -> None:
    """An entry for it replaces that for all."""
    given = {"callers": {KEY: Caller("k", "p")}, "clock": StoppedClock()}
    more: Json = {"config": PRICES | {"projects": projects}, "gateway": given}
    got, _ = exchange(chat_completion("yes"), "chat/completions", chat(), chat(), **more)
    assert [each.status for each in got] == [200, status]


def test_counting_tokens_is_a_request() -> None:
    """It costs nothing, and a provider is asked all the same: a key's requests a minute hold."""
    limits = Limits(requests_per_minute=1, usd_per_month=1e-9)
    given = {"callers": {KEY: Caller("k", "p", limits=limits)}, "clock": StoppedClock()}
    path, server = "messages/count_tokens", speak_anthropic
    got, _ = exchange(server, path, chat(), chat(), schema="anthropic", gateway=given)
    assert [each.status for each in got] == [200, 429]


async def cut(_: Received, wire: Wire) -> None:
    """Breaks off after the first byte of its answer."""
    await wire.send(b"HTTP/1.1 200 X\r\ncontent-type: application/json\r\n")
    await wire.send(b"content-length: 5000\r\n\r\n{")
    wire.reset()


@pytest.mark.parametrize(
    ("answer", "tokens"),
    [
        (chat_completion(choices=[]), 10),
        (chat_completion(choices=[{"index": 0, "finish_reason": "stop"}]), 10),
        (chat_completion(choices=[], usage=None), 1_000),
        ([1, 2], 1_000),
        (cut, 1_000),
    ],
)
def test_an_answer_that_nobody_can_read_is_paid_for_once(answer: Any, tokens: int) -> None:
    """The provider has done its work: another try would be billed again."""
    path = "chat/completions"
    (got,), asked, booked = charged(answer, path, LONG[path])
    assert (got.status, asked) == (502, 1)
    assert tokens * 1_000 <= booked <= tokens * 1_020


@pytest.mark.parametrize("route", [{}, {"hedge_after_s": 0.1}])
@pytest.mark.parametrize(("path", "body"), LONG.items())
def test_late_answers_are_charged_too(path: str, body: Json, route: Json) -> None:
    """Both have read the request, and both may bill for it."""
    answer = chat_completion(data=[{"index": 0, "embedding": [1.0]}])
    price = PRICES["prices"]["server"]

    async def work() -> int:
        ledger = SqliteLedger(SystemClock())
        more: Json = {"config": {"prices": {"server": price, "good": price}}}
        more |= {"gateway": {"callers": CALLERS, "ledger": ledger}, "timeouts": {"total_s": 0.6}}
        more |= route
        got, _ = await exchanged_with_two(silent, answer, path, body, **more)
        assert got.status == 200, got.body
        return await settled(ledger, "key k")

    assert 1_010_000 <= run(work(), steady=True) <= 1_030_000


@pytest.mark.parametrize(("most", "tokens"), [(0, 1_000), (9, 9), (None, 1_000)])
def test_output_without_a_count_is_estimated(most: int | None, tokens: int) -> None:
    """By its length, up to the limit; a limit of zero is none, whatever the server made of it."""
    answer = chat_completion("word" * 1_000, usage=None)
    _, _, booked = charged(answer, "chat/completions", chat(max_tokens=most))
    assert tokens * 1_000 <= booked <= (tokens + 10) * 1_000
