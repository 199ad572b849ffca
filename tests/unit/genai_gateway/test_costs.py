"""What a provider reports is what the ledger books: as the price library says, to the cent."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from genai_prices.data_snapshot import get_snapshot

from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.conversation import Json, Usage
from tondo.genai_gateway.money.price_data import PriceTable
from tondo.genai_gateway.money.prices import NANOS_PER_USD, read_price
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.usage_fields import (
    RESPONSES_USAGE_PATHS,
    format_anthropic_usage,
    format_openai_usage,
    parse_anthropic_usage,
    parse_converse_usage,
    parse_gemini_usage,
    parse_openai_usage,
)

OPENAI, CLAUDE = "https://api.openai.com/v1", "https://api.anthropic.com"
XAI, GOOGLE = "https://api.x.ai/v1", "https://generativelanguage.googleapis.com"
BEDROCK = "https://bedrock-runtime.us-east-1.amazonaws.com/model"
VERTEX = "https://aiplatform.googleapis.com/v1/projects/p/locations/global/publishers"
MILLION = 1_000_000


def responses_usage(data: Json) -> Usage:
    """Usage of the Responses API."""
    return parse_openai_usage(data, RESPONSES_USAGE_PATHS)


def modal(**counts: int) -> list[Json]:
    """Gemini's counts for each modality."""
    return [{"modality": name, "tokenCount": count} for name, count in counts.items()]


# Address, model, flavour in the price library, reader, and the usage as a provider reports it.
REPORTS: dict[str, tuple[str, str, str, Any, Json]] = {
    "reasoning inside the completion": (
        *(OPENAI, "gpt-4o-mini", "chat", parse_openai_usage),
        {
            "prompt_tokens": MILLION,
            "completion_tokens": 700_000,
            "total_tokens": 1_700_000,
            "completion_tokens_details": {"reasoning_tokens": 600_000},
        },
    ),
    "cache writes in chat": (
        *(OPENAI, "gpt-5.6", "chat", parse_openai_usage),
        {
            "prompt_tokens": MILLION,
            "completion_tokens": 10,
            "total_tokens": MILLION + 10,
            "prompt_tokens_details": {"cached_tokens": 200_000, "cache_write_tokens": 700_000},
        },
    ),
    "cache writes in responses": (
        *(OPENAI, "gpt-5.6", "responses", responses_usage),
        {
            "input_tokens": 100_000,
            "input_tokens_details": {"cached_tokens": 30_000, "cache_write_tokens": 60_000},
            "output_tokens": MILLION,
            "output_tokens_details": {"reasoning_tokens": 900_000},
            "total_tokens": 1_100_000,
        },
    ),
    "an hour in the cache, and searches": (
        *(CLAUDE, "claude-opus-4-5", "default", parse_anthropic_usage),
        {
            "input_tokens": 1_000,
            "cache_creation_input_tokens": MILLION,
            "cache_creation": {
                "ephemeral_5m_input_tokens": 400_000,
                "ephemeral_1h_input_tokens": 600_000,
            },
            "cache_read_input_tokens": 50_000,
            "output_tokens": 20_000,
            "server_tool_use": {"web_search_requests": 37, "web_fetch_requests": 2},
        },
    ),
    "a long context": (
        *(CLAUDE, "claude-sonnet-4-5", "default", parse_anthropic_usage),
        {"input_tokens": 900_000, "cache_creation_input_tokens": 90_000, "output_tokens": 5_000},
    ),
    "reasoning beside the completion": (
        *(XAI, "grok-3-mini", "chat", parse_openai_usage),
        {
            "prompt_tokens": MILLION,
            "completion_tokens": 150_000,
            "total_tokens": 1_700_000,
            "completion_tokens_details": {"reasoning_tokens": 550_000},
        },
    ),
    "thoughts, tools and sound": (
        *(GOOGLE, "gemini-2.5-flash", "default", parse_gemini_usage),
        {
            "promptTokenCount": MILLION,
            "promptTokensDetails": modal(TEXT=400_000, AUDIO=600_000),
            "cachedContentTokenCount": 300_000,
            "cacheTokensDetails": modal(TEXT=100_000, AUDIO=200_000),
            "toolUsePromptTokenCount": 70_000,
            "candidatesTokenCount": 30_000,
            "thoughtsTokenCount": 400_000,
        },
    ),
    "converse": (
        *(BEDROCK, "us.anthropic.claude-sonnet-4-5-20250929-v1:0", "default", parse_converse_usage),
        {
            "inputTokens": MILLION,
            "outputTokens": 200_000,
            "totalTokens": 1_900_000,
            "cacheReadInputTokens": 300_000,
            "cacheWriteInputTokens": 400_000,
        },
    ),
    "Claude on Bedrock": (
        *(BEDROCK, "anthropic.claude-opus-4-6-v1", "anthropic", parse_anthropic_usage),
        {"input_tokens": 50_000, "cache_read_input_tokens": 700_000, "output_tokens": 90_000},
    ),
    "Claude on Vertex AI": (
        *(
            f"{VERTEX}/anthropic/models",
            "claude-sonnet-4-5@20250929",
            "anthropic",
            parse_anthropic_usage,
        ),
        {"input_tokens": 50_000, "cache_creation_input_tokens": 70_000, "output_tokens": 90_000},
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", REPORTS)
def test_the_cost_is_that_of_the_price_library(name: str) -> None:
    """Every count that a provider bills is read, and none of them twice."""
    url, model, flavour, read, usage = REPORTS[name]
    provider, found = get_snapshot().find_provider_model(model, None, None, url)
    body = {"model": model, "usageMetadata" if url == GOOGLE else "usage": usage}
    prices = found.get_prices(datetime.now(UTC))
    due = prices.calc_price(provider.extract_usage(body, api_flavor=flavour)[1])["total_price"]
    price = PriceTable({}, {"p": url}).price("p", model)
    assert price is not None
    cost = price.cost(counts := read(usage), now := SystemClock().now())
    assert cost / NANOS_PER_USD == pytest.approx(float(due), abs=1e-9)
    assert price.most(counts, now) >= cost


@pytest.mark.parametrize(
    ("read", "write", "data"),
    [
        (parse_openai_usage, format_openai_usage, REPORTS["cache writes in chat"][4]),
        (
            responses_usage,
            lambda usage: format_openai_usage(usage, RESPONSES_USAGE_PATHS),
            REPORTS["cache writes in responses"][4],
        ),
        (
            parse_anthropic_usage,
            format_anthropic_usage,
            REPORTS["an hour in the cache, and searches"][4],
        ),
    ],
)
def test_counts_survive_the_way_back(read: Any, write: Any, data: Json) -> None:
    """Clients of the same schema read the same usage from what the gateway writes."""
    assert read(write(read(data))) == read(data)


def test_an_operator_can_price_every_kind() -> None:
    """A kind without a price costs what its base does."""
    given = {"input": 1, "output": 2, "cache_written": 3, "cache_written_long": 5}
    fields = {f"{name}_usd_per_million": usd for name, usd in given.items()}
    price = read_price(FieldReader({**fields, "usd_per_search": 0.01}))
    usage = Usage(100, 10, cache_written=60, cache_written_long=20, audio_input=30, searches=2)
    assert (
        price.cost(usage, 0) == 40_000 + 40 * 3_000 + 20 * 5_000 + 20_000 + 2 * NANOS_PER_USD // 100
    )
