"""Guardrails hold whatever the chunk boundaries are, and wherever in a request a value stands."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice, pairwise
from typing import Any

import orjson
from hypothesis import given
from hypothesis import strategies as st

from tests.support.genai_gateway.documents import SURFACES, Strict
from tests.support.genai_gateway.events import events_to_response
from tondo.genai_gateway.conversation import Answer, ChatRequest, Choice, Text, Usage
from tondo.genai_gateway.events import (
    ChoiceFinished,
    Event,
    Stream,
    StreamStarted,
    TextDelta,
    ToolDelta,
    ToolStarted,
)
from tondo.genai_gateway.exchange import Exchange, Reply
from tondo.genai_gateway.guardrails.detector import Detector, replace_findings, run_detectors
from tondo.genai_gateway.guardrails.documents import redact_request
from tondo.genai_gateway.guardrails.layer import GuardrailLayer
from tondo.genai_gateway.guardrails.personal import create_pii_detector
from tondo.genai_gateway.guardrails.phrases import PhraseDetector
from tondo.genai_gateway.guardrails.placeholders import PlaceholderRestorer, Vault
from tondo.genai_gateway.guardrails.policy import Policy, Step
from tondo.genai_gateway.guardrails.scanning import StreamScanner
from tondo.genai_gateway.guardrails.secrets import create_secrets_detector
from tondo.genai_gateway.keys import Caller
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.upstreams.routing import Route, Target

SECRETS = (
    "AKIAIOSFODNN7EXAMPLE",
    "ghp_" + "a1B2" * 9,
    "sk-proj-" + "Zx9_" * 8,
    "xoxb-123456789012-abcdef",
    "postgres://user:hunter2@db/x",
)
PERSONAL = (
    "jane.doe+work@example.co.uk",
    "4111 1111 1111 1111",
    "4111111111111111",
    "DE89 3704 0044 0532 0130 00",
    "GB82WEST12345698765432",
    "gb82 west 1234 5698 7654 32",
    "info@müller.de",
    "536-90-4399",
    "+49 30 901820",
    "(212) 555-0198",
    "192.168.17.4",
)
_HALVES = ["sk-", "@", "AKIA", "41", "1 ", "-", "ANONYMIZED_", "EMAIL", "_0", "forbidden ", "DE89"]
_ESCAPES = ["\\n", "\\", "\\u00", "\\u0041", "\\u4f60", "40", "n"]
_BEHIND = [" EUR", " 10115", " 12 ", "_"]
_OTHERS = ["hello ", "the ", "\n", "你好", "。", "\u200b", "é", "x", ".", '"', "\\", " ", "()"]
NOISE = st.sampled_from([*_HALVES, *_BEHIND, *_OTHERS, *_ESCAPES, "for", "bidden", " word"])
WORDS = st.lists(st.one_of(NOISE, st.sampled_from(SECRETS + PERSONAL)), max_size=14)
PHRASES = ("forbidden word", "坏词")
# What looks at streams, alone and together; with personal data, which is never innocent.
ON_STREAMS = (create_secrets_detector(), PhraseDetector(PHRASES))
STACKS = st.sampled_from([(create_pii_detector(), *ON_STREAMS), ON_STREAMS, *zip(ON_STREAMS)])


def cut(text: str, places: Sequence[int]) -> list[str]:
    """The text in pieces, cut at these places."""
    ends = sorted({place % (len(text) + 1) for place in places} | {0, len(text)})
    return [text[a:b] for a, b in pairwise(ends)]


def cut_at_random(text: str, chance: random.Random) -> Iterator[str]:
    """The text in pieces of one to nine letters."""
    while text:
        size = chance.randint(1, 9)
        yield text[:size]
        text = text[size:]


def scanned(pieces: Sequence[str], detectors: Sequence[Detector]) -> str:
    """What a stream of pieces is after detectors."""
    text = StreamScanner(detectors, lambda finding, _: f"<{finding.kind}>")
    return "".join(map(text.feed, pieces)) + text.end()


@given(WORDS, st.lists(st.integers(0, 400), max_size=12), STACKS)
def test_scanning_does_not_depend_on_chunks(
    words: list[str], places: list[int], detectors: Sequence[Detector]
) -> None:
    """Any splitting of any text gives the same text after the detectors."""
    text = "".join(words)
    whole = replace_findings(
        text, run_detectors(detectors, text), lambda found, _: f"<{found.kind}>"
    )
    assert scanned([text], detectors) == whole
    assert scanned(cut(text, places), detectors) == whole
    assert scanned(list(text), detectors) == whole


@given(WORDS, WORDS, st.sampled_from(ON_STREAMS))
def test_nothing_begins_in_an_innocent_text(
    words: list[str], more: list[str], detector: Detector
) -> None:
    """What is shown at once has no part in a finding, whatever comes after it."""
    text, rest = ("".join(each).encode("ascii", "ignore").decode() for each in (words, more))
    for end in range(len(text) + 1):
        if detector.can_skip(text[:end]):
            assert all(found.start >= end for found in detector.find(text[:end] + rest))


@given(st.sampled_from(SECRETS + PERSONAL), st.lists(st.integers(0, 400), max_size=12))
def test_no_secret_passes_a_stream(secret: str, places: list[int]) -> None:
    """A secret between ordinary words never reaches the client, in no piece and in no sum."""
    detectors = (create_pii_detector(), *ON_STREAMS)
    shown = scanned(cut(f"well, here: {secret} and so on", places), detectors)
    assert secret not in shown
    assert shown.startswith("well, here: ")
    assert "hunter2" not in shown
    assert "<" in shown
    assert shown.endswith(" and so on")


@given(st.lists(st.sampled_from(PERSONAL), min_size=1, max_size=5), WORDS, st.data())
def test_restoring_does_not_depend_on_chunks(
    values: list[str], words: list[str], data: st.DataObject
) -> None:
    """Placeholders come back as their values however the stream is cut, and nothing else does."""
    vault = Vault.for_text("".join(words))
    names = [vault.placeholder_for("EMAIL", value) for value in values]
    tokens = data.draw(st.lists(st.sampled_from([*names, *words, "ANONYMIZED", "_1", "7"])))
    text = "".join(tokens)
    pieces = cut(text, data.draw(st.lists(st.integers(0, 300), max_size=12)))
    restorer = PlaceholderRestorer(vault)
    streamed = "".join(map(restorer.feed, pieces)) + restorer.end()
    assert streamed == vault.restore(text)


@given(st.sampled_from(PERSONAL), st.integers(1, 8))
def test_the_hold_is_no_longer_than_a_placeholder(value: str, size: int) -> None:
    """What is held back never grows beyond the longest placeholder."""
    vault = Vault()
    name = vault.placeholder_for("EMAIL", value)
    text = f"so I write to {name} at once, {name[:-3]} and ANONYMIZED things " * 3
    restorer, fed, shown = PlaceholderRestorer(vault), 0, 0
    for n in range(0, len(text), size):
        fed += len(text[n : n + size])
        shown += len(restorer.feed(text[n : n + size]).replace(value, name))
        assert fed - shown <= vault._max_length


async def together(events: Iterator[Event], chance: random.Random) -> Stream:
    """A stream of which some events come together."""
    while group := list(islice(events, chance.randint(1, 4))):
        yield group


PII = Policy("pii", 1, (Step("pii", "replace", ("input",)),), unread="pass")


class Upstream:
    """A model that repeats the whole request: in its words, and in the arguments of a tool."""

    def __init__(self, seed: int) -> None:
        self.seen = ""
        self._chance = random.Random(seed)

    async def __call__(self, exchange: Exchange) -> Reply:
        """Everything that was asked, as the answer."""
        request = exchange.request
        self.seen = orjson.dumps(request, default=dict).decode()
        words = " ; ".join(_strings(orjson.loads(self.seen)))
        if not request.stream:
            return Answer("1", "m", 1, (Choice((Text(words),)),), Usage(1, 1))
        return together(self._events(words), self._chance)

    def _events(self, words: str) -> Iterator[Event]:
        yield StreamStarted("1", "m", 1)
        for piece in cut_at_random(words, self._chance):
            yield TextDelta(piece)
        yield ToolStarted(0, "c", "f")
        for piece in cut_at_random(orjson.dumps({"said": words}).decode(), self._chance):
            yield ToolDelta(0, piece)
        yield ChoiceFinished("tools")


def _strings(value: Any) -> list[str]:
    if isinstance(value, dict):
        return [text for item in value.values() for text in _strings(item)]
    if isinstance(value, list):
        return [text for item in value for text in _strings(item)]
    return [value] if isinstance(value, str) else []


def through(request: ChatRequest, policy: Policy, inner: Any) -> Any:
    """The reply of a guarded model, its stream folded into an answer."""
    route = Route("m", (Target("p", "m"),), policy=policy.name)
    exchange = Exchange("1", "chat", Caller("k", "p"), route, replace(request), 0)

    async def run() -> Answer:
        reply = await GuardrailLayer(inner, {policy.name: policy})(exchange)
        if isinstance(reply, Answer):
            return reply
        return events_to_response([event async for events in reply for event in events])

    return asyncio.run(run())


class Everywhere(Strict):
    """Puts a value in the place of every text."""

    def __init__(self, value: str) -> None:
        self.value = value

    def text(self, text: str, place: str) -> str:
        """The value."""
        return self.value


@given(st.sampled_from(PERSONAL), st.sampled_from(SURFACES), st.booleans(), st.integers(0, 1000))
def test_values_never_reach_the_model_and_all_come_back(
    value: str, asked: tuple[Any, Any], stream: bool, seed: int
) -> None:
    """A value in every place of a request: none at the upstream, every one back at the client."""
    surface, body = asked
    request = replace(redact_request(surface.read(body()), Everywhere(value)), stream=stream)
    assert orjson.dumps(request, default=dict).decode().count(value) >= 5
    upstream = Upstream(seed)
    answer = through(request, PII, upstream)
    assert value not in upstream.seen
    assert not run_detectors((create_pii_detector(),), upstream.seen)
    said = "".join(part.text for part in answer.choices[0].parts if isinstance(part, Text))
    assert "ANONYMIZED" not in said
    assert said.count(value) >= 5
    if stream:
        call = answer.choices[0].parts[-1]
        assert orjson.loads(call.arguments)["said"].count(value) >= 5


@given(st.sampled_from(SECRETS), st.integers(0, 1000), st.booleans())
def test_a_refusing_step_shows_the_same_text_for_every_stream(
    secret: str, seed: int, tools: bool
) -> None:
    """Where a stream is stopped, the client has seen the words before the secret and no other."""
    policy = Policy("p", 1, (Step("secrets", "refuse", ("output",)),))
    chance = random.Random(seed)
    text = f"the key of the door is {secret} indeed"

    async def inner(_: Exchange) -> Reply:
        return together(events(), chance)

    def events() -> Iterator[Event]:
        yield StreamStarted("1", "m", 1)
        if tools:
            yield ToolStarted(0, "c", "f")
        for piece in cut_at_random(text, chance):
            yield ToolDelta(0, piece) if tools else TextDelta(piece)
        yield ChoiceFinished("stop")

    route = Route("m", (Target("p", "m"),), policy="p")
    request = ChatSurface().read({"model": "m", "messages": [{"role": "user", "content": "x"}]})
    exchange = Exchange("1", "chat", Caller("k", "p"), route, request, 0)
    shown: list[str] = []

    async def run() -> str:
        try:
            async for passed in await GuardrailLayer(inner, {"p": policy})(exchange):  # type: ignore[union-attr]
                for event in passed:
                    if isinstance(event, TextDelta):
                        shown.append(event.text)
                    if isinstance(event, ToolDelta):
                        shown.append(event.arguments)
        except Exception as error:
            return type(error).__name__
        return "nothing"

    assert asyncio.run(run()) == "Blocked"
    # Of an address with a password in it, the scheme is no secret.
    scheme = "postgres://" if "://" in secret else ""
    assert "".join(shown) == f"the key of the door is {scheme}"
