"""Documents are ranked behind the same keys, budgets, policies and audit log as chats."""

from __future__ import annotations

import pytest

from tests.support.genai_gateway.gateway_exchange import Kept, exchange
from tondo.genai_gateway.conversation import Json

ASKED: Json = {"model": "m", "query": "What is red?", "documents": ["sky", {"text": "rose"}, "sea"]}
RANKED = {
    "model": "ranker",
    "results": [
        {"index": n, "relevance_score": score} for n, score in ((1, 0.9), (0, 0.1), (2, 0.3))
    ],
    "usage": {"prompt_tokens": 30, "total_tokens": 30},
}


def test_the_most_relevant_come_first() -> None:
    """As many as the client wants, with their texts if it asks for them."""
    records, asked = Kept(), ASKED | {"top_n": 2, "return_documents": True}
    prices = {"prices": {"server": {"input_usd_per_million": 1, "output_usd_per_million": 0}}}
    gateway = {"recorders": [records]}
    (got,), (received,) = exchange(RANKED, "rerank", asked, config=prices, gateway=gateway)
    assert received.path == "/rerank"
    assert received.json() == {
        "model": "upstream-model",
        "query": "What is red?",
        "documents": ["sky", "rose", "sea"],
    }
    assert got.json()["results"] == [
        {"index": 1, "relevance_score": 0.9, "document": {"text": "rose"}},
        {"index": 2, "relevance_score": 0.3, "document": {"text": "sea"}},
    ]
    assert got.headers["x-tondo-cost-usd"] == "0.000030000"
    (record,) = records.records
    assert (record.surface, record.usage.input, record.outcome) == ("rerank", 30, "answered")


def test_a_policy_hides_personal_data() -> None:
    """From the model that ranks, but not in the texts that the client gets back."""
    documents = ["Write to ann@example.com", "b", "c"]
    body = ASKED | {"documents": documents, "return_documents": True}
    policies = {"policies": {"p": {"steps": [{"step": "pii"}]}}}
    (got,), (received,) = exchange(RANKED, "rerank", body, config=policies, policy="p")
    assert b"ann@example.com" not in received.body
    assert {row["document"]["text"] for row in got.json()["results"]} == set(documents)


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"documents": []}, 400),
        ({"documents": [5]}, 400),
        ({"query": None}, 400),
        ({"top_n": 0}, 400),
        ({"documents": ["one"]}, 502),
    ],
    ids=str,
)
def test_what_cannot_be_ranked(change: Json, status: int) -> None:
    """Wrong requests, and an answer about other documents."""
    (got,), _ = exchange(RANKED, "rerank", ASKED | change, retries={"rounds": 1})
    assert got.status == status


def test_a_provider_without_reranking() -> None:
    """The client hears which schema has none."""
    (got,), asked = exchange(RANKED, "rerank", ASKED, schema="anthropic")
    assert (got.status, asked) == (400, [])
    assert "does not support reranking" in got.json()["error"]["message"]
