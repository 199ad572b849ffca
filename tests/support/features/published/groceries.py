"""Generates the grocery orders that two of the projects use."""

import pandas as pd

from tests.support.features.published.project import Random

USERS, ITEMS = range(6), range(12)


def generate_orders(random: Random) -> tuple[pd.DataFrame, pd.DataFrame]:
    """Returns 90 days of orders, and their lines. The lines of an order are simultaneous."""
    orders = random.events(150, 90, user=USERS).assign(order=range(150))
    orders["order_number"] = orders.groupby("user").cumcount() + 1
    baskets = [random.rng.permutation(ITEMS)[: random.rng.integers(1, 7)] for _ in orders.order]
    lines = orders.assign(item=baskets).explode("item", ignore_index=True).astype({"item": int})
    return orders, lines.assign(
        position=lines.groupby("order").cumcount() + 1,
        reordered=lines.duplicated(["user", "item"]).astype(int),
        department=[("produce", "dairy", "bakery", "frozen")[item % 4] for item in lines.item],
    )
