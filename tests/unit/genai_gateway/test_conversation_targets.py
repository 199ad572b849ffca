"""Which target a conversation gets, and what happens if it is too long for one."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import answering, exchanged_with_two, refusing
from tests.support.genai_gateway.gateway_world import (
    ask,
    chat,
    chat_completion,
    model_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import two_servers
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.money.tokens import estimate_string_tokens


def turns(topic: str, count: int) -> Json:
    """A conversation about a topic, before its next answer."""
    said = [("user", topic)]
    for n in range(count):
        said += [("assistant", f"answer {n}"), ("user", f"question {n}")]
    return chat(messages=[{"role": role, "content": text} for role, text in said])


def test_a_conversation_keeps_its_target() -> None:
    """Its provider has the beginning in its cache. Others go elsewhere."""

    async def work() -> list[set[str]]:
        answer = answering(chat_completion("x"))
        async with model_server(answer) as one, model_server(answer) as other:
            config = two_servers(one.url, other.url)
            for target in config["models"]["m"]["targets"]:
                target["priority"] = 0
            app = open_test_gateway(config)
            chosen = []
            for topic in map(str, range(12)):
                asked = [turns(topic, count) for count in range(1, 8)]
                got = [await ask(app, "/llm/v1/chat/completions", body) for body in asked]
                chosen.append({each.headers["x-tondo-model"] for each in got})
            return chosen

    chosen = run(work())
    assert [len(targets) for targets in chosen] == [1] * 12
    assert len(set.union(*chosen)) == 2


@pytest.mark.parametrize(
    "message",
    [
        "This model's maximum context length is 4096 tokens",
        "request (9000 tokens) exceeds the available context size (4096 tokens)",
    ],
)
def test_another_target_may_have_a_longer_context(message: str) -> None:
    """Only if none has does the client hear that its conversation is too long."""
    small: Any = refusing(400, {"error": {"message": message, "type": "invalid_request_error"}})
    work = exchanged_with_two(small, chat_completion("Hello"), "chat/completions", chat())
    got, _ = run(work)
    assert got.status == 200
    got, asked = run(exchanged_with_two(small, small, "chat/completions", chat()))
    assert (got.status, asked) == (400, (1, 1))
    assert got.json()["error"]["code"] == "context_length_exceeded"


@pytest.mark.parametrize(
    ("text", "tokens"),
    [
        ("The platform serves a model and tells how fresh its features are. " * 10, 152),
        ('{"id": 7919, "price": 12.37, "tags": ["a", "b"]}' * 10, 292),
        ("今天天气很好，我们去公园散步吧。" * 10, 102),
    ],
    ids=["prose", "JSON", "Chinese"],
)
def test_an_estimate_is_near_for_every_kind_of_text(text: str, tokens: int) -> None:
    """Of the counts of XLM-RoBERTa's tokenizer, at most two fifths away."""
    assert estimate_string_tokens(text) == pytest.approx(tokens, rel=0.4)
