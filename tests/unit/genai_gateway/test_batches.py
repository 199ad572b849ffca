"""Large requests for embeddings are split to a provider's limits."""

from __future__ import annotations

import asyncio
import random

import pytest

from tests.support.genai_gateway.gateway_exchange import Kept, exchange
from tests.support.genai_gateway.gateway_world import Received, Wire
from tondo.genai_gateway.conversation import Json

VERTEX = "/v1/projects/p/locations/l/publishers/google/models"
# The schema, the path, the model, and the most texts and tokens in one call.
PROVIDERS = [
    ("gemini", "", "gemini-embedding-001", 100, 10**9),
    ("gemini", VERTEX, "gemini-embedding-001", 1, 20_000),
    ("gemini", VERTEX, "text-embedding-005", 250, 20_000),
    ("openai", "", "gemini-embedding-001", 100, 10**9),
    ("openai", "", "text-embedding-3-small", 2_048, 300_000),
]


def texts_in(body: Json) -> list[str]:
    """The inputs of a request in any of the schemas."""
    gemini = [each["content"]["parts"][0]["text"] for each in body.get("requests", ())]
    return gemini or [each["content"] for each in body.get("instances", ())] or body["input"]


def embedded(texts: list[str]) -> Json:
    """An answer in all schemas. A text's vector is its number, and each character is a token."""
    rows: list[Json] = [
        {"values": [float(text.split()[0])], "statistics": {"token_count": len(text)}}
        for text in texts
    ]
    return {
        "embeddings": rows,
        "predictions": [{"embeddings": row} for row in rows],
        "data": [{"index": n, "embedding": row["values"]} for n, row in enumerate(rows)],
        "usage": {"prompt_tokens": sum(map(len, texts))},
    }


def route(model: str) -> Json:
    """The settings of a model with one target, which is retried at once."""
    targets = [{"provider": "server", "model": model}]
    return {"targets": targets, "policy": "none", "retries": {"rounds": 2, "backoff_s": 0.001}}


@pytest.mark.parametrize(("schema", "below", "model", "most_texts", "most_tokens"), PROVIDERS)
def test_vectors_keep_their_order_and_usage_adds_up(
    schema: str, below: str, model: str, most_texts: int, most_tokens: int
) -> None:
    rng = random.Random(model)
    texts = [f"{n} " + "x" * rng.choice((1, 1, 5_000)) for n in range(min(most_texts * 30, 301))]

    async def behave(received: Received, wire: Wire) -> None:
        batch = texts_in(received.json())
        await asyncio.sleep(rng.random() / 500)
        fits = len(batch) <= most_texts and sum(map(len, batch)) <= most_tokens
        await wire.whole(embedded(batch), status=200 if fits else 400)

    body = {"model": "m", "input": texts}
    (got,), asked = exchange(behave, "embeddings", body, schema=schema, below=below, **route(model))
    assert [row["embedding"] for row in got.json()["data"]] == [[n] for n in range(len(texts))]
    assert len(asked) > 1
    assert sorted(text for each in asked for text in texts_in(each.json())) == sorted(texts)
    if below or schema == "openai":  # Gemini's own API reports no usage
        assert got.json()["usage"]["prompt_tokens"] == sum(map(len, texts))


@pytest.mark.parametrize(("failures", "status"), [(1, 200), (2, 502)])
def test_no_batch_is_paid_twice_or_left_unpaid(failures: int, status: int) -> None:
    texts, kept, errors = [f"{n:03}" for n in range(250)], Kept(), [500] * failures

    async def behave(received: Received, wire: Wire) -> None:
        batch = texts_in(received.json())
        fails = batch[0] == "200" and errors
        await wire.whole({} if fails else embedded(batch), status=errors.pop() if fails else 200)

    body, gateway = {"model": "m", "input": texts}, {"recorders": [kept]}
    (got,), asked = exchange(
        behave, "embeddings", body, gateway=gateway, **route("gemini-embedding-001")
    )
    assert got.status == status
    assert sorted(texts_in(each.json())[0] for each in asked) == ["000", "100", "200", "200"]
    (record,) = kept.records
    assert record.usage is not None
    assert record.usage.input == 3 * (250 if status == 200 else 200)
