"""A model definition and its rows, for imports."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tests.support.training.learnable_flights import MINUTE, START
from tests.unit.conftest import times

MODEL = """
from tondo.features import col
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

SPINE = Spine("lake.payments", time="paid_at", label=col("amount") > 10.0)
MODEL = flights_model(family="shop.fraud", service="fraud", spine=SPINE)
"""


def payments() -> pa.Table:
    """One payment in five minutes, by three cards with habits of their own."""
    number = np.arange(400)
    paid_at, cards = times(START + 5 * MINUTE * number), [f"c{i % 3}" for i in number]
    amounts = np.array([4.0, 9.0, 16.0])[number % 3] + 2 * np.sin(number)
    return pa.table({"card": cards, "amount": amounts, "paid_at": paid_at})
