"""Records of spending on language models."""

from __future__ import annotations

from tondo.genai_gateway.clock import SECOND
from tondo.genai_gateway.conversation import Usage
from tondo.genai_gateway.records.record import ExchangeRecord

DAY = 86_400 * SECOND


def spent(day: int, key: str, model: str, usd: int, user: str = "") -> ExchangeRecord:
    """A request that was paid for."""
    return ExchangeRecord(
        id="1", at=day * DAY + 5, finished=0, surface="chat", project="shop", key=key, user=user,
        outcome="answered", error="", attempts=1, model=model, served=f"p/{model}",
        usage=Usage(10, 2), cost_nano_usd=usd,
    )  # fmt: skip
