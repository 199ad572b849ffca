"""A model's price, which ``genai-prices`` applies whether it is published or configured.

Money is counted in whole nano-dollars (10⁻⁹ USD), so that sums are exact.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any

from genai_prices import types as library

from tondo.genai_gateway.clock import SECOND
from tondo.genai_gateway.conversation import Usage
from tondo.genai_gateway.reading import FieldReader

NANOS_PER_USD = 1_000_000_000
_log = logging.getLogger("tondo.gateway")
# The library's name for each setting, and how many of the setting's units its rate is for.
_RATE_SETTINGS = {
    "input_usd_per_million": ("input_mtok", 1),
    "output_usd_per_million": ("output_mtok", 1),
    "cached_usd_per_million": ("cache_read_mtok", 1),
    "cache_written_usd_per_million": ("cache_write_mtok", 1),
    "cache_written_long_usd_per_million": ("cache_write_1h_mtok", 1),
    "audio_input_usd_per_million": ("input_audio_mtok", 1),
    "audio_cached_usd_per_million": ("cache_audio_read_mtok", 1),
    "audio_output_usd_per_million": ("output_audio_mtok", 1),
    "image_output_usd_per_million": ("output_image_mtok", 1),
    "usd_per_request": ("requests_kcount", 1_000),
    "usd_per_search": ("web_searches_kcount", 1_000),
    "usd_per_file_search": ("storage_searches_kcount", 1_000),
}
_COUNTS_BY_RATE = {"web_searches_kcount": "searches", "storage_searches_kcount": "file_searches"}


@dataclass(frozen=True, slots=True, eq=False)
class Price:
    """A model's rates, which can depend on the time, the service tier and the input's length.

    ``tool_rates`` are the provider's rates for hosted tools, for a model that lists none. Times are
    in UTC microseconds.
    """

    model: library.ModelInfo
    tool_rates: Mapping[str, Decimal] = field(default_factory=dict)

    def rates(self, at: int, tier: str = "") -> Mapping[str, Any]:
        """Returns the rates by the library's names. A tier without rates has the standard ones."""
        return vars(_prices_at(self, at // SECOND, tier))

    def has_tier(self, at: int, tier: str) -> bool:
        """Checks whether a service tier has rates of its own."""
        moment = datetime.fromtimestamp(at / SECOND, UTC)
        return any(
            tier in variant.when.values()
            and (variant.constraint is None or variant.constraint.active(moment))
            for variant in self.model.price_variants or ()
        )

    def cost(self, usage: Usage, at: int) -> int:
        """Returns the cost of one model call, in nano-dollars."""
        prices = _prices_at(self, at // SECOND, usage.tier)
        total = prices.calc_price(_library_usage(usage, vars(prices)))["total_price"]
        return math.ceil(total * NANOS_PER_USD)

    def most(self, limits: Usage, at: int) -> int:
        """Returns the cost of a call in nano-dollars, if each token is of the dearest kind."""
        dearest: dict[str, Decimal] = {}
        for key, rate in self.rates(at, limits.tier).items():
            if key.endswith("_mtok"):
                kind = "output" if key.startswith("output") else "input"
                usd = library.calc_unit_price(rate, getattr(limits, kind), limits.input, 10**6)
                dearest[kind] = max(usd, dearest.get(kind, usd))
            elif key in _COUNTS_BY_RATE or key == "requests_kcount":
                count = getattr(limits, _COUNTS_BY_RATE[key]) if key in _COUNTS_BY_RATE else 1
                dearest[key] = library.calc_unit_price(rate, count, limits.input, 1_000)
        return math.ceil(sum(dearest.values()) * NANOS_PER_USD)


FREE = Price(library.ModelInfo("free", library.ClauseEquals(""), prices=library.ModelPrice()))
"""The price of a model that costs nothing, with any option."""


@lru_cache(maxsize=256)
def _prices_at(price: Price, second: int, tier: str) -> library.ModelPrice:
    context = {"service_tier": tier, "speed": tier} if tier else None
    rates = vars(price.model.get_prices(datetime.fromtimestamp(second, UTC), context))
    listed_rates = {key: rate for key, rate in rates.items() if rate is not None}
    return library.ModelPrice(**{**price.tool_rates, **listed_rates})


def _library_usage(usage: Usage, rates: Mapping[str, Any]) -> library.Usage:
    """Converts usage for the library, which raises if a server's parts exceed their total."""
    cached, written = usage.cached, max(usage.cache_written, usage.cache_written_long)
    uncached = max(usage.input - cached - written, 0)
    fresh_audio = min(max(usage.audio_input - usage.audio_cached, 0), uncached)
    fresh_images = min(max(usage.image_input - usage.image_cached, 0), uncached - fresh_audio)
    cached_audio = min(usage.audio_input - fresh_audio, cached)
    cached_images = min(usage.image_input - fresh_images, cached - cached_audio)
    output = max(usage.output, usage.audio_output + usage.image_output)
    counts = (
        ("input_mtok", "input_tokens", uncached + cached + written),
        ("cache_read_mtok", "cache_read_tokens", cached),
        ("cache_write_mtok", "cache_write_tokens", written),
        ("cache_write_1h_mtok", "cache_write_1h_tokens", usage.cache_written_long),
        ("input_audio_mtok", "input_audio_tokens", fresh_audio + cached_audio),
        ("cache_audio_read_mtok", "cache_audio_read_tokens", cached_audio),
        ("cache_audio_write_mtok", "cache_audio_write_tokens", 0),
        ("cache_audio_write_1h_mtok", "cache_audio_write_1h_tokens", 0),
        ("input_image_mtok", "input_image_tokens", fresh_images + cached_images),
        ("cache_image_read_mtok", "cache_image_read_tokens", cached_images),
        ("output_mtok", "output_tokens", output),
        ("output_reasoning_mtok", "output_reasoning_tokens", min(usage.reasoning, output)),
        ("output_audio_mtok", "output_audio_tokens", usage.audio_output),
        ("output_image_mtok", "output_image_tokens", usage.image_output),
        ("web_searches_kcount", "web_searches", usage.searches),
        ("storage_searches_kcount", "storage_searches", usage.file_searches),
    )
    # The library is slow for each count, so it gets only those that have a rate.
    return library.Usage(**{name: count for rate, name, count in counts if rate in rates})


def read_price(fields: FieldReader) -> Price:
    """Parses a price configured in USD per million tokens. Raises BadRequest if invalid."""
    if fields.flag("free"):
        for name in fields.unread_fields():
            _log.warning("%s has no effect because the model is marked as free", fields.place(name))
        return FREE
    tiers = fields.named("tiers")
    rates = _read_rates(fields)
    variants = [
        library.PriceVariant({"service_tier": name}, _complete(rates | _read_rates(tier)))
        for name, tier in tiers
    ]
    match = library.ClauseEquals("")
    return Price(library.ModelInfo("", match, prices=_complete(rates), price_variants=variants))


def _read_rates(fields: FieldReader) -> dict[str, Decimal]:
    rates = {
        key: Decimal(repr(usd)) * units
        for name, (key, units) in _RATE_SETTINGS.items()
        if (usd := fields.number(name)) is not None
    }
    for kind in ("input", "output"):
        if f"{kind}_mtok" not in rates:
            raise fields.missing(f"{kind}_usd_per_million")
    fields.done()
    return rates


def _complete(given_rates: Mapping[str, Decimal]) -> library.ModelPrice:
    """Adds the rates that the library requires wherever two priced kinds of token overlap."""
    rates, base = dict(given_rates), given_rates["input_mtok"]
    if "cache_write_1h_mtok" in rates:
        rates.setdefault("cache_write_mtok", base)
    if "input_audio_mtok" in rates or "cache_audio_read_mtok" in rates:
        surcharge = max(rates.setdefault("input_audio_mtok", base) - base, Decimal(0))
        cached = rates.setdefault("cache_read_mtok", base)
        rates.setdefault("cache_audio_read_mtok", cached + surcharge)
        for kind in ("write", "write_1h"):
            if f"cache_{kind}_mtok" in rates:
                rates[f"cache_audio_{kind}_mtok"] = rates[f"cache_{kind}_mtok"]
    return library.ModelPrice(**rates)
