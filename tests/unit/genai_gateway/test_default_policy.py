"""A model without a policy keeps secrets and personal data from its provider, and no more."""

from __future__ import annotations

import re

import pytest

from tests.support.genai_gateway.gateway_exchange import exchange, said
from tests.support.genai_gateway.gateway_world import chat, chat_completion
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.hosting.routes import RouteTable

EMAIL, SECRET = "jane@example.com", "ghp_" + "a1B2c3" * 6
RANKED = {"results": [{"index": 0, "relevance_score": 0.5}]}


async def embed(received, wire):
    rows = [{"index": n, "embedding": [1.0]} for n in range(len(received.json()["input"]))]
    await wire.whole({"data": rows, "model": "m"})


def request_with(path, text):
    """Returns a request that has the text, and what the provider answers."""
    return {
        "chat/completions": (chat(text), said("openai")),
        "messages": (chat(text, max_tokens=9), said("openai")),
        "responses": ({"model": "m", "input": text}, said("openai")),
        "completions": (
            {"model": "m", "prompt": text},
            {"choices": [{"index": 0, "text": "Hi", "finish_reason": "stop"}]},
        ),
        "embeddings": ({"model": "m", "input": [text]}, embed),
        "rerank": ({"model": "m", "query": "who?", "documents": [text]}, RANKED),
    }[path]


@pytest.mark.parametrize(
    "path", ["chat/completions", "messages", "responses", "completions", "embeddings", "rerank"]
)
@pytest.mark.parametrize(("text", "status"), [(EMAIL, 200), (SECRET, 400)])
def test_the_provider_gets_them_only_after_an_opt_out(path, text, status):
    body, answer = request_with(path, f"Note {text} down")
    (got,), received = exchange(answer, path, body)
    assert (got.status, len(received)) == (status, int(status == 200)), got.body
    assert not any(text.encode() in each.body for each in received)
    _, (sent,) = exchange(answer, path, body, policy="none")
    assert text.encode() in sent.body


def test_images_examples_and_logprobs_pass():
    image = {"type": "image_url", "image_url": {"url": "data:image/png;base64," + "A" * 64}}
    text = {"type": "text", "text": "Is postgres://user:password@localhost/db in the picture?"}
    body = {
        "model": "m",
        "messages": [{"role": "user", "content": [text, image]}],
        "logprobs": True,
    }
    answer = chat_completion("A key looks like AKIAIOSFODNN7EXAMPLE.")
    answer["choices"][0]["logprobs"] = {"content": [{"token": "A", "logprob": -0.1}]}
    (got,), (received,) = exchange(answer, "chat/completions", body)
    assert received.json()["messages"] == body["messages"]
    assert got.json()["choices"] == answer["choices"]


def test_text_cannot_pass_as_token_ids():
    body = {"model": "m", "input": [[1, 2, 3]]}
    (got,), received = exchange(embed, "embeddings", body, provider={"reads_tokens": True})
    assert (got.status, received) == (400, [])
    assert b"check_embedding_ctx_length=False" in got.body


def test_an_embedded_text_depends_on_its_values_and_not_on_its_batch():
    jane, bob = f"Write to {EMAIL}", "Write to bob@example.com"

    def sent(key, *texts):
        body = {"model": "m", "input": texts}
        _, (received,) = exchange(embed, "embeddings", body, gateway={"pseudonym_key": key})
        return received.json()["input"]

    (alone,) = sent(b"ours", jane)
    assert re.fullmatch("Write to ANONYMIZED_EMAIL_[a-z]+", alone)
    assert sent(b"ours", bob, jane)[1] == alone
    assert alone not in (*sent(b"ours", bob), *sent(b"theirs", jane))


def test_only_texts_that_stay_in_the_gateway_need_no_guardrails():
    local, remote = ({"provider": name, "model": "m"} for name in ("local", "remote"))
    config = {
        "providers": {"local": {"schema": "minilm"}, "remote": {"schema": "echo"}},
        "models": {"local": {"targets": [local]}, "mixed": {"targets": [local, remote]}},
    }
    routes = RouteTable(read_config(config))
    assert {name: route.policy for name, route in routes.items()} == {
        "local": "",
        "mixed": "default",
    }


def test_an_operator_can_redefine_the_default():
    policies = {"default": {"steps": [{"step": "pii", "action": "refuse"}]}}
    (got,), _ = exchange(
        said("openai"), "chat/completions", chat(EMAIL), config={"policies": policies}
    )
    assert got.status == 400
