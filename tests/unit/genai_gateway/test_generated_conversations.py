"""Generated conversations with tools and media keep their meaning between all pairs of APIs."""

from __future__ import annotations

import random
from base64 import b64encode
from itertools import count

import pytest

from tests.support.genai_gateway.agent_clients import CLIENTS, Client, Content
from tests.support.genai_gateway.aws_frames import send_frames
from tests.support.genai_gateway.gateway_exchange import VERSION
from tests.support.genai_gateway.gateway_world import (
    App,
    Received,
    Wire,
    ask,
    model_server,
    one_server_each,
    open_test_gateway,
    run,
)
from tests.support.genai_gateway.strict_providers import PROVIDERS, Reply, Round, words
from tondo.genai_gateway.conversation import Json

TURNS = 5


class Conversation:
    """Plays the user, the tools and the models, and keeps what the conversation really means."""

    def __init__(self, client: Client, models: list[str], rng: random.Random) -> None:
        self.client, self.models, self.rng = client, models, rng
        self.lacks = {kind for model in models for kind in PROVIDERS[model].lacks}
        self.rounds, self.numbers = [Round()], count()
        self.model, self.stream, self.planned = "", False, Reply()
        self.broken_rules: list[AssertionError] = []

    def _data(self) -> str:
        return b64encode(self.rng.randbytes(self.rng.randrange(40, 90))).decode()

    def _content(self, kinds: tuple[str, ...], least: int) -> tuple[list[Content], list[str]]:
        allowed, content = [kind for kind in kinds if kind not in self.lacks], list[Content]()
        for kind in self.rng.choices(allowed, k=self.rng.randint(least, 3)):
            if "text" in kind:
                content.append(Content(kind, f"w{next(self.numbers)}"))
            else:
                url = f"https://files.invalid/{next(self.numbers)}.{kind[:3]}"
                content.append(Content(kind, url if "url" in kind else self._data()))
                self.rounds[-1].media.add(content[-1].value)
        return content, [value for kind, value in content if "text" in kind]

    def _plan_reply(self) -> Reply:
        rng, reply = self.rng, Reply()
        if PROVIDERS[self.model].draws:
            reply.images = [self._data() for _ in range(rng.choice((0, 0, 1, 2)))]
        for n in range(rng.choice((0, 1, 1, 3))):
            call_id = PROVIDERS[self.model].call_id.format(turn=len(self.rounds), n=n)
            tool = str(rng.randrange(len(self.client.tools)))
            reply.calls.append((call_id, tool, {"n": next(self.numbers)}))
        if rng.random() < 0.5 or not (reply.images or reply.calls):
            reply.text = f"w{next(self.numbers)} and w{next(self.numbers)}"
        elif reply.calls and self.model == "lenient":
            reply.text = "\n\n"
        return reply

    async def answer(self, received: Received, wire: Wire) -> None:
        """Answers as the current model, if the request follows its rules and means the same."""
        provider, planned = PROVIDERS[self.model], self.planned
        try:
            transcript = provider.read(received.json())
            assert transcript.rounds == self.rounds
        except AssertionError as error:
            self.broken_rules.append(error)
            await wire.whole({"error": {"message": "a rule is broken"}}, status=400)
            return
        names = {description: name for name, description in transcript.tools.items()}
        calls = [(call_id, names[tool], arguments) for call_id, tool, arguments in planned.calls]
        whole, events = provider.write(Reply(planned.text, planned.images, calls))
        if not self.stream:
            await wire.whole(whole)
        elif provider.schema == "converse":
            await send_frames(wire, list(events))
        else:
            await wire.stream(list(events))

    async def turn(self, app: App) -> None:
        """Asks a model, checks that the client gets what it said, and runs the tools."""
        client, rng = self.client, self.rng
        if not self.planned.calls or rng.random() < 0.3:
            content, self.rounds[-1].asked = self._content(client.kinds, 1)
            client.ask(content)
        self.model, self.stream = rng.choice(self.models), rng.random() < 0.5
        planned = self.planned = self._plan_reply()
        body = {"model": self.model, "stream": self.stream, **client.body()}
        got = await ask(app, f"/llm/v1/{client.path}", body, headers=VERSION)
        for error in self.broken_rules:
            raise error
        assert (got.status, got.headers.get("x-tondo-attempts")) == (200, "1"), got.body
        reply = client.read(got, self.stream)
        calls = [(str(client.tools.index(name)), arguments) for _, name, arguments in reply.calls]
        assert (reply.text, reply.images) == (planned.text, planned.images)
        assert calls == [call[1:] for call in planned.calls]
        self.rounds.append(Round(words(reply.text), calls, media=set(reply.images)))
        results = []
        for n in rng.sample(range(len(calls)), len(calls)):
            content, self.rounds[-1].results[n] = self._content(client.result_kinds, 0)
            results.append((reply.calls[n][0], content))
        if results:
            client.add_results(results)


def converse(path: str, model: str, seeds: range, policy: Json | None = None) -> None:
    """Runs conversations with a model. Every other one moves between it and two more."""
    conversations = []
    for seed in seeds:
        rng = random.Random(f"{path} {model} {seed}")
        models = [model, *rng.sample(list(PROVIDERS), 2 * (seed % 2))]
        conversations.append(Conversation(CLIENTS[path](), models, rng))

    async def work() -> None:
        async with model_server(lambda *call: conversations[-1].answer(*call)) as server:
            config = one_server_each({n: (p.schema, server.url) for n, p in PROVIDERS.items()})
            for name, route in config["models"].items():
                route["targets"][0]["model"] = name
                route |= {"policy": "p"} if policy else {}
            app = open_test_gateway(config | ({"policies": {"p": policy}} if policy else {}))
            while conversations:
                for _ in range(TURNS):
                    await conversations[-1].turn(app)
                conversations.pop()

    run(work())


@pytest.mark.parametrize("model", PROVIDERS)
@pytest.mark.parametrize("path", CLIENTS)
def test_a_conversation_keeps_its_meaning(path: str, model: str) -> None:
    converse(path, model, range(4))


@pytest.mark.thorough
@pytest.mark.parametrize("model", PROVIDERS)
@pytest.mark.parametrize("path", CLIENTS)
def test_many_conversations_keep_their_meaning(path: str, model: str) -> None:
    converse(path, model, range(4, 24))


@pytest.mark.parametrize("model", ["gemini", "lenient", "responses"])
@pytest.mark.parametrize("path", CLIENTS)
def test_media_pass_guardrails_that_scan_responses(path: str, model: str) -> None:
    converse(path, model, range(4), {"steps": [{"step": "pii"}], "unread": "pass-media"})
