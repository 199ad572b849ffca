"""The cache: never across projects, values or wishes; streams replay as streams."""

from __future__ import annotations

from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.gateway_exchange import exchange
from tests.support.genai_gateway.gateway_world import (
    KEY,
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
from tests.support.training.model_doubles import words_of
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.keys import Caller

POLICY: Json = {"steps": [{"step": "pii"}]}
CALLERS = {KEY: Caller("a", "one"), "two": Caller("b", "two"), "same": Caller("c", "one")}


def asked(requests: list[tuple[Json, dict[str, str]]], **route: Any) -> tuple[list[Got], int]:
    """What a sequence of requests got, and how often the model was asked."""

    async def answer(received: Received, wire: Wire) -> None:
        body = received.json()
        words = f"{len(server.requests)}: {body['messages'][-1]['content']}"
        if body.get("stream"):
            await wire.stream(chat_chunks([words[:4], words[4:]]))
        else:
            await wire.whole(chat_completion(words))

    async def work() -> tuple[list[Got], int]:
        nonlocal server
        async with model_server(answer) as server:
            config = one_server(server.url, cache_s=60, **route)
            config["policies"] = {"pii": POLICY}
            app = open_test_gateway(config, callers=CALLERS)
            got = [
                await ask(app, "/v1/chat/completions", body, headers=headers)
                for body, headers in requests
            ]
            return got, len(server.requests)

    server: Any = None
    return run(work())


def said(got: Got) -> str:
    """The words of a whole answer."""
    text: str = got.json()["choices"][0]["message"]["content"]
    return text


def test_the_same_question_is_asked_once() -> None:
    """The second answer is the first one, and says that it comes from the cache."""
    got, count = asked([(chat("x"), {}), (chat("x"), {})])
    assert count == 1
    assert said(got[0]) == said(got[1])
    assert [g.headers["x-tondo-cache"] for g in got] == ["miss", "hit"]


def test_projects_never_share() -> None:
    """Another project's key gets an answer of its own; another key of the same project does not."""
    other = {"authorization": "Bearer two"}
    same = {"authorization": "Bearer same"}
    got, count = asked([(chat("x"), {}), (chat("x"), other), (chat("x"), same)])
    assert count == 2
    assert said(got[0]) != said(got[1])
    assert said(got[0]) == said(got[2])


SAME = (
    "What is the capital of France?",
    "what is the capital of France",
    "What's the capital of France?",
    "Hello, could you please tell me what is the capital of France? Thanks!",
    "  please,  what is the capital  of France. thank you very much",
    "Good morning! What is the capital of France, please?",
)
DIFFERENT = (
    ("delete user 42", "delete user 43"),
    ("is it allowed?", "is it not allowed?"),
    ("did the buyer sue the seller?", "did the seller sue the buyer?"),
    ("convert euros to dollars", "convert dollars to euros"),
    ("flights from Paris", "flights to Paris"),
    ("flights to Paris", "flights to London"),
    ("who is president?", "who was president?"),
    ("is aspirin safe?", "is aspirin safe for children?"),
    ("what may happen", "what May happen"),
    ("tell us about it", "tell US about it"),
    ("what is C", "what is C++"),
    ("what is 3.5", "what is 35"),
    ("it works!", "it works?"),
    ("translate 'please'", "translate"),
    ('translate "thanks"', "translate"),
    ("grade A", "grade"),
    ("sort:\n  b", "sort:\nb"),
    ("mail jane@example.com please", "mail john@example.com please"),
    ("call +49 30 901820", "call +49 30 901821"),
    ("please", "thanks"),
    ("translate to French: hello, thank you", "translate to French: hello"),
    ("say good night. Thanks", "say good night."),
    ("hello world", "world"),
    ("who sang please please", "who sang"),
    ("Please Please Me", "Me"),
    ("hi-res audio", "res audio"),
    ("It is hot", "IT is hot"),
)


def test_one_question_in_other_words() -> None:
    """By wording, greetings, politeness and marks do not ask anew; by words they do."""
    requests: list[tuple[Json, dict[str, str]]] = [(chat(text), {}) for text in SAME]
    got, count = asked(requests, cache_by="wording")
    assert count == 1
    assert {said(g) for g in got} == {said(got[0])}
    assert asked(requests)[1] == len(SAME)


@pytest.mark.parametrize(("one", "other"), DIFFERENT)
@pytest.mark.parametrize("policy", ["", "pii"])
@pytest.mark.parametrize("cache_by", ["words", "wording"])
def test_small_differences_count(one: str, other: str, policy: str, cache_by: str) -> None:
    """Numbers, names, negations, order, tense, case and code make another question."""
    got, count = asked([(chat(one), {}), (chat(other), {})], policy=policy, cache_by=cache_by)
    assert count == 2
    assert one in said(got[0])
    assert other in said(got[1])


def test_the_rest_of_a_conversation_counts_as_it_stands() -> None:
    """Only what users say may be reworded; instructions and the model's words may not."""
    user = {"role": "user", "content": "x"}
    one, other = (
        {"model": "m", "messages": [{"role": "system", "content": text}, user]}
        for text in ("Please be brief.", "be brief")
    )
    assert asked([(one, {}), (other, {})], cache_by="wording")[1] == 2


def test_streams_replay_as_streams() -> None:
    """An answer kept from a stream comes back as one, and to a client that wants it whole."""
    stream = chat("x", stream=True, stream_options={"include_usage": True})
    got, count = asked([(stream, {}), (stream, {}), (chat("x"), {})])
    assert count == 1
    assert words_of(got[0]) == words_of(got[1]) == said(got[2])
    assert got[1].body.endswith(b"data: [DONE]\n\n")
    assert b'"prompt_tokens":7' in got[1].body


def test_a_stream_is_not_given_less_than_there_is() -> None:
    """A call of a tool's own kind is kept for who wants it whole; a stream asks the model."""
    call = {"id": "c1", "type": "custom", "custom": {"name": "sql", "input": "select 1"}}

    async def answer(received: Received, wire: Wire) -> None:
        if received.json().get("stream"):
            await wire.stream(chat_chunks(["words"]))
        else:
            whole = chat_completion("")
            whole["choices"][0]["message"]["tool_calls"] = [call]
            await wire.whole(whole)

    bodies = [chat("x"), chat("x"), chat("x", stream=True)]
    got, _ = exchange(answer, "chat/completions", *bodies, cache_s=60)
    assert [g.headers["x-tondo-cache"] for g in got] == ["miss", "hit", "miss"]
    assert got[1].json()["choices"][0]["message"]["tool_calls"] == [call]


def test_cache_control_is_honoured() -> None:
    """``no-cache`` asks anew and keeps the answer, ``no-store`` neither reads nor keeps."""
    plain: dict[str, str] = {}
    anew, nothing = {"cache-control": "no-cache"}, {"cache-control": "no-store"}
    got, count = asked(
        [(chat("x"), plain), (chat("x"), anew), (chat("x"), plain), (chat("y"), nothing),
         (chat("y"), plain), (chat("x"), {"cache-control": "max-age=0"})]
    )  # fmt: skip
    assert said(got[2]) == said(got[1]) != said(got[0])
    assert count == 5


@pytest.mark.parametrize("stream", [False, True])
def test_a_refused_answer_is_not_kept(stream: bool) -> None:
    """What did not keep to its schema is asked anew; what did is kept as the model gave it."""
    answers = iter(["no JSON", '{"who":"ANONYMIZED_EMAIL_0"}'])

    async def answer(_: Received, wire: Wire) -> None:
        words = next(answers)
        await (wire.stream(chat_chunks([words])) if stream else wire.whole(chat_completion(words)))

    form = {"type": "json_schema", "json_schema": {"name": "a", "schema": {"type": "object"}}}
    body = chat("jane@example.com", response_format=form, stream=stream)
    policies = {"policies": {"p": POLICY | {"check_schema": True}}}
    more: Json = {"config": policies, "policy": "p", "cache_s": 60}
    (refused, *given), _ = exchange(answer, "chat/completions", body, body, body, **more)
    assert b"error" in refused.body
    assert [got.headers["x-tondo-cache"] for got in given] == ["miss", "hit"]
    assert all(b"jane@example.com" in got.body for got in given)


def test_entries_expire_and_make_room() -> None:
    """An answer lives as long as its route says; a full cache forgets what was not used."""
    from tondo.genai_gateway.caching.cache import CacheKey, MemoryCache
    from tondo.genai_gateway.conversation import Answer, Choice, Text

    clock = ManualClock()
    cache = MemoryCache(clock, most_bytes=4_000)
    answer = Answer("1", "m", 1, (Choice((Text("x" * 300),)),))
    keys = [CacheKey("p", str(n)) for n in range(20)]
    for key in keys:
        cache.put(key, answer, 60)
        cache.get(keys[0], 0)
    assert cache.get(keys[0], 0) == answer
    assert cache.get(keys[5], 0) is None
    assert cache._size_bytes <= 4_000
    cache.put(CacheKey("p", "big"), Answer("1", "m", 1, (Choice((Text("x" * 3_000),)),)), 60)
    assert cache.get(CacheKey("p", "big"), 0) is None
    clock.advance(61)
    assert cache.get(keys[0], 0) is None


@pytest.mark.parametrize("cache_by", ["words", "wording"])
def test_every_field_is_part_of_the_question(cache_by: str) -> None:
    """Requests that differ in any field have answers of their own, but who asks does not matter."""
    thoughts = [{"content": "Hm.", "role": "assistant", "annotations": [n]} for n in (1, 2)]
    turn = {"role": "user", "content": "Hi"}
    bodies = [
        chat(),
        chat(user="someone else"),
        chat(response_format={"type": "text", "odd": 1}),
        chat(temperature=0.5),
        chat(max_tokens=7),
        chat(seed=1),
        *(chat(messages=[turn, thought, turn]) for thought in thoughts),
    ]
    got, calls = asked([(body, {}) for body in bodies], cache_by=cache_by)
    assert [each.headers["x-tondo-cache"] for each in got] == ["miss", "hit", *["miss"] * 6]
    assert calls == 7


@pytest.mark.parametrize(
    ("fields", "streams", "kept"),
    [
        ({"citations": ["u"]}, (True, True), "miss"),
        ({"citations": ["u"]}, (False, True), "miss"),
        ({"citations": ["u"]}, (False, False), "hit"),
        ({"citations": []}, (True, True), "hit"),
        ({"service_tier": "x"}, (True, False), "hit"),
    ],
)
def test_a_replayed_answer_lacks_nothing(
    fields: Json, streams: tuple[bool, bool], kept: str
) -> None:
    """What has no place in the gateway's own events is asked for again, not left out."""

    async def answer(received: Received, wire: Wire) -> None:
        if not received.json().get("stream"):
            await wire.whole(chat_completion("Hello", **fields))
            return
        chunks = [orjson.loads(chunk[6:]) for chunk in chat_chunks(["Hello"], done=False)]
        await wire.stream([unnamed({**c, **fields}) for c in chunks])

    bodies = [chat(stream=stream) for stream in streams]
    got, _ = exchange(answer, "chat/completions", *bodies, cache_s=60)
    assert got[-1].headers["x-tondo-cache"] == kept
