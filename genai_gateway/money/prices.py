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


@dataclass(frozen=True, slots=True)
class Price:
    """A model's rates, which can depend on the time, the service tier and the input's length.

    ``tool_rates`` are the provider's rates for hosted tools, for a model that lists none. Times are
    in UTC microseconds.
    """

    model: library.ModelInfo
    tool_rates: Mapping[str, Decimal] = field(default_factory=dict)

    def rates(self, at: int, tier: str = "") -> dict[str, Any]:
        """Returns the rates by the library's names. A tier without rates has the standard ones."""
        context = {"service_tier": tier, "speed": tier} if tier else None
        rates = vars(self.model.get_prices(datetime.fromtimestamp(at / SECOND, UTC), context))
        return {**self.tool_rates, **{key: rate for key, rate in rates.items() if rate is not None}}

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
        prices = library.ModelPrice(**self.rates(at, usage.tier))
        return math.ceil(prices.calc_price(_library_usage(usage))["total_price"] * NANOS_PER_USD)

    def most(self, limits: Usage, at: int) -> int:
        """Returns the cost of a call in nano-dollars, if each token is of the dearest kind."""
        rates = self.rates(at, limits.tier)

        def usd(key: str, count: int, per: int) -> Decimal:
            return library.calc_unit_price(rates.get(key), count, limits.input, per)

        token_keys = [key for key in rates if key.endswith("_mtok")]
        input_usd = (usd(k, limits.input, 10**6) for k in token_keys if "output" not in k)
        output_usd = (usd(k, limits.output, 10**6) for k in token_keys if "output" in k)
        total = (
            max(input_usd, default=0)
            + max(output_usd, default=0)
            + usd("requests_kcount", 1, 1_000)
            + usd("web_searches_kcount", limits.searches, 1_000)
            + usd("storage_searches_kcount", limits.file_searches, 1_000)
        )
        return math.ceil(total * NANOS_PER_USD)


FREE = Price(library.ModelInfo("free", library.ClauseEquals(""), prices=library.ModelPrice()))
"""The price of a model that costs nothing, with any option."""


def _library_usage(usage: Usage) -> library.Usage:
    """Converts usage for the library, which raises if a server's parts exceed their total."""
    cached, written = usage.cached, max(usage.cache_written, usage.cache_written_long)
    uncached = max(usage.input - cached - written, 0)
    fresh_audio = min(max(usage.audio_input - usage.audio_cached, 0), uncached)
    fresh_images = min(max(usage.image_input - usage.image_cached, 0), uncached - fresh_audio)
    cached_audio = min(usage.audio_input - fresh_audio, cached)
    cached_images = min(usage.image_input - fresh_images, cached - cached_audio)
    output = max(usage.output, usage.audio_output + usage.image_output)
    return library.Usage(
        input_tokens=uncached + cached + written,
        cache_read_tokens=cached,
        cache_write_tokens=written,
        cache_write_1h_tokens=usage.cache_written_long,
        input_audio_tokens=fresh_audio + cached_audio,
        cache_audio_read_tokens=cached_audio,
        cache_audio_write_tokens=0,
        cache_audio_write_1h_tokens=0,
        input_image_tokens=fresh_images + cached_images,
        cache_image_read_tokens=cached_images,
        output_tokens=output,
        output_reasoning_tokens=min(usage.reasoning, output),
        output_audio_tokens=usage.audio_output,
        output_image_tokens=usage.image_output,
        web_searches=usage.searches,
        storage_searches=usage.file_searches,
    )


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
