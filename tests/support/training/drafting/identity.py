"""Tables of a chain of stores."""

from __future__ import annotations

import numpy as np
import pandas as pd

from tests.support.training.drafting.structure import ROWS, days, loans

Random = np.random.Generator
Frames = dict[str, pd.DataFrame]


def chain(random: Random, tenant: str) -> Frames:
    """Three stores that each number their 40 customers from 1."""
    store, number = np.divmod(np.arange(120), 40)
    stores = store + 1 if tenant.endswith("id") else np.array([*"ABC"])[store]
    keys = pd.DataFrame({tenant: stores, "customer_id": number + 1})

    def some(count: int) -> pd.DataFrame:
        return keys.sample(count, replace=True, random_state=random, ignore_index=True)

    return {
        "orders": some(ROWS).assign(**loans(random)),
        "customers": keys.assign(
            age=random.integers(18, 80, 120), joined_at=days(random.uniform(-900, -100, 120))
        ),
        "visits": some(2000).assign(
            seen_at=days(random.uniform(0, 240, 2000)), minutes=random.random(2000)
        ),
    }
