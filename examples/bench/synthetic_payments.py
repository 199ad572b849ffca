"""Synthetic card payments and a view over them."""

from __future__ import annotations

from typing import Any

import numpy as np

from tondo.features import Entity, Source, col, count, hours, last, mean
from tondo.features import max as max_
from tondo.features import sum as sum_
from tondo.features.definitions.views import FeatureView
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.system.clock import Clock

SEED = 2013
_HISTORY_EVENTS = 40
"""Events per entity in the previous day, so that the windows are full."""
_DAY_US, _MAX_LATENESS_US = 86_400_000_000, 5_000_000

SOURCE = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
                schema={"card": str, "amount": float, "at": "time", "known": "time"})  # fmt: skip
TOPIC_SOURCE = Source("taps", table="lake.taps", stream="kafka://bench/taps", event_time="at",
               schema={"card": str, "amount": float, "at": "time"})  # fmt: skip
"""The payments source as an external Kafka topic, which has no availability time."""
amount = col("amount")
AGGREGATIONS = {"count": count(), "sum": sum_(amount), "mean": mean(amount),
                "max": max_(amount), "last": last(amount)}  # fmt: skip
VIEW = FeatureView(
    "card",
    entity=Entity("card", key="card"),
    source=SOURCE,
    features={name: aggregation.over(hours(24)) for name, aggregation in AGGREGATIONS.items()},
)
Rows = list[dict[str, Any]]


class PaymentGenerator:
    """Generates random card payments, either current or historical."""

    def __init__(self, clock: Clock, entities: int) -> None:
        self.entities = entities
        self._clock = clock
        self._rng = np.random.default_rng(SEED)

    def rows(self, events: int, spread_us: int = _MAX_LATENESS_US) -> Rows:
        """Generates payments with unordered timestamps within the last ``spread_us`` µs."""
        rng, now = self._rng, self._clock.now()
        cards = rng.integers(0, self.entities, events).tolist()
        amounts = np.round(rng.gamma(2.0, 20.0, events), 2).tolist()
        times = (now - rng.integers(1, spread_us, events)).tolist()
        return [
            {"card": f"card-{card:06d}", "amount": amount, "at": timestamp, "known": None}
            for card, amount, timestamp in zip(cards, amounts, times, strict=True)
        ]

    def history(self) -> Rows:
        """Generates payments for the last 24 hours."""
        return self.rows(_HISTORY_EVENTS * self.entities, _DAY_US)

    def version(self, view: FeatureView = VIEW) -> Version:
        """Returns an online version of ``view`` with its head/tail cutoff at the current time."""
        return Version(view_id(view), 1, self._clock.now(), 1)
