"""Prices in nano-dollars per token, from the configuration or from ``genai-prices``.

Money is counted in whole nano-dollars (10⁻⁹ USD): sums are exact, and even the cheapest token
costs more than 1.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass

from tondo.genai_gateway.conversation import Usage
from tondo.genai_gateway.reading import FieldReader

NANOS_PER_USD = 1_000_000_000
_log = logging.getLogger("tondo.gateway")
_MILLION = 1_000_000
_BASE_TOKEN_TYPES = {"input", "output", "cached", "cache_written"}
# Token types that some models price separately, mapped to the base type that includes them.
_SURCHARGE_BASES = {
    "cache_written_long": "cache_written",
    "audio_input": "input",
    "audio_cached": "cached",
    "audio_output": "output",
    "image_output": "output",
}


@dataclass(frozen=True, slots=True)
class Price:
    """A model's per-token and per-request rates, in nano-dollars.

    Reasoning tokens are billed as output. ``above`` lists long-context tiers as (input token
    threshold, price) pairs in ascending order. ``surcharges`` lists additional rates for usage such
    as audio tokens and web searches.
    """

    input: int = 0
    output: int = 0
    cached: int = 0
    cache_written: int = 0
    request: int = 0
    above: tuple[tuple[int, Price], ...] = ()
    surcharges: tuple[tuple[str, int], ...] = ()

    def cost(self, usage: Usage) -> int:
        """Returns the cost of ``usage`` in nano-dollars."""
        for threshold, price in reversed(self.above):
            if usage.input > threshold:
                return price.cost(usage)
        uncached_tokens = usage.input - usage.cached - usage.cache_written
        surcharge: int = sum(getattr(usage, name) * rate for name, rate in self.surcharges)
        return (
            max(uncached_tokens, 0) * self.input
            + usage.cached * self.cached
            + usage.cache_written * self.cache_written
            + usage.output * self.output
            + self.request
            + surcharge
        )

    def most(self, input_tokens: int, output_tokens: int) -> int:
        """Returns a request's maximum cost in nano-dollars, given its token limits."""
        surcharges = dict(self.surcharges)
        uncached_rate = self.input + surcharges.get("audio_input", 0)
        cache_write_rate = self.cache_written + surcharges.get("cache_written_long", 0)
        input_price = max(
            self.input, self.cached, self.cache_written, uncached_rate, cache_write_rate
        )
        output_price = self.output + max(
            0, surcharges.get("audio_output", 0), surcharges.get("image_output", 0)
        )
        cost = input_tokens * input_price + output_tokens * output_price + self.request
        tier_costs = (
            p.most(input_tokens, output_tokens) for n, p in self.above if input_tokens > n
        )
        return max([cost, *tier_costs])


def read_price(fields: FieldReader) -> Price:
    """Parses a price configured in USD per million tokens. Raises BadRequest if invalid."""
    if fields.flag("free"):
        for name in fields.unread_fields():
            _log.warning("%s has no effect because the model is marked as free", fields.place(name))
        return Price()
    usd_rates = {
        name: fields.number(f"{name}_usd_per_million")
        for name in _BASE_TOKEN_TYPES | _SURCHARGE_BASES.keys()
    }
    prices = {
        name: to_nano_usd_per_token(value) for name, value in usd_rates.items() if value is not None
    }
    for name in ("input", "output"):
        if name not in prices:
            raise fields.missing(f"{name}_usd_per_million")
    request_usd, search_usd = fields.number("usd_per_request"), fields.number("usd_per_search")
    fields.done()
    return build_price(
        prices, round((request_usd or 0) * NANOS_PER_USD), round((search_usd or 0) * NANOS_PER_USD)
    )


def build_price(prices: Mapping[str, int], request_price: int = 0, search_price: int = 0) -> Price:
    """Builds a Price from nano-dollar rates by token type. Omitted types use the base rate."""
    input_rate = prices["input"]
    rates = {"cached": input_rate, "cache_written": input_rate, **prices}
    token_surcharges = {
        name: rates[name] - rates[base] for name, base in _SURCHARGE_BASES.items() if name in rates
    }
    if "audio_cached" in token_surcharges:
        # Cached audio is part of both counts.
        token_surcharges["audio_cached"] -= token_surcharges.get("audio_input", 0)
    surcharges = {**token_surcharges, "searches": search_price}
    return Price(
        input_rate,
        rates["output"],
        rates["cached"],
        rates["cache_written"],
        request_price,
        surcharges=tuple((name, amount) for name, amount in surcharges.items() if amount),
    )


def to_nano_usd_per_token(usd_per_million: float) -> int:
    """Converts USD per million tokens to nano-dollars per token, rounding up."""
    return -(-round(usd_per_million * NANOS_PER_USD) // _MILLION)
