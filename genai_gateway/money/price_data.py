"""Looks up configured prices, falling back to the ``genai-prices`` package."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache

from genai_prices.data_snapshot import get_snapshot
from genai_prices.types import Provider

from tondo.genai_gateway.money.prices import Price


class PriceTable:
    """Model prices from the configuration, with published prices as a fallback.

    Configured prices are keyed by ``provider/model`` or ``provider``. Published prices apply only
    to public base URLs, even if a private server uses a public model's name.
    """

    def __init__(self, prices: Mapping[str, Price], base_urls: Mapping[str, str]) -> None:
        self._prices = prices
        self._base_urls = base_urls

    def price(self, provider: str, model: str) -> Price | None:
        """Returns the price of a provider's model, or None if it is unknown."""
        price = self._prices.get(f"{provider}/{model}") or self._prices.get(provider)
        return price or _published_price(self._base_urls.get(provider, ""), model)


@lru_cache(maxsize=1_024)  # callers can name models too, such as an advisor
def _published_price(base_url: str, model: str) -> Price | None:
    """Returns a model's published price, or None if it has no rate for input tokens."""
    snapshot = get_snapshot()
    try:
        seller = snapshot.find_provider(None, None, base_url)
    except LookupError:
        return None
    entry = seller.find_model(model.lower(), all_providers=snapshot.providers)
    if entry is None or entry.get_prices(datetime.now(UTC)).input_mtok is None:
        return None
    maker = next(p for p in snapshot.providers if any(entry is other for other in p.models))
    if maker is not seller:  # as in the library: a cloud has its own tiers
        entry = replace(entry, price_variants=None)
    return Price(entry, _tool_rates(maker))


def _tool_rates(provider: Provider) -> dict[str, Decimal]:
    """Returns the rates of hosted tools that are the same for all models that list them."""
    prices = [model.get_prices(datetime.now(UTC)) for model in provider.models]
    rates = {
        key: {rate for price in prices if isinstance(rate := getattr(price, key), Decimal)}
        for key in ("web_searches_kcount", "storage_searches_kcount")
    }
    return {key: values.pop() for key, values in rates.items() if len(values) == 1}
