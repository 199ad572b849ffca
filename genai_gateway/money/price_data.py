"""Looks up configured prices, falling back to the ``genai-prices`` package."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from genai_prices.data_snapshot import get_snapshot

from tondo.genai_gateway.money.prices import Price, build_price, to_nano_usd_per_token

_PRICE_FIELDS = {
    "input": "input_mtok",
    "output": "output_mtok",
    "cached": "cache_read_mtok",
    "cache_written": "cache_write_mtok",
    "cache_written_long": "cache_write_1h_mtok",
    "audio_input": "input_audio_mtok",
    "audio_cached": "cache_audio_read_mtok",
    "audio_output": "output_audio_mtok",
    "image_output": "output_image_mtok",
}


class PriceTable:
    """Model prices from the configuration, with published prices as a fallback.

    Configured prices are keyed by ``provider/model`` or ``provider``. Published prices apply only
    to public base URLs, even if a private server uses a public model's name.
    """

    def __init__(self, prices: Mapping[str, Price], base_urls: Mapping[str, str]) -> None:
        self._prices = prices
        self._base_urls = base_urls
        self._price_cache: dict[tuple[str, str], Price | None] = {}

    def price(self, provider: str, model: str) -> Price | None:
        """Returns the price of a provider's model, or None if it is unknown."""
        key = provider, model
        if key not in self._price_cache:
            price = self._prices.get(f"{provider}/{model}") or self._prices.get(provider)
            self._price_cache[key] = price or _published_price(
                self._base_urls.get(provider, ""), model
            )
        return self._price_cache[key]


def _published_price(base_url: str, model: str) -> Price | None:
    """Returns a model's published price, or None if its input or output price is unknown."""
    if not base_url:
        return None
    try:
        _, entry = get_snapshot().find_provider_model(model, None, None, base_url)
    except LookupError:
        return None
    prices = entry.get_prices(datetime.now(UTC))
    rates_by_kind = {name: getattr(prices, field, None) for name, field in _PRICE_FIELDS.items()}
    if rates_by_kind["input"] is None or rates_by_kind["output"] is None:
        return None
    thresholds = sorted({tier.start for value in rates_by_kind.values() for tier in _tiers(value)})
    tiers = tuple((start, _price_at(start + 1, rates_by_kind, prices)) for start in thresholds)
    return replace(_price_at(0, rates_by_kind, prices), above=tiers)


def _price_at(tokens: int, rates_by_kind: Mapping[str, Any], prices: Any) -> Price:
    """Returns the price tier that applies to ``tokens`` input tokens."""
    rates = {
        name: to_nano_usd_per_token(_tier_rate(value, tokens))
        for name, value in rates_by_kind.items()
        if value is not None
    }
    request_price, search_price = (
        round(_tier_rate(getattr(prices, name, None) or 0.0, tokens) * 1_000_000)
        for name in ("requests_kcount", "web_searches_kcount")
    )
    return build_price(rates, request_price, search_price)


def _tiers(value: Any) -> list[Any]:
    return list(getattr(value, "tiers", ()))


def _tier_rate(value: Any, tokens: int) -> float:
    amount = getattr(value, "base", value)
    for tier in _tiers(value):
        if tokens > tier.start:
            amount = tier.price
    return float(amount)
